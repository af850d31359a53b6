import asyncio

import pytest

from informer import (
    IncompleteError,
    InformerError,
    KubeObject,
    NotFoundError,
    NotSyncedError,
    QuarantinedError,
    Resource,
    SharedInformer,
)
from informer._cache.lister import Index, Lister
from tests.support import CLUSTERS, WIDGETS, Bench, bad, by_spec, good, names, obj, source

READS = {
    "get": lambda lister: lister.get("a", namespace="ns"),
    "list": lambda lister: lister.list(),
    "list of a namespace": lambda lister: lister.list(namespace="ns", label_selector="app=web"),
    "by_index": lambda lister: lister.by_index("tag", "x"),
    "index_values": lambda lister: lister.index_values("tag"),
    "withheld": lambda lister: lister.withheld(),
    "len": len,
    "index[...]": lambda lister: Index(lister, "tag")["x"],
    "index.values": lambda lister: Index(lister, "tag").values(),
}


def lister_of(bench: Bench, resource: Resource = WIDGETS) -> Lister[KubeObject]:
    return Lister(resource, {"": bench.cache})


async def filled() -> tuple[Bench, Lister[KubeObject]]:
    """Two namespaces, one with a bad object."""
    bench = Bench()
    bench.cache.add_index("tag", by_spec("tags"))
    await bench.relist(
        good(obj("a", namespace="n1", labels={"app": "web"}, tags=["x", "y"])),
        good(obj("b", namespace="n1", labels={"app": "db"}, tags=["y"])),
        good(obj("a", namespace="n2", labels={"app": "web"})),
        bad(obj("broken", namespace="n2", labels={"app": "db"})),
    )
    return bench, lister_of(bench)


@pytest.mark.parametrize("read", READS.values(), ids=READS)
async def test_reads_before_the_sync_raise_not_synced_error(read):
    """When the cache has not synced, every read method of `Lister` should raise a NotSyncedError that names the
    resource. After the sync, the same reads should succeed.
    """
    bench = Bench()
    bench.cache.add_index("tag", by_spec("tags"))
    lister = lister_of(bench)
    assert not lister.complete
    with pytest.raises(NotSyncedError, match="widgets"):
        read(lister)
    await bench.relist(good(obj("a", tags=["x"])))
    read(lister)


async def test_get_tells_missing_from_quarantined_objects():
    """When `Lister.get` is called, it should return a cached object, raise NotFoundError for a missing object, and
    raise QuarantinedError for an object that exists but is invalid.
    """
    bench, lister = await filled()
    assert lister.get("a", namespace="n1") is bench.cache.state.items["n1/a"].object
    with pytest.raises(NotFoundError, match="n1/none") as absent:
        lister.get("none", namespace="n1")
    assert isinstance(absent.value, KeyError)
    with pytest.raises(QuarantinedError, match=r"n2/broken.*spec\.timeout") as unreadable:
        lister.get("broken", namespace="n2")
    assert not isinstance(unreadable.value, KeyError)
    assert not isinstance(unreadable.value, NotFoundError)
    assert isinstance(unreadable.value, InformerError)
    assert unreadable.value.entry is lister.withheld()[0]


@pytest.mark.parametrize(
    ("scope", "found"),
    [
        ({}, ["a", "a", "b"]),
        ({"namespace": None}, ["a", "a", "b"]),
        ({"namespace": ""}, ["a", "a", "b"]),
        ({"namespace": "n1"}, ["a", "b"]),
        ({"namespace": "n"}, []),
        ({"label_selector": "app=web"}, ["a", "a"]),
        ({"namespace": "n1", "label_selector": "app!=web"}, ["b"]),
        ({"label_selector": "app in (db, other)"}, ["b"]),
    ],
)
async def test_list_filters_by_namespace_and_selector(scope: dict, found: list[str]):
    """When `Lister.list` is given a namespace, a label selector or both, it should return only the matching objects."""
    _, lister = await filled()
    assert names(lister.list(**scope)) == found
    assert not isinstance(lister.list(**scope), tuple)


@pytest.mark.parametrize(
    ("scope", "keys"),
    [
        ({}, ["n2/broken"]),
        ({"namespace": ""}, ["n2/broken"]),
        ({"namespace": "n1"}, []),
        ({"namespace": "n2"}, ["n2/broken"]),
        ({"namespace": "n"}, []),
        ({"label_selector": "app=db"}, ["n2/broken"]),
        ({"label_selector": "app=web"}, []),
        ({"namespace": "n1", "label_selector": "app=db"}, []),
    ],
)
async def test_require_complete_raises_only_if_an_invalid_object_matches(scope: dict, keys: list[str]):
    """When an object is hidden from the cache because it failed validation, `Lister.list(require_complete=True)` should
    raise IncompleteError only if that object matches the call's namespace and label selector.
    """
    _, lister = await filled()
    assert [entry.key for entry in lister.withheld(**scope)] == keys
    if keys:
        with pytest.raises(IncompleteError, match="n2/broken") as caught:
            lister.list(**scope, require_complete=True)
        assert caught.value.keys == keys
    else:
        assert lister.list(**scope, require_complete=True) == lister.list(**scope)


async def test_incomplete_error_stays_short_but_has_all_keys():
    """When `list(require_complete=True)` fails because 1,000 objects are invalid, the IncompleteError should have a
    short message, and list every object's namespace/name in its `keys` attribute.
    """
    bench = Bench()
    await bench.relist(*(bad(obj(f"b{n}")) for n in range(1000)))
    with pytest.raises(IncompleteError, match="1000 objects") as caught:
        lister_of(bench).list(require_complete=True)
    assert len(str(caught.value)) < 200
    assert len(caught.value.keys) == 1000


async def test_item_without_a_key_makes_the_cache_incomplete():
    """When a LIST contained items whose namespace/name could not be read, reads with `require_complete=True` should
    raise IncompleteError for any namespace, until a later LIST has no such items.
    """
    bench = Bench()
    bench.cache.add_index("tag", by_spec("tags"))
    lister = lister_of(bench)
    await bench.relist(good(obj("a")), unidentifiable=2)
    assert not lister.complete
    with pytest.raises(IncompleteError, match="2 ") as caught:
        lister.list(namespace="other", require_complete=True)
    assert caught.value.keys == ()
    with pytest.raises(IncompleteError):
        lister.by_index("tag", "x", require_complete=True)
    assert names(lister.list()) == ["a"]
    await bench.relist(good(obj("a")))
    assert lister.complete


async def test_index_returns_only_valid_matching_objects():
    """When a value is looked up in an `Index`, it should return the objects indexed under that value, or an empty list,
    and never a quarantined (invalid) object.
    """
    bench, lister = await filled()
    index = Index(lister, "tag")
    assert names(index["y"]) == ["a", "b"]
    assert list(index["none"]) == []
    assert sorted(index.values()) == ["x", "y"]
    assert names(lister.by_index("tag", "x")) == ["a"]
    with pytest.raises(KeyError, match="no index 'tags'.*'tag'"):
        lister.by_index("tags", "x")
    for read in (lister.index_values, Index(lister, "tags").__getitem__):
        with pytest.raises(KeyError, match="no index 'tags'.*'tag'"):
            read("tags")
    with pytest.raises(IncompleteError) as caught:
        lister.by_index("tag", "none", require_complete=True)
    assert caught.value.keys == ["n2/broken"]
    bench.cache.apply(bad(obj("a", 2, namespace="n1")))
    assert names(index["y"]) == ["b"]
    assert sorted(index.values()) == ["y"]
    with pytest.raises(TypeError):
        iter(index)  # type: ignore[call-overload]


@pytest.mark.parametrize("value", [600, None, b"x", ("x",)])
async def test_index_lookup_of_a_non_string_raises(value):
    """When an index lookup is given a non-string value, as in `lister.by_index("tag", 600)`, it should raise TypeError
    instead of returning no objects.
    """
    _, lister = await filled()
    for read in (lambda: lister.by_index("tag", value), lambda: Index(lister, "tag")[value]):
        with pytest.raises(TypeError, match=r"in index 'tag' must be a string, not .*; use str\("):
            read()


async def test_get_accepts_a_key():
    """When `Lister.get` is given "namespace/name", like client-go's GetByKey, it should behave as it does for
    `get(name, namespace=namespace)`.
    """
    bench, lister = await filled()
    for one in lister.list():
        assert lister.get(one.key) is lister.get(one.name, namespace=one.namespace)
    with pytest.raises(QuarantinedError):
        lister.get("n2/broken")
    with pytest.raises(NotFoundError, match="'n2/none'"):
        lister.get("n2/none")
    assert "obj.key" in (lister.get.__doc__ or "")
    await bench.relist(good(obj("alone", namespace="")))
    assert lister.get("alone").key == "alone"


async def test_cache_is_incomplete_while_an_object_is_invalid():
    """When a cached object becomes invalid, so that the lister no longer returns it, `lister.complete` should be False
    until the object is fixed.
    """
    bench = Bench()
    lister = lister_of(bench)
    await bench.relist(good(obj("a")))
    assert lister.complete
    bench.cache.apply(bad(obj("a", 2)))
    assert not lister.complete
    bench.cache.apply(good(obj("a", 3)))
    assert lister.complete


async def test_cluster_scoped_objects_are_found_by_name():
    """When a resource is cluster-scoped, `Lister.get` should find a cached object by its name alone, without a
    namespace.
    """
    bench = Bench()
    lister = lister_of(bench, CLUSTERS)
    await bench.relist(good(obj("a", namespace="")), bad(obj("b", namespace="")))
    assert lister.get("a").name == "a"
    assert names(lister.list(namespace="")) == ["a"]
    with pytest.raises(IncompleteError):
        lister.list(namespace="", require_complete=True)
    with pytest.raises(QuarantinedError):
        lister.get("b")


async def test_malformed_selector_is_rejected():
    """When `Lister.list` is given a malformed label selector such as `a==b==c`, it should raise ValueError instead of
    matching everything.
    """
    _, lister = await filled()
    with pytest.raises(ValueError, match="=="):
        lister.list(label_selector="a==b==c")


async def test_empty_lister_is_truthy():
    """When the cache is empty or has not synced, `bool(lister)` should still be True, unlike that of an empty dict."""
    bench = Bench()
    lister = lister_of(bench)
    assert lister
    await bench.relist()
    assert lister
    assert len(lister) == 0
    bench.cache.apply(good(obj("a")))
    assert len(lister) == 1


async def test_a_list_is_a_snapshot():
    """When the cache changes after `Lister.list` has returned, the returned list should stay unchanged."""
    bench, lister = await filled()
    before = lister.list()
    bench.cache.apply(good(obj("new")))
    assert len(before) == 3
    before.clear()  # type: ignore[attr-defined]
    assert len(lister) == 4


async def test_lister_can_be_read_from_another_thread():
    """When `lister.list()` and `informer.health` are read from a thread other than the event loop's, they should return
    the current objects and health.
    """
    async with SharedInformer(source("a", "b")) as informer:
        await informer.wait_for_sync(timeout=10)
        assert names(await asyncio.to_thread(informer.lister.list)) == ["a", "b"]
        assert (await asyncio.to_thread(lambda: informer.health)).state == "live"


# ---------------------------------------------------------------------- as a dict


async def test_reads_like_a_dict():
    """When a lister is read like a dict, it should support `[]`, `in`, iteration, `keys()`, `values()` and `items()`,
    with `namespace/name` keys. Unlike a dict view, the result of `items()` should not show objects that are added
    later.
    """
    bench, lister = await filled()
    expected = {one.key: one for one in lister.list()}
    assert dict(lister) == dict(lister.items()) == expected
    assert lister.keys() == expected.keys()
    assert list(lister) == list(lister.keys())
    assert list(lister.values()) == list(lister.list())
    assert {**lister} == expected
    before = lister.items()
    for key, one in expected.items():
        assert lister[key] is one
        assert key in lister
    assert "n1/none" not in lister
    with pytest.raises(KeyError, match="'n1/none'"):
        lister["n1/none"]
    bench.cache.apply(good(obj("new")))
    assert len(before) == len(expected)


async def test_in_raises_for_a_quarantined_key():
    """When an object is quarantined as invalid, `"namespace/name" in lister` should raise QuarantinedError instead of
    returning False, and `lister.keys()` should omit the object.
    """
    _, lister = await filled()
    for ask in (lister.__contains__, lister.__getitem__):
        with pytest.raises(QuarantinedError):
            ask("n2/broken")
    assert "n2/broken" not in lister.keys()  # noqa: SIM118 - the view has what the cache has


async def test_lookup_with_a_non_string_key_raises_type_error():
    """When `x in lister` or `lister[x]` is given an object instead of a `namespace/name` string, the lister should
    raise TypeError instead of reporting the object as missing.
    """
    _, lister = await filled()
    for wrong in (lister.list()[0], ("n1", "a"), None):
        for ask in (lister.__contains__, lister.__getitem__):
            with pytest.raises(
                TypeError, match=r"must be a string of the form 'namespace/name', not \w+; for an object, use obj\.key"
            ):
                ask(wrong)  # type: ignore[operator]


async def test_dict_methods_raise_before_the_sync():
    """When a lister is read with `keys()`, `values()`, `items()`, `in` or iteration before its cache has synced, it
    should raise NotSyncedError instead of appearing empty.
    """
    lister = lister_of(Bench())
    for ask in (lister.keys, lister.values, lister.items, lister.__iter__, lambda: "ns/a" in lister):
        with pytest.raises(NotSyncedError):
            ask()


async def test_invalid_object_does_not_affect_a_similarly_named_namespace() -> None:
    """When an object in namespace "shop2" is hidden from the cache because it failed validation, the lister should not
    report its list of namespace "shop" as incomplete.
    """
    bench = Bench()
    await bench.relist(good(obj("a", namespace="shop")), bad(obj("b", namespace="shop2")))
    lister = lister_of(bench)
    assert (names(lister.list(namespace="shop", require_complete=True)), lister.withheld(namespace="shop")) == (
        ["a"],
        [],
    )


async def test_get_returns_the_default_only_for_a_missing_object():
    """When `Lister.get` is given a default, it should return that default only for an object that does not exist. It
    should raise an error if the object exists but is invalid, or if the cache has not synced.
    """
    _, lister = await filled()
    assert lister.get("n1/a", None) is lister["n1/a"]
    assert lister.get("n1/none", None) is None
    assert lister.get("none", default="unknown", namespace="n1") == "unknown"
    with pytest.raises(QuarantinedError):
        lister.get("n2/broken", None)
    with pytest.raises(NotSyncedError):
        lister_of(Bench()).get("n1/a", None)


async def test_get_rejects_namespace_and_name_as_two_positional_arguments():
    """When `Lister.get("my-namespace", "my-name")` is called by mistake, it should raise TypeError instead of treating
    the second argument as the default value.
    """
    _, lister = await filled()
    with pytest.raises(TypeError, match=r"is the default value.*get\(name, namespace=…\)"):
        lister.get("n1", "a")
