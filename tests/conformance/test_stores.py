"""The tests of client-go's stores, listers and names: what a reader may ask, and what he gets."""

import asyncio
import functools
import gc
import random

import pytest
from prometheus_client import CollectorRegistry

from informer import (
    DegradedListerWatcher,
    InformerOptions,
    Item,
    KubeObject,
    Lister,
    NotFollowedError,
    NotFoundError,
    Resource,
    SharedInformer,
)
from informer._cache.state import State
from informer._cache.store import Cache
from informer._core.objects import make_key
from informer.testing import FakeListerWatcher

from .support import NODES, PODS, Scripted, gone, names, page, pod, pods, running_informer, settle


@pytest.fixture
def source() -> FakeListerWatcher:
    return FakeListerWatcher(PODS)


# ---------------------------------------------------------------- the store and its indexes


@pytest.mark.upstream("store_test.go: Cache, CacheWithTransformer, Index", verdict="same")
@pytest.mark.parametrize("transformed", [False, True])
async def test_reads_reflect_every_change(source: FakeListerWatcher, transformed: bool) -> None:
    """When objects are added, updated, deleted or replaced by a relist, `lister.get`, `lister.list` and index lookups
    should reflect each change.
    """

    def decode(obj: KubeObject) -> tuple[str, object]:
        return obj.name, obj["spec"]

    used = DegradedListerWatcher(source, decode=decode if transformed else lambda obj: (obj.name, obj["spec"]))
    informer: SharedInformer[tuple[str, object]] = SharedInformer(used)
    by_spec = informer.add_index("spec", lambda value: [str(value[1])])
    async with informer:
        source.create("foo", 1)
        source.create("a", 2)
        await informer.wait_for_sync(timeout=5)
        assert informer.lister.get("foo", namespace="default") == ("foo", 1)
        assert sorted(informer.lister.list()) == [("a", 2), ("foo", 1)]
        source.update("foo", 2)
        await settle()
        assert sorted(by_spec["2"]) == [("a", 2), ("foo", 2)]
        assert by_spec["1"] == []
        source.delete("foo")
        await settle()
        with pytest.raises(NotFoundError):
            informer.lister.get("foo", namespace="default")
        with source.cluster.drop_events():
            source.delete("a")
            source.create("b", 7)
        await informer.relist()
        assert informer.lister.list() == [("b", 7)]
        assert (by_spec["2"], by_spec["7"]) == ([], [("b", 7)])


@pytest.mark.upstream(
    "thread_safe_store_test.go: ThreadSafeStoreDeleteRemovesEmptySetsFromIndex, ThreadSafeStoreAddKeepsNonEmptySetPostDeleteFromIndex",
    verdict="same",
)
def test_index_value_disappears_with_its_last_object() -> None:
    """When five objects are indexed under the same value and are deleted one by one, the index should drop that value
    only with the last object.
    """
    cache: Cache[KubeObject] = Cache()
    cache.add_index("one", lambda obj: ["same"])
    for number in range(5):
        cache.apply(pod(f"p{number}", "1"))
    for number in range(5):
        assert [*cache.state.indexes["one"].buckets] == ["same"]
        cache.apply(gone(f"p{number}", "2"))
    assert cache.state.indexes["one"].buckets == {}
    assert cache.state.indexes["one"].by_key == {}
    assert cache.state.namespaces == {}


@pytest.mark.upstream("thread_safe_store_test.go: ThreadSafeStoreIndexingFunctionsWithMultipleValues", verdict="same")
def test_object_is_found_under_each_index_value() -> None:
    """When an index function returns several values per object, possibly with duplicates, the index should map each
    value to exactly the objects that currently have that value.
    """
    randomly = random.Random(3)
    cache: Cache[KubeObject] = Cache()
    cache.add_index("letters", lambda obj: obj["spec"]["letters"])
    expected: dict[str, list[str]] = {}
    for step in range(300):
        name = f"p{randomly.randrange(8)}"
        if randomly.random() < 0.3:
            cache.apply(gone(name, str(step)))
            expected.pop(name, None)
        else:
            letters = randomly.choices("abcd", k=randomly.randrange(4))
            cache.apply(pod(name, str(step), spec={"letters": letters}))
            expected[name] = letters
        buckets = cache.state.indexes["letters"].buckets
        assert {value: {key.partition("/")[2] for key in found} for value, found in buckets.items()} == {
            letter: found for letter in "abcd" if (found := {name for name in expected if letter in expected[name]})
        }


# ---------------------------------------------------------------- listers


@pytest.mark.upstream("listers_test.go, dynamiclister/lister_test.go: ListAll (3)", verdict="same")
def test_selector_filters_a_large_cache() -> None:
    """When `Lister.list` is called with a label selector on a cache of 20,000 objects, it should return exactly the
    matching objects.
    """
    cache: Cache[int] = Cache()
    for number in range(20_000):
        labels = {"tenth": "yes"} if number % 10 == 0 else {}
        cache.apply(Item(f"ns/p{number}", f"u{number}", "1", labels, number))
    cache.synced = True
    lister = Lister(PODS, {"": cache})
    assert sorted(lister.list(label_selector="tenth=yes")) == [*range(0, 20_000, 10)]
    assert sorted(lister.list()) == [*range(20_000)]
    assert lister.list(label_selector="tenth=no") == []
    assert lister.list(label_selector="tenth=yes,tenth!=yes") == []
    assert len(lister) == 20_000


@pytest.mark.upstream("listers_test.go, dynamiclister/lister_test.go: dynamiclister (4)", verdict="same")
@pytest.mark.parametrize("resource", [PODS, NODES], ids=str)
async def test_reading_a_missing_object_raises(resource: Resource) -> None:
    """When a namespaced or cluster-scoped object is not cached, `Lister.get` should raise NotFoundError, whereas
    `Lister.list` of an empty namespace should return an empty list. Unlike in client-go, a cluster-scoped kind has no
    such namespace.
    """
    source = FakeListerWatcher(resource)
    source.create("a", namespace="red")
    if resource.namespaced:
        source.create("a", namespace="blue")
    where = "red" if resource.namespaced else ""
    async with running_informer(source) as (informer, _):
        lister = informer.lister
        assert lister.get("a", namespace=where).namespace == where
        assert [obj.namespace for obj in lister.list(namespace=where)] == [where]
        if resource.namespaced:
            assert lister.list(namespace="green") == []
        else:
            with pytest.raises(NotFollowedError, match="cluster-scoped"):
                lister.list(namespace="green")
        for name, namespace in (("b", where), ("a" if resource.namespaced else "b", "green")):
            with pytest.raises(NotFoundError, match=f"no {resource}"):
                lister.get(name, namespace=namespace)
        assert issubclass(NotFoundError, KeyError)


@pytest.mark.upstream(
    "mutation_detector_test.go, mutation_cache_test.go: MutationDetector",
    verdict="stricter",
    reason="it is prevented, not detected: objects are immutable bytes, and each reader decodes a tree of his own; `metadata`, decoded once, is read-only",
)
@pytest.mark.upstream("controller-runtime: cache_test.go: deep copy unless disabled", verdict="same")
async def test_reader_cannot_modify_what_others_see(source: FakeListerWatcher) -> None:
    """When a caller mutates the `spec` that it read from a cached object, the cached object should stay unchanged.
    Assigning to the object's attributes or labels should raise an error.
    """
    source.create("a", {"n": [1]}, labels={"x": "y"})
    async with running_informer(source) as (informer, _):
        first = informer.lister.get("a", namespace="default")
        first["spec"]["n"].append(2)
        first.to_dict()["spec"]["n"].clear()
        with pytest.raises(AttributeError):
            first.raw = b"{}"
        with pytest.raises(TypeError):
            first.metadata.labels["x"] = "z"
        assert first.metadata.finalizers == ()
        again = informer.lister.get("a", namespace="default")
        assert again is first
        assert again["spec"] == again.to_dict()["spec"] == {"n": [1], "dnsPolicy": "ClusterFirst"}


@pytest.mark.upstream(
    "mutation_detector_test.go, mutation_cache_test.go: OnAddOrUpdate, OnDelete, UpdateConcurrentDelete, UpdateConcurrentRecreate, OnDeleteClearsStaleMutation",
    verdict="different",
    reason="no overlay of one's own writes, which then has to be reconciled with the cache: `wait_for_version` waits until the cache itself has the write",
)
async def test_lister_is_not_stale_after_wait_for_version(source: FakeListerWatcher) -> None:
    """When a caller writes an object and passes the resulting resourceVersion to `wait_for_version`, the lister should
    afterwards reflect that write or a later change, never an older state.
    """
    async with running_informer(source) as (informer, _):

        async def read(version: str) -> tuple[str, object] | None:
            await informer.wait_for_version(version, timeout=1)
            try:
                found = informer.lister.get("a", namespace="default")
            except NotFoundError:
                return None
            return found.uid, found["spec"]

        first = source.create("a", 1)
        assert await read(first.resource_version) == (first.uid, 1)
        source.update("a", 2)
        source.delete("a")
        second = source.create("a", 3)
        assert second.uid != first.uid
        assert await read(second.resource_version) == (second.uid, 3)
        written = source.update("a", 4)
        source.delete("a")
        assert await read(written.resource_version) is None


# ---------------------------------------------------------------- names


@pytest.mark.upstream(
    "identity_test.go, event_handler_name_test.go, object-names_test.go: NewInformerName (5), WithResource (4), Release",
    verdict="different",
    reason="a name is no claim and never refused: informers of the same resource and name share a series; what one publishes goes with it",
)
async def test_named_informers_have_separate_metrics(source: FakeListerWatcher) -> None:
    """When two informers of the same resource have different names, each should have its own Prometheus series, which
    disappears when the informer stops.
    """
    registry = CollectorRegistry()

    def objects() -> dict[str, float]:
        [family] = [family for family in registry.collect() if family.name == "informer_objects"]
        return {sample.labels["informer"]: sample.value for sample in family.samples}

    async def follow_both() -> None:
        empty = FakeListerWatcher(PODS)
        async with (
            running_informer(source, registry=registry, name="one"),
            running_informer(empty, registry=registry, name="two"),
        ):
            assert objects() == {"one": 1.0, "two": 0.0}

    source.create("a")
    await follow_both()
    gc.collect()
    await asyncio.sleep(0)
    assert objects() == {}


def module_level(_: object) -> None: ...


class Controller:
    def method(self, _: object) -> None: ...

    def __call__(self, _: object) -> None: ...


@pytest.mark.upstream(
    "identity_test.go, event_handler_name_test.go, object-names_test.go: event_handler_name (10)", verdict="same"
)
@pytest.mark.parametrize(
    ("function", "given", "expected"),
    [
        (module_level, "", "module_level"),
        (Controller().method, "", "Controller.method"),
        (Controller(), "", "Controller"),
        (functools.partial(module_level), "", "partial"),
        (lambda _: None, "", "<lambda>"),
        (module_level, "mine", "mine"),
    ],
    ids=["function", "method", "object", "partial", "lambda", "given"],
)
def test_every_callable_gets_a_readable_handler_name(
    source: FakeListerWatcher, function: object, given: str, expected: str
) -> None:
    """When `add_handler` is given a function, method, callable object, partial or lambda, it should derive a readable
    handler name such as "Controller.method", unless `name=` is given.
    """
    informer: SharedInformer[KubeObject] = SharedInformer(source)
    assert informer.add_handler(on_add=function, name=given).name == expected  # type: ignore[arg-type]


@pytest.mark.upstream(
    "identity_test.go, event_handler_name_test.go, object-names_test.go: object-names", verdict="same"
)
@pytest.mark.parametrize(("namespace", "name", "key"), [("ns", "n", "ns/n"), ("", "n", "n")])
async def test_key_round_trips_to_namespace_and_name(namespace: str, name: str, key: str) -> None:
    """When `make_key` builds a cache key ("ns/n", or "n" without a namespace), the key should equal `KubeObject.key`,
    and the store should derive the original namespace from it.
    """
    assert make_key(namespace, name) == key
    state: State[None] = State()
    state.put(Item(key, "", "1", {}, None))
    assert [*state.namespaces] == [namespace]
    assert KubeObject(b"{}", name, namespace).key == key


@pytest.mark.upstream(
    "typed_test.go: typed callbacks and stores (9)",
    verdict="different",
    reason="one generic API, so there is no untyped layer to convert to, and no filtering handler: a filter is an `if` in the handler, or a selector",
)
async def test_callbacks_receive_typed_objects(source: FakeListerWatcher) -> None:
    """When an informer's `decode` function converts objects to a custom class, the `on_add` and `on_delete` handlers
    should receive instances of that class.
    """

    class Size(int):
        pass

    def decode(obj: KubeObject) -> Size:
        return Size(obj["spec"])

    informer: SharedInformer[Size] = SharedInformer(DegradedListerWatcher(source, decode=decode))
    sizes = informer.add_index("size", lambda size: [str(int(size))])
    added: list[Size] = []
    deleted: list[Size] = []
    informer.add_handler(on_add=added.append)
    informer.add_handler(on_delete=deleted.append)
    with pytest.raises(TypeError, match="at least one function"):
        informer.add_handler()
    async with informer:
        source.create("a", 1)
        source.create("b", 2)
        await informer.wait_for_sync(timeout=5)
        source.delete("a")
        with source.cluster.drop_events():
            source.delete("b")
        await informer.relist()
        await settle()
        assert sizes["1"] == []
    assert added == [1, 2]
    assert deleted == [1, 2]
    assert {type(size) for size in added + deleted} == {Size}


async def test_no_registry_means_no_metrics(source: FakeListerWatcher, monkeypatch: pytest.MonkeyPatch) -> None:
    """When an informer is given no Prometheus registry, it should register no metrics in the default registry."""
    default = CollectorRegistry()  # managers of earlier tests have used the real one
    monkeypatch.setattr("prometheus_client.REGISTRY", default)
    monkeypatch.setattr("prometheus_client.registry.REGISTRY.register", default.register)
    assert InformerOptions().registry is None
    async with running_informer(source) as (informer, _):
        assert names(informer) == []
        assert not list(default.collect())


async def test_fake_lister_watcher_repeats_its_only_list_response() -> None:
    """When `Scripted`, the fake ListerWatcher of these tests, is given only one LIST response, it should return that
    response for a relist too.
    """
    async with running_informer(Scripted([page("1", *pods("a"))])) as (informer, _):
        await informer.relist()
        assert names(informer) == ["a"]
