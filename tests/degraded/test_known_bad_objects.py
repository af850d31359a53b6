"""An object whose key is known-bad reaches no other check, and no decoder, index or reconcile function."""

import asyncio
import pickle

import attrs
import pytest

from informer import DegradedListerWatcher, Deleted, KubeObject, ListOptions, SharedInformer, checks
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
async def test_known_bad_object_is_neither_checked_nor_decoded(check) -> None:
    """When a known-bad object is listed, changed and deleted, no later check and no decoder should run."""
    source = DegradedListerWatcher(
        Scripted([bad("x")], events=[bad("x", "2"), DELETED]),
        checks=[check, out_of_memory, checks.duration("spec.drainTimeout")],
        decode=out_of_memory,
    )
    (listed,) = (await source.list(ListOptions())).items
    changed, deleted = await receive(source)
    assert [problem.path_text for problem in listed.entry.problems] == [""]
    assert (changed.entry.problems, deleted.last, len(source.quarantine)) == (listed.entry.problems, None, 0)


class UnavailableKeys(set):
    def __contains__(self, key):
        if len(self):
            raise OSError("the database is down")
        return False


@pytest.mark.parametrize(("container", "expected"), [(set, ["1"]), (UnavailableKeys, ["1", "3"])])
async def test_deletion_after_a_new_key_is_not_decoded(container, expected) -> None:
    """When an object's first event after its key was added is its deletion, it should not be decoded, and `on_delete`
    should get the cached state. If the container raises, the deletion should be decoded as usual.
    """
    keys, decoded, deleted = container(), [], []

    def decode(obj):
        decoded.append(obj.resource_version)
        return obj.resource_version

    async def events():
        await asyncio.sleep(1)
        keys.add("team-a/x")
        yield DELETED
        await asyncio.sleep(60)

    script = Scripted([bad("x")], events=events())
    source = DegradedListerWatcher(script, checks=[checks.known_bad(keys)], decode=decode)
    async with SharedInformer(source) as informer:
        informer.add_handler(on_delete=deleted.append)
        await asyncio.sleep(2)
        assert (decoded, deleted) == (expected, expected[-1:])
        assert (len(informer.lister), informer.lister.complete) == (0, True)


def test_problem_has_only_public_fields() -> None:
    """When a program exports the problem of a known-bad object with `attrs.asdict`, it should get no private field."""
    (problem,) = KNOWN_BAD(bad("x").object)
    assert [name for name in attrs.asdict(problem) if name.startswith("_")] == []
