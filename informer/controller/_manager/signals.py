"""Dispatches SIGTERM and SIGINT to any number of managers, because a process has only one handler for each signal."""

import asyncio
import logging
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

_log = logging.getLogger("informer.controller")

_callbacks: list[Callable[[signal.Signals], None]] = []
_installed = ExitStack()


@contextmanager
def on_signals(callback: Callable[[signal.Signals], None]) -> Iterator[None]:
    """Inside the block, call a function on the running event loop for each SIGTERM and SIGINT.

    Outside the main thread, signal handlers cannot be installed, so this only logs a warning.
    """
    if threading.current_thread() is not threading.main_thread():
        _log.warning("a manager outside the main thread gets no signals; pass handle_signals=False, and call stop()")
        yield
        return
    for number in (signal.SIGTERM, signal.SIGINT):
        _install(number)
    _callbacks.append(callback)
    try:
        yield
    finally:
        _callbacks.remove(callback)
        if not _callbacks:
            _installed.close()


def _install(number: signal.Signals) -> None:
    loop = asyncio.get_running_loop()
    try:
        loop.add_signal_handler(number, _dispatch, number)
    except NotImplementedError:  # Windows
        previous = signal.signal(number, lambda *_: loop.call_soon_threadsafe(_dispatch, number))
        _installed.callback(signal.signal, number, previous or signal.SIG_DFL)
    else:
        _installed.callback(loop.remove_signal_handler, number)


def _dispatch(number: signal.Signals) -> None:
    for callback in [*_callbacks]:
        callback(number)
