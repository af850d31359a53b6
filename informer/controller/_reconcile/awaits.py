"""Describe where a suspended coroutine is waiting, without showing the value of any variable."""

from pathlib import Path

from informer._core.concurrency.tasks import frames_of

_MAX_FRAMES = 20


def describe_awaits(coroutine: object) -> str:
    """Return the chain of awaits, such as `reconcile (main.py:12) -> fetch (main.py:5) -> sleep (tasks.py:639)`.

    The chain starts at the caller's own function. It ends at a future, so it does not continue into another task.
    """
    frames = [*frames_of(coroutine)]
    while len(frames) > 1 and frames[0].f_globals.get("__name__", "").startswith("informer.controller."):
        del frames[0]
    places = [
        f"{frame.f_code.co_name} ({Path(frame.f_code.co_filename).name}:{frame.f_lineno})"
        for frame in frames[:_MAX_FRAMES]
    ]
    return " -> ".join(places)
