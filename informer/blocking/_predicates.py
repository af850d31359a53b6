"""Runs the predicate of a blocking `wait_until` in the calling thread, where it may block.

The asyncio `wait_until` calls its predicate on the loop. It therefore gets a stand-in that only records each state and
is never true, so that it ends only with an error, such as its timeout. Meanwhile the recorded states go to the user's
predicate, one at a time.
"""

import asyncio
from collections import deque
from collections.abc import Callable

from informer._core.concurrency.loop_thread import CallBack
from informer._core.concurrency.tasks import create_task
from informer._informers.shared_informer import SharedInformer, runtime_of
from informer._informers.waiting import satisfies


async def wait_until[T](
    informer: SharedInformer[T],
    key: str,
    predicate: Callable[[T | None], object],
    call_back: CallBack,
    *,
    timeout: float | None,  # noqa: ASYNC109 - part of the error's text
) -> T | None:
    """Wait like `informer.wait_until`, but call the predicate through `call_back`."""
    states: deque[T | None] = deque(maxlen=runtime_of(informer).options.max_backlog)
    wakeup = asyncio.Event()

    def record(state: T | None) -> bool:
        states.append(state)
        wakeup.set()
        return False

    def is_satisfied_by(state: T | None) -> bool:
        return satisfies(predicate, state)

    recording = create_task(informer.wait_until(key, record, timeout=timeout))
    recording.add_done_callback(lambda _: wakeup.set())
    try:
        while states or not recording.done():
            if not states:
                wakeup.clear()
                await wakeup.wait()
                continue
            # After the timeout, a slow predicate gets one more call, with the latest state.
            while recording.done() and len(states) > 1:
                states.popleft()
            state = states.popleft()
            if await call_back(is_satisfied_by, state):
                return state
        return recording.result()  # raises the error that has ended the recording
    finally:
        recording.cancel()
        await asyncio.gather(recording, return_exceptions=True)
