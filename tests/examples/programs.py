"""Loads and runs the programs in docs/examples."""

import asyncio
import contextlib
import importlib.util
import sys
from collections.abc import AsyncIterator
from datetime import datetime
from functools import partial
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any
from unittest.mock import Mock

from eviction import Deadline, PassResults
from informer import Resource
from informer.testing import now

EXAMPLES = Path(__file__).parents[2] / "docs" / "examples"
NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")


def example(name: str) -> ModuleType:
    spec = importlib.util.spec_from_file_location(f"example_{name}", EXAMPLES / f"{name}.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module  # where attrs looks annotations up
    spec.loader.exec_module(module)
    return module


def use_virtual_clocks(names: dict[str, Any]) -> None:
    """Put a program's deadlines and requeues on virtual time."""
    clock = asyncio.get_running_loop().time
    names["datetime"] = SimpleNamespace(now=lambda _zone: now(), fromisoformat=datetime.fromisoformat)
    names["Deadline"] = Mock(wraps=Deadline, since=lambda *limit: Deadline.since(*limit, now=now(), clock=clock))
    names["PassResults"] = partial(PassResults, clock=clock)


@contextlib.asynccontextmanager
async def running(program: Any) -> AsyncIterator[None]:
    """A coroutine beside the test, which must not have ended by itself."""
    task = asyncio.create_task(program)
    try:
        yield
        assert not task.done(), task
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


def drained_condition(node: dict[str, Any]) -> dict[str, str]:
    """Return a node's `Drained` condition, which is empty if the node has none."""
    return next((one for one in node.get("status", {}).get("conditions", ()) if one["type"] == "Drained"), {})
