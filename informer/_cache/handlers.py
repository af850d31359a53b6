"""Runs event handlers. Each handler has its own queue and task, so it receives changes in order and delays no other
handler.

A handler with `in_thread=True` returns to the event loop after every call (`_call_next`). A task that a call has woken
therefore runs before the next call, and can remove the handler in time.

The handlers of `informer.blocking` receive changes in batches instead, because their private loop runs none of the user's
tasks, and each switch between threads can take 5 ms while another thread is busy. The task takes the first change of a
batch (`_deliver_in_thread`), and the thread takes the following ones from the queue itself (`_run_batch`). A change
therefore stays in the queue until its turn, where it counts as backlog, can be merged, and is dropped if the handler is
removed.
"""

import asyncio
import inspect
import logging
import threading
import weakref
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar, copy_context
from datetime import timedelta
from functools import partial
from typing import Any, Protocol

from attrs import define, field, frozen

from informer._cache.delta_queue import DeltaQueue
from informer._cache.state import Delta, ListDeltas
from informer._core.arguments import as_optional_seconds, require_takes
from informer._core.changes import Added, Change, Quarantined, Removed, Updated
from informer._core.concurrency.aio import BackgroundTasks, TimeSlice
from informer._core.concurrency.daemon_threads import DaemonThread
from informer._core.errors import ErrorLog, InformerError, SyncError
from informer._core.invalid.quarantined import QuarantinedObject, is_unreported_edit
from informer._listerwatcher.protocol import Withheld

_log = logging.getLogger("informer.handlers")


SLOW_CALL_SECONDS = 60.0
"""How long one call of a handler may take before a warning is logged."""
SLOW_END_SECONDS = 10.0
"""How long a call may keep running after it was cancelled before a warning is logged."""


class Registration(Protocol):
    """The handle that `SharedInformer.add_handler` returns, like client-go's ResourceEventHandlerRegistration.

    `has_synced` and `wait_for_sync` ignore the objects of a later `add_namespace`. The handler has seen those once that
    call has returned and `backlog` is 0.
    """

    @property
    def has_synced(self) -> bool:
        """Whether the handler has been called for every initial object, including the quarantined ones."""
        ...

    @property
    def backlog(self) -> int:
        """The number of changes that are queued for this handler, including the one in progress.

        Until the handler has synced, the end of its initial objects counts as one more change.
        """
        ...

    async def wait_for_sync(self, *, timeout: float | timedelta | None = None) -> None:  # noqa: ASYNC109 - as the informer's own
        """Wait until the handler has been called for every initial object.

        Args:
            timeout: The maximum number of seconds to wait, or None to wait indefinitely.

        Raises:
            SyncError: The timeout expired.
            InformerError: The handler was removed or the informer stopped before the handler had synced, or the
                handler itself made this call.
        """
        ...

    async def remove(self) -> None:
        """Remove the handler, drop its pending changes, and wait for its current call to return. This is idempotent.

        The method does not wait if that would deadlock. That is the case inside the handler's own call, which is
        then its last one, and inside a call that the handler is waiting for, as when two handlers remove each other.

        Stopping an informer does not wait for a callback that runs in a thread. Before you close something that such a
        callback uses, call this method while the informer is still running, because it does not wait afterwards.
        """
        ...


@frozen
class Callbacks[T]:
    """The callbacks of one handler. Each may be a plain function or a coroutine function.

    Raises:
        TypeError: A callback does not accept the arguments that it will be called with.
    """

    on_add: Callable[[T], object] | None = None
    on_update: Callable[[T, T], object] | None = None
    on_delete: Callable[[T], object] | None = None
    on_change: Callable[[Change[T]], object] | None = None
    on_quarantined: Callable[[T | None, QuarantinedObject], object] | None = None

    def __attrs_post_init__(self) -> None:
        for what, count in (("on_add", 1), ("on_update", 2), ("on_delete", 1), ("on_change", 1), ("on_quarantined", 2)):
            require_takes(getattr(self, what), count, what)

    def calls(self, change: Change[T]) -> list[tuple[Callable[..., object], tuple[Any, ...]]]:
        """Return the callbacks to call for a change, each with its arguments."""
        found: list[tuple[Callable[..., object], tuple[Any, ...]]] = []
        if type(change) is Updated:  # a failing `isinstance` on a Struct is five times slower
            if self.on_update is not None:
                found.append((self.on_update, (change.old, change.new)))
        elif type(change) is Added:
            if self.on_add is not None:
                found.append((self.on_add, (change.object,)))
        elif type(change) is Removed:
            if self.on_delete is not None:
                found.append((self.on_delete, (change.object,)))
        elif type(change) is Quarantined and self.on_quarantined is not None:
            found.append((self.on_quarantined, (change.old, change.entry)))
        if self.on_change is not None:
            found.append((self.on_change, (change,)))
        return found


@define(eq=False)
class _Call:
    """Identifies a call by its handler and its sequence number."""

    handler: weakref.ref[Handler[Any]]
    number: int


# The call that is running the current code. Tasks and threads that the call starts inherit this variable and may
# outlive the informer, so its reference to the handler is weak.
_current_call: ContextVar[_Call | None] = ContextVar("informer_call", default=None)


@define(eq=False)
class Handler[T]:
    """One registered handler, with its queue, its task and optionally its thread. Users see it as a `Registration`.

    If a call raises, the error is logged with the change and the key, and the handler continues with the next
    change.

    Attributes:
        name: The name that the user gave, or the name of the first callback.
        batched: Whether the thread makes one call after another, without returning to the event loop in between.
        call: The change that is being delivered, or None if the handler is idle.
        on_unreported_delete: Called for a deleted object that the callbacks get no delete for, because they never saw
            a valid state of it. The call bypasses the queue, so it may only schedule work, and must not raise.
        on_unreported_edit: Called in the same way for a quarantined object whose generation has changed, if the
            callbacks get no change for it because its problems are the same.
    """

    name: str
    callbacks: Callbacks[T]
    queue: DeltaQueue[T]
    in_thread: bool = False
    errors: ErrorLog = field(factory=lambda: ErrorLog(_log))
    on_removed: Callable[[Handler[T]], None] = field(default=lambda _: None)
    on_unreported_delete: Callable[[QuarantinedObject], None] | None = field(default=None, init=False)
    on_unreported_edit: Callable[[QuarantinedObject], None] | None = field(default=None, init=False)
    batched: bool = field(default=False, init=False)
    _group: BackgroundTasks = field(init=False, repr=False)
    call: Delta[T] | None = field(default=None, init=False)
    _calls: int = field(default=0, init=False)
    _task: asyncio.Task[None] | None = field(default=None, init=False)
    _thread: DaemonThread | None = field(default=None, init=False)
    # The callbacks that the thread has yet to call for `call`, with their arguments.
    _remaining: deque[tuple[Callable[..., object], tuple[Any, ...]]] = field(factory=deque, init=False)
    _task_ended: bool = field(default=False, init=False)
    _synced: bool = field(default=False, init=False)
    _sync_known: asyncio.Event = field(factory=asyncio.Event, init=False)
    _removed: bool = field(default=False, init=False)
    # The handlers that the current call is waiting for in `remove`, for deadlock detection.
    _waits_for: set[Handler[Any]] = field(factory=set, init=False)
    # Strong references to the tasks that callbacks have returned. asyncio keeps only weak references to running tasks.
    _background: set[asyncio.Future[Any]] = field(factory=set, init=False)

    @property
    def has_synced(self) -> bool:
        """Whether the handler has been called for every initial object."""
        return self._synced

    @property
    def backlog(self) -> int:
        """The number of queued changes, including the one in progress."""
        queued = 0 if self._removed else len(self.queue)
        return queued + (self.call is not None)

    @property
    def thread(self) -> threading.Thread | None:
        """The handler's thread, which starts with the first call and ends after the last one."""
        return None if self._thread is None else self._thread.thread

    async def wait_for_sync(self, *, timeout: float | timedelta | None = None) -> None:  # noqa: ASYNC109 - as the informer's own
        """Wait until the handler has been called for every initial object; see `Registration.wait_for_sync`."""
        if not self._synced and _caller() is self:
            raise InformerError(f"handler {self.name} cannot wait for its own sync: that comes after this call")
        timeout = as_optional_seconds(timeout, "timeout")
        try:
            async with asyncio.timeout(timeout):
                await self._sync_known.wait()
        except TimeoutError:
            raise SyncError(
                f"handler {self.name} has not heard of every initial object; {self.backlog} wait (waited {timeout:g} s)"
            ) from None
        if not self._synced:
            raise InformerError(f"handler {self.name} was removed, or its informer has ended, before it was synced")

    def close(self) -> None:
        """Close the queue and wake the callers of `wait_for_sync`."""
        self.queue.close()
        self._sync_known.set()

    def remove_nowait(self) -> None:
        """Remove the handler, so that its current call is the last one."""
        self._removed = True
        self.close()
        self.on_removed(self)

    async def remove(self) -> None:
        """Remove the handler and wait for its current call, unless that would deadlock; see `Registration.remove`."""
        self.remove_nowait()
        if self._task is None or self._task.done():
            return
        caller = _caller()
        if caller is None:
            await asyncio.wait([self._task])
        elif not self._is_blocked_by(caller):
            caller._waits_for.add(self)
            try:
                await asyncio.wait([self._task])
            finally:
                caller._waits_for.discard(self)

    def _is_blocked_by(self, other: Handler[Any]) -> bool:
        """Return whether this handler is `other`, or is waiting directly or indirectly for the call of `other` to
        return.
        """
        return self is other or any(handler._is_blocked_by(other) for handler in self._waits_for)

    def is_in_call(self, number: int) -> bool:
        """Return whether the call with this sequence number is still in progress."""
        return self.call is not None and self._calls == number

    def start(self, tasks: BackgroundTasks) -> None:
        """Start delivering changes, in a new task of the informer's task group."""
        self._group = tasks
        self._task = tasks.spawn(self._run(), name=f"handler {self.name}")

    async def _run(self) -> None:
        time_slice = TimeSlice()
        try:
            while await self.queue.wait():
                await self._deliver(time_slice)
        except asyncio.CancelledError:
            if not self._removed:
                raise
        finally:
            self._task_ended = True
            self.call = None
            if self._thread is not None:
                self._thread.shutdown(wait=False)

    async def _deliver(self, time_slice: TimeSlice) -> None:
        """Call the callbacks for all pending changes."""
        for delta in self.queue.take():
            if delta is None:
                self._synced = True
                self._sync_known.set()
                continue
            if self.in_thread:
                await self._deliver_in_thread(delta)
            else:
                self.call = delta
                self._calls += 1
                for function, arguments in self.callbacks.calls(delta.change):
                    unfinished = self._call(function, arguments, delta)
                    if unfinished is not None:  # await only if necessary; an await costs as much as a plain call
                        await self._finish(unfinished)
                    if self._group.ending:
                        raise asyncio.CancelledError  # raised again, because the callback may have suppressed it
                    if self._removed:
                        break
            self.call = None
            if time_slice.expired() and len(self.queue):  # with an empty queue, the task is about to wait anyway
                await time_slice.yield_to_loop()
            if self._removed:
                return

    def _call(
        self, function: Callable[..., object], arguments: tuple[Any, ...], delta: Delta[T]
    ) -> Awaitable[object] | None:
        """Call one callback. Return an awaitable if the call still has to finish, or None if it is done."""
        result: object = None
        try:
            result = function(*arguments)
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - a handler may raise anything
            self._failed(error, delta)
        if result is not None and inspect.isawaitable(result):  # None is tested first, because `isawaitable` is slow
            if not isinstance(result, asyncio.Future):
                return result
            self._keep(result, delta)
        task = self._task
        if task is not None and task.cancelling():
            return asyncio.sleep(0)  # the callback cancelled this task; `_finish` receives and logs that
        return None

    async def _finish(self, call: Awaitable[object]) -> None:
        """Await a callback or a batch. A batch advances `self.call`, so that is the change which an error belongs to."""
        _current_call.set(_Call(weakref.ref(self), self._calls))
        try:
            result = await call
            if isinstance(result, asyncio.Future):
                self._keep(result, self._current_change())
            elif self.in_thread and inspect.isawaitable(result):
                _current_call.set(_Call(weakref.ref(self), self._calls))
                await result
        except asyncio.CancelledError as error:
            if self._group.ending or self._removed:
                raise
            while self._task is not None and self._task.cancelling():
                self._task.uncancel()  # self-cancellation counts as a failed call, and delivery continues
            self._failed(error, self._current_change())
        except Exception as error:  # noqa: BLE001 - a handler may raise anything
            self._failed(error, self._current_change())

    def _current_change(self) -> Delta[T]:
        assert self.call is not None
        return self.call

    def _keep(self, task: asyncio.Future[Any], delta: Delta[T]) -> None:
        """Keep a reference to a task that a callback returned, and log its failure. Later calls do not wait for the
        task.
        """
        self._background.add(task)
        task.add_done_callback(partial(self._background_ended, delta))

    def _background_ended(self, delta: Delta[T], task: asyncio.Future[Any]) -> None:
        self._background.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._failed(error, delta)

    async def _deliver_in_thread(self, first: Delta[T]) -> None:
        """Let the thread deliver a change, and if `batched` is set, also the changes that follow it in the queue."""
        work = self._run_batch if self.batched else self._call_next
        self._begin_change(first)
        unfinished = bool(self._remaining)
        while unfinished and not self._removed:
            if self._thread is None:
                # If the thread cannot be started, that is not the callback's error, and it stops the informer.
                self._thread = DaemonThread(f"handler {self.name}")
            job = asyncio.get_running_loop().run_in_executor(self._thread, copy_context().run, work)
            await self._finish(job)
            if self._group.ending:
                raise asyncio.CancelledError
            # If other code has cancelled this task, the job is still running. The next one waits behind it.
            unfinished = bool(self._remaining) or job.cancelled()

    def _begin_change(self, delta: Delta[T]) -> None:
        self.call = delta
        self._calls += 1
        self._remaining.extend(self.callbacks.calls(delta.change))

    def _run_batch(self) -> Awaitable[object] | None:
        """Call callbacks in the thread, until the queue is empty or something needs the event loop.

        The loop is needed to report the sync, to log a callback's exception, and to await a callback's result.
        """
        while True:
            if self._remaining:
                if (unfinished := self._call_next()) is not None:
                    return unfinished
            elif (delta := self.queue.take_in_thread(stop_at_sync=True)) is not None:
                self._begin_change(delta)
            else:
                return None
            if self._removed or self._task_ended:
                self.call = None  # The task may have cleared this just before `_begin_change` set it.
                return None

    def _call_next(self) -> Awaitable[object] | None:
        """Call the next callback in the thread, if there is one. Return its result if the loop has to await that."""
        if not self._remaining:
            return None
        context = copy_context()  # as with `asyncio.to_thread`, a call's variables do not reach the next call
        context.run(_current_call.set, _Call(weakref.ref(self), self._calls))
        function, arguments = self._remaining.popleft()
        result = context.run(function, *arguments)
        return result if result is not None and inspect.isawaitable(result) else None

    def _failed(self, error: BaseException, delta: Delta[T]) -> None:
        kind = type(delta.change).__name__
        extra = {"handler": self.name, "change": kind, "key": delta.key}
        message = "handler %s failed on %s of %s; going on with the next"
        self.errors.error(error, message, self.name, kind, delta.key, extra=extra)


def _caller() -> Handler[Any] | None:
    """Return the handler whose call is running the current code, or None if there is none or that call has returned."""
    call = _current_call.get()
    if call is None:
        return None
    handler = call.handler()
    return handler if handler is not None and handler.is_in_call(call.number) else None


class HandlerRegistry[T]:
    """The handlers of one informer, and the queues of its `changes()` iterators.

    Attributes:
        awaited_lists: The number of caches whose first list must still arrive before handlers can sync.
    """

    def __init__(self) -> None:
        self.awaited_lists = 0
        self._queues: list[DeltaQueue[T]] = []
        self.registered: list[Handler[T]] = []
        self._tasks: BackgroundTasks | None = None

    def start(self, tasks: BackgroundTasks) -> None:
        """Start the registered handlers. Handlers that are added later start immediately."""
        self._tasks = tasks
        for handler in self.registered:
            handler.start(tasks)

    def stop(self) -> None:
        """Close all queues, so that handlers and iterators end."""
        self._tasks = None
        for handler in self.registered:
            handler.close()
        for queue in self._queues:
            queue.close()

    def attach(self, queue: DeltaQueue[T]) -> None:
        """Start delivering changes to this queue."""
        self._queues.append(queue)

    def detach(self, queue: DeltaQueue[T]) -> None:
        """Stop delivering changes to this queue."""
        if queue in self._queues:
            self._queues.remove(queue)

    def add(self, handler: Handler[T]) -> None:
        """Register a handler, and start it if the informer is running."""
        handler.on_removed = self._forget
        self.attach(handler.queue)
        self.registered.append(handler)
        if self._tasks is not None:
            handler.start(self._tasks)

    def _forget(self, handler: Handler[T]) -> None:
        self.detach(handler.queue)
        if handler in self.registered:
            self.registered.remove(handler)

    def put(self, deltas: Sequence[Delta[T]]) -> None:
        """Queue the deltas of one event for every handler. The store already reflects the event."""
        for queue in self._queues:
            queue.put(deltas)

    def put_list(self, deltas: ListDeltas[T], *, awaited: bool) -> None:
        """Queue the deltas of a complete list for every handler. `awaited` says whether `awaited_lists` counts this
        list.
        """
        self.awaited_lists -= awaited
        for queue in self._queues:
            queue.put_list(deltas, initial=awaited and not self.awaited_lists)

    def quarantined_deleted(self, withheld: Withheld) -> None:
        """Report that a quarantined object is leaving the cache. Call this before queuing the deltas of that change."""
        for handler in self.registered:
            if handler.on_unreported_delete is not None and not handler.queue.saw_valid_state(withheld.key):
                handler.on_unreported_delete(withheld.entry)

    def still_quarantined(self, old: QuarantinedObject, new: QuarantinedObject) -> None:
        """Report that the cache has received another state of a quarantined object, and that this is invalid too."""
        if is_unreported_edit(old, new):
            for handler in self.registered:
                if handler.on_unreported_edit is not None:
                    handler.on_unreported_edit(new)

    @property
    def consumers(self) -> int:
        """The number of handlers and iterators."""
        return len(self._queues)

    @property
    def backlog(self) -> int:
        """The longest backlog of any handler."""
        return max((handler.backlog for handler in self.registered), default=0)


async def warn_about_slow_handlers(registry: HandlerRegistry[Any], name: str) -> None:
    """Warn about a handler that has been in one call for a minute, and again after 2, 4, 8 minutes and so on.

    No exception, metric or probe would otherwise identify a hanging handler. All handlers are polled once a minute,
    because a timer per call would cost as much as the call. A handler that keeps running after its cancellation is
    logged too, because it prevents the informer from stopping.
    """
    try:
        await _warn_every_minute(registry, name)
    finally:
        # The references are weak, so that this timer does not keep a stopped informer in memory.
        busy = [weakref.ref(handler) for handler in registry.registered if handler.call is not None]
        if busy:
            asyncio.get_running_loop().call_later(SLOW_END_SECONDS, _warn_about_survivors, busy, name)


def _warn_about_survivors(busy: Sequence[weakref.ref[Handler[Any]]], name: str) -> None:
    for handler in (reference() for reference in busy):
        if handler is not None and handler.call is not None:
            _log.warning(
                "%s: handler %s was cancelled %d s ago and goes on, so the informer cannot end; it must let CancelledError pass",
                name,
                handler.name,
                SLOW_END_SECONDS,
                extra={"handler": handler.name, "key": handler.call.key},
            )


async def _warn_every_minute(registry: HandlerRegistry[Any], name: str) -> None:
    minutes: dict[tuple[Handler[Any], Delta[Any]], int] = {}  # the age of each call in progress at the last poll
    while True:
        await asyncio.sleep(SLOW_CALL_SECONDS)
        calls = [(handler, handler.call) for handler in registry.registered if handler.call is not None]
        minutes = {call: minutes.get(call, -1) + 1 for call in calls}
        for (handler, delta), busy in minutes.items():
            if busy.bit_count() != 1:  # 1, 2, 4, 8, ...
                continue
            kind = type(delta.change).__name__
            _log.warning(
                "%s: handler %s has been busy with one call (%s of %s) for %d min, with a backlog of %d; it may be"
                " waiting for something without a time limit",
                name,
                handler.name,
                kind,
                delta.key,
                busy,
                handler.backlog,
                extra={"handler": handler.name, "change": kind, "key": delta.key},
            )
