"""An object whose key is known-bad never reaches the decoder."""

from __future__ import annotations

import pickle

import attrs
import pytest

from informer import DegradedListerWatcher, Deleted, KubeObject, ListOptions, checks
from tests.degraded.support import Scripted, bad, receive

KNOWN_BAD = checks.known_bad({"team-a/x"})
DELETED = Deleted("team-a/x", "u-x", "3", bad("x", "3").object)


def out_of_memory(_obj: KubeObject) -> object:
    raise MemoryError


@pytest.mark.parametrize(
    "check",
    [
        pytest.param(KNOWN_BAD, id="plain"),
        pytest.param(lambda obj: [*KNOWN_BAD(obj)], id="wrapped"),
        pytest.param(pickle.loads(pickle.dumps(KNOWN_BAD)), id="pickled"),
    ],
)
async def test_known_bad_object_is_checked_but_not_decoded(check) -> None:
    """When a known-bad object is listed, changed and deleted, the other checks should run but the decoder should not."""
    source = DegradedListerWatcher(
        Scripted([bad("x")], events=[bad("x", "2"), DELETED]),
        checks=[check, checks.duration("spec.drainTimeout")],
        decode=out_of_memory,
    )
    (listed,) = (await source.list(ListOptions())).items
    changed, deleted = await receive(source)
    assert [problem.path_text for problem in listed.entry.problems] == ["", "spec.drainTimeout"]
    assert (changed.entry.problems, deleted.last, len(source.quarantine)) == (listed.entry.problems, None, 0)


async def test_deletion_of_a_served_object_is_decoded() -> None:
    """When an object is deleted before its known-bad key has taken effect, handlers should get its final state."""
    keys = set()
    script = Scripted([bad("x")], events=[DELETED])
    source = DegradedListerWatcher(script, checks=[checks.known_bad(keys)], decode=lambda obj: obj.name)
    await source.list(ListOptions())
    keys.add("team-a/x")
    assert await receive(source) == [Deleted("team-a/x", "u-x", "3", "x")]


def test_problem_has_only_public_fields() -> None:
    """When a program exports the problem of a known-bad object with `attrs.asdict`, it should get no private field."""
    (problem,) = KNOWN_BAD(bad("x").object)
    assert [name for name in attrs.asdict(problem) if name.startswith("_")] == []
