"""An object whose key is known-bad never reaches the decoder."""

from __future__ import annotations

import pickle

import pytest

from informer import DegradedListerWatcher, Deleted, KubeObject, ListOptions, Problem, checks
from informer.checks.known_bad_keys import KnownBadKeys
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
        pytest.param(pickle.loads(pickle.dumps(KnownBadKeys({"team-a/x"}, Problem((), "", "bad")))), id="old pickle"),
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


async def test_deletion_is_not_decoded_even_before_a_relist() -> None:
    """When a deletion is an object's first event since its key became known-bad, it should not be decoded."""
    source = DegradedListerWatcher(Scripted(events=[DELETED]), checks=[KNOWN_BAD], decode=out_of_memory)
    assert await receive(source) == [Deleted("team-a/x", "u-x", "3", None)]


async def test_deletion_of_another_object_is_decoded() -> None:
    """When the deleted object's key is not among the known-bad keys, its final state should be decoded."""
    other = checks.known_bad({"team-a/y"})
    source = DegradedListerWatcher(Scripted(events=[DELETED]), checks=[other], decode=lambda obj: obj.name)
    assert await receive(source) == [Deleted("team-a/x", "u-x", "3", "x")]
