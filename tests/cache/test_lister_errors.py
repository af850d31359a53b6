"""When the lister raises, and what its errors say."""

import pytest

from informer import IncompleteError, InformerError, NotFollowedError, NotSyncedError
from informer._cache.lister import Lister
from informer._cache.store import Cache
from tests.support import WIDGETS, Bench, bad, good, obj


@pytest.mark.parametrize(("why_frozen", "verb"), [(None, "await"), (lambda: "", "call")])
def test_unsynced_lister_says_how_to_wait(why_frozen, verb: str) -> None:
    """When a lister is read before the sync, the error should say "await wait_for_sync" for an asyncio informer, and
    "call wait_for_sync" for a blocking informer.
    """
    lister = Lister(WIDGETS, {"": Cache()})
    lister._why_frozen = why_frozen
    with pytest.raises(NotSyncedError, match=f"is not synced yet; {verb} wait_for_sync"):
        lister.list()


@pytest.mark.parametrize("read", [len, lambda lister: lister.get("ns/a")], ids=["len", "get"])
async def test_len_and_get_raise_after_a_blocking_informer_has_stopped(read) -> None:
    """When the cache of a blocking (non-asyncio) informer no longer updates because the informer has stopped,
    `len(lister)` and `lister.get` should raise InformerError instead of returning stale data.
    """
    bench = Bench()
    await bench.relist(good(obj("a")))
    lister = Lister(WIDGETS, {"": bench.cache})
    lister._why_frozen = lambda: "stopped"
    with pytest.raises(InformerError, match="no longer updates: stopped"):
        read(lister)


async def test_error_does_not_quote_an_object_passed_as_the_name() -> None:
    """When `Lister.get` is mistakenly given a dict instead of a name, the TypeError should not quote the dict,
    which may contain a password.
    """
    bench = Bench()
    await bench.relist()
    with pytest.raises(TypeError, match="name must be a string") as caught:
        Lister(WIDGETS, {"": bench.cache}).get({"password": "hunter2"}, namespace="ns")
    assert "hunter2" not in str(caught.value)


async def test_invalid_objects_can_be_listed_before_other_namespaces_sync() -> None:
    """When a lister is asked which objects in one namespace failed validation, it should return them even if another
    namespace has not synced yet.
    """
    bench = Bench()
    await bench.relist(bad(obj("a")))
    lister = Lister(WIDGETS, {"ns": bench.cache, "unsynced": Cache()})
    assert [entry.key for entry in lister.withheld(namespace="ns")] == ["ns/a"]
    with pytest.raises(NotFollowedError):
        lister.withheld(namespace="other")


def test_lister_without_namespaces_is_empty() -> None:
    """When an informer currently watches no namespace at all, `Lister.keys` should be empty instead of raising an
    error.
    """
    assert list(Lister(WIDGETS, {}).keys()) == []


@pytest.mark.parametrize(("invalid", "suffix"), [("abcde", ""), ("abcdef", ", …")])
async def test_incomplete_error_names_at_most_five_keys(invalid: str, suffix: str) -> None:
    """When `list(require_complete=True)` fails because of invalid objects, the error message should name at most five
    of them, followed by "…" only if there are more.
    """
    bench = Bench()
    await bench.relist(*(bad(obj(name)) for name in invalid))
    with pytest.raises(IncompleteError, match=f": ns/a, ns/b, ns/c, ns/d, ns/e{suffix}$"):
        Lister(WIDGETS, {"": bench.cache}).list(require_complete=True)
