"""Reads that overlap with writes of another thread.

Real threads rarely switch at the line that matters, so a trace function makes each write before each line in turn.
"""

import itertools
import sys
from collections.abc import Callable, Iterable, Sequence
from types import FrameType
from typing import Any

import pytest

from informer import IncompleteError, InformerError, Item, KubeObject, QuarantinedError, Withheld
from informer._cache.instances import InstanceLister
from informer._cache.lister import Lister
from informer._cache.store import Cache
from informer._models.read.reader import ModelledObject
from tests.support import WIDGETS, Bench, bad, good, names, obj

Event = Item[KubeObject] | Withheld
Read = Callable[[Lister[KubeObject]], Iterable[str]]

A, B, C = (good(obj(name, team="shop")) for name in "abc")
INVALID_A, UNINDEXABLE_A = bad(obj("a", 2)), good(obj("a", 3))


def read_during(cache: Cache[KubeObject], read: Read, writes: dict[int, Event], lister_type: type) -> object:
    """Return the sorted result or the error's type. `writes[n]` is popped and applied before the lister's nth step."""
    lister, steps = lister_type(WIDGETS, {"": cache}), itertools.count()

    def trace(frame: FrameType, event: str, _: object) -> Any:
        if frame.f_globals.get("__name__") != Lister.__module__:
            return None
        if event == "line" and (write := writes.pop(next(steps), None)) is not None:
            cache.apply(write)
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        return " ".join(sorted(read(lister)))
    except InformerError as error:
        return type(error)
    finally:
        sys.settrace(previous)


async def outcomes(initial: Sequence[Event], read: Read, *writes: Event, lister_type: type = Lister) -> set[object]:
    """Return the outcomes of all interleavings of one read with the writes."""
    found: set[object] = set()
    for last in itertools.count(len(writes) - 1):
        overlapped = False
        for earlier in itertools.combinations(range(last), len(writes) - 1):
            bench = Bench()
            bench.cache.add_index("team", lambda widget: [widget["spec"]["team"]])
            await bench.relist(*initial)
            pending = dict(zip((*earlier, last), writes, strict=True))
            found.add(read_during(bench.cache, read, pending, lister_type))
            overlapped |= not pending
        if not overlapped:
            break
    return found


def complete_list(lister: Lister[KubeObject]) -> list[str]:
    return names(lister.list(require_complete=True))


def complete_index(lister: Lister[KubeObject]) -> list[str]:
    return names(lister.by_index("team", "shop", require_complete=True))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("read", "broken"), [(complete_list, INVALID_A), (complete_index, INVALID_A), (complete_index, UNINDEXABLE_A)]
)
async def test_require_complete_never_omits_an_object_whose_validity_changes(read: Read, broken: Event) -> None:
    """When an object becomes invalid or valid while another thread lists the cache with `require_complete=True`, the
    lister should never silently omit it. Raising IncompleteError is acceptable.
    """
    assert await outcomes([A, B], read, broken) == {"a b", IncompleteError}
    assert await outcomes([broken, B], read, A) == {"a b", IncompleteError}


@pytest.mark.parametrize(("one", "other"), [(A, INVALID_A), (INVALID_A, A)])
async def test_get_never_reports_an_intermittently_invalid_object_as_missing(one: Event, other: Event) -> None:
    """When an object alternates between valid and invalid while another thread reads it, `Lister.get` should either
    return it or report it as invalid, but never raise NotFoundError.
    """
    assert await outcomes([one], lambda lister: [lister.get("ns/a").name], other, one) == {"a", QuarantinedError}


@pytest.mark.parametrize(
    "read",
    [
        pytest.param(lambda lister: names(lister.list()), id="list"),
        pytest.param(lambda lister: names(lister.list(namespace="ns", label_selector="!old")), id="selector"),
        pytest.param(lambda lister: names(lister.by_index("team", "shop")), id="by_index"),
        pytest.param(lambda lister: names(lister.values()), id="values"),
    ],
)
async def test_read_returns_a_snapshot_while_an_object_is_added(read: Read) -> None:
    """When an object is added while another thread lists the cache, that thread should get a consistent result: all
    earlier objects, with or without the new object.
    """
    assert await outcomes([A, B], read, C) == {"a b", "a b c"}


async def test_listing_invalid_objects_is_safe_during_a_concurrent_write() -> None:
    """When one thread lists the invalid objects with `Lister.withheld()` while another thread marks one more object as
    invalid, the call should return the list from either before or after that change.
    """
    found = await outcomes([INVALID_A], lambda lister: [entry.key for entry in lister.withheld()], bad(obj("b")))
    assert found == {"ns/a", "ns/a ns/b"}


async def test_lookup_raises_incomplete_error_during_a_concurrent_index_failure() -> None:
    """When some objects could not be indexed, an index lookup with `require_complete=True` should raise
    IncompleteError. It should not crash because another thread is updating the record of those objects.
    """
    assert await outcomes([UNINDEXABLE_A], complete_index, good(obj("b"))) == {IncompleteError}


async def test_read_survives_a_namespace_that_is_added_meanwhile() -> None:
    """When the informer starts to watch another namespace in the middle of a `Lister.list` call, the call should still
    return the objects of the namespaces that have synced.
    """

    class AddsNamespace:
        awaited = False

        @property
        def synced(self) -> bool:
            caches["added"] = Cache(awaited=False)
            return False

    bench = Bench()
    await bench.relist(A)
    caches: dict[str, Any] = {"late": AddsNamespace(), "ns": bench.cache}
    assert names(Lister(WIDGETS, caches).list()) == ["a"]
    assert "added" in caches


@pytest.mark.long
@pytest.mark.parametrize("read", [complete_list, complete_index])
async def test_require_complete_never_omits_a_briefly_invalid_object(read: Read) -> None:
    """When an object becomes invalid and then valid again while another thread lists the cache with
    `require_complete=True`, the lister should never silently omit it. Raising IncompleteError is acceptable.
    """
    assert await outcomes([A, B], read, INVALID_A, A) == {"a b", IncompleteError}


@pytest.mark.parametrize("read", [complete_list, complete_index])
async def test_typed_lister_never_returns_a_just_repaired_object_undecoded(read: Read) -> None:
    """When a malformed object is repaired while another thread is listing the cache, a lister that returns instances of
    a user's class should never return that object in its raw, undecoded form.
    """
    a = A.object
    modelled = good(ModelledObject(a.raw, a.name, a.namespace, a.uid, a.resource_version, instance=obj("instance")))
    assert await outcomes([INVALID_A], read, modelled, lister_type=InstanceLister) == {"instance", IncompleteError}


@pytest.mark.long
async def test_complete_index_read_does_not_omit_an_object_that_briefly_cannot_be_indexed() -> None:
    """When concurrent updates make an index function fail briefly for one object, an index lookup with
    `require_complete=True` should never silently omit that object. The lookup may raise IncompleteError instead.
    """
    assert await outcomes([A, B], complete_index, UNINDEXABLE_A, A) == {"a b", IncompleteError}
