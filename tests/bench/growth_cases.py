"""Jobs whose cost must grow no faster than their size. `growth.py` times them, and tests count their operations.

A job takes its size and a context manager. It prepares its input, and does the work to be measured inside the block.
"""

import asyncio
import json
import zlib
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, AsyncExitStack
from dataclasses import dataclass
from random import Random
from typing import Any

import pytest

from eviction import BudgetIndex, EvictionThrottle, PassResults, PodRef, Refusal, RefusalKind
from informer import (
    AnswerTooLargeError,
    DegradedListerWatcher,
    InformerOptions,
    ItemTooLargeError,
    KubeObject,
    ListOptions,
    Problem,
    Quarantine,
    SharedInformer,
    checks,
)
from informer._client.decoder import ItemDecoder
from informer._client.list_reader import ListReader
from informer._codec import kube_yaml, metadata
from informer._core.selectors import compile_label_selector
from informer._degraded.validator import Validator
from informer._informers.scope import PerNamespace
from informer._models.read.reader import Reader
from informer.controller import Context
from informer.resources import PODS
from informer.testing import FakeApiServer, FakeListerWatcher, faults, match
from informer.testing.eviction import budget
from tests.checks.schema_cases import crd
from tests.controller.operating import CONFIG_MAPS, WEBSITES, once, website
from tests.sending import request
from tests.support import WIDGETS

type Meter = AbstractContextManager[object]
type Job = Callable[[int, Meter], Awaitable[None]]

INVALID = {"timeout": "1"}


def checked(source: FakeListerWatcher, **limits: Any) -> DegradedListerWatcher[KubeObject]:
    return DegradedListerWatcher(source, checks=[checks.duration("spec.timeout")], quarantine=Quarantine(**limits))


def per_namespace(sources: dict[str, FakeListerWatcher]) -> SharedInformer[KubeObject]:
    """Return an informer that watches a list of namespaces, each with its own source."""
    options = InformerOptions(registry=None)
    return SharedInformer(PerNamespace([*sources], lambda name: checked(sources[name]), lambda _: options))


def one_object_each(namespaces: int, spec: object = None) -> dict[str, FakeListerWatcher]:
    sources = {f"team-{number}": FakeListerWatcher(WIDGETS) for number in range(namespaces)}
    for namespace, source in sources.items():
        source.create("a", spec, namespace=namespace)
    return sources


# ---------------------------------------------------------------- memory


async def deleted_invalid_objects(size: int, meter: Meter) -> None:
    """Create and delete invalid objects of 20 kB behind a consumer that is stuck."""
    source = FakeListerWatcher(WIDGETS)
    options = InformerOptions(max_backlog=50)
    async with SharedInformer(checked(source, max_bytes=200_000), options=options) as informer, informer.changes():
        await informer.wait_for_sync()
        with meter:
            for number in range(size):
                source.create(f"w{number}", INVALID | {"data": "x" * 20_000})
                await asyncio.sleep(0.01)
                source.delete(f"w{number}")
                await asyncio.sleep(0.01)
                source.cluster.compact()  # the fake's history would count too


async def oversized_response(size: int, meter: Meter) -> None:
    """Get a response of `size` MiB, which is compressed so that the server needs little memory."""
    packer = zlib.compressobj(1, wbits=31)
    body = b"".join([*(packer.compress(bytes(1 << 20)) for _ in range(size)), packer.flush()])
    async with FakeApiServer() as server, server.api_client() as api:
        server.faults.add(match(), faults.Answer(200, body, headers={"Content-Encoding": "gzip"}))
        with meter, pytest.raises(AnswerTooLargeError):
            await request(api, "GET", "/api/v1", timeout=30)


async def updates_of_one_label(size: int, meter: Meter) -> None:
    """Read the updates of an object with 2,000 labels."""
    labels = {f"example.test/label-{number}": "value" for number in range(2000)}
    raw = json.dumps({"metadata": {"name": "a", "labels": labels | {"round": "ROUND"}}}).encode()
    with meter:
        for number in range(size):
            assert metadata.read_head(raw.replace(b"ROUND", b"%d-%d" % (size, number)))


async def yaml_fraction(size: int, meter: Meter) -> None:
    """Load a YAML scalar that is a dot followed by digits."""
    text = f"x: .{'1' * size}"
    with meter:
        assert kube_yaml.load(text) == {"x": 1 / 9}


# ---------------------------------------------------------------- time


def with_spec(spec: object) -> KubeObject:
    return KubeObject.parse(json.dumps({"metadata": {"name": "a", "namespace": "b"}, "spec": spec}).encode())


async def _check_string(keywords: dict[str, str], value: str, meter: Meter) -> None:
    check = checks.schema(crd({"type": "object", "properties": {"size": {"type": "string", **keywords}}}))
    obj = with_spec({"size": value})
    with meter:
        assert not list(check(obj))


async def schema_pattern(size: int, meter: Meter) -> None:
    """Check a valid string in which a match could start at every digit."""
    await _check_string({"pattern": "(^0|([0-9]*[.])?[0-9]+((K|M|G|T|E|P)i?)?B)$"}, "1" * size + " 1B", meter)


async def schema_duration(size: int, meter: Meter) -> None:
    """Check a valid duration that ends with a long number."""
    await _check_string({"format": "duration"}, "1d " + "1" * size, meter)


def _find_problems(check: checks.Check, spec: object, meter: Meter) -> Sequence[object]:
    validate, obj = Validator([check], None), with_spec(spec)
    with meter:
        return validate(obj)[1]


def _list_of(items: dict[str, Any]) -> checks.Check:
    return checks.schema(crd({"type": "array", "items": items}))


async def schema_pattern_states(size: int, meter: Meter) -> None:
    """Check a string in which almost every character leads the pattern to a new state, up to the limit on work."""
    text = "".join(Random(0).choices("ab", k=size))
    assert _find_problems(_list_of({"pattern": "a.{20}c"}), [text], meter)


async def schema_branches(size: int, meter: Meter) -> None:
    """Check empty items against ten branches each, up to the limit on work."""
    branches = [{"required": [f"a{number}"]} for number in range(9)]
    assert _find_problems(_list_of({"type": "object", "oneOf": [*branches, {}]}), [*[{}] * size, 0], meter)


async def schema_defaults(size: int, meter: Meter) -> None:
    """Check empty items that get 30 defaults each, up to the limit on work."""
    properties = {f"a{number}": {"type": "integer", "default": 1} for number in range(30)}
    assert _find_problems(_list_of({"type": "object", "properties": properties}), [*[{}] * size, 0], meter)


async def schema_passwords(size: int, meter: Meter) -> None:
    """Check a list that has a number in place of each password."""
    assert _find_problems(_list_of({"type": "string", "format": "password"}), [0] * size, meter)


async def last_duration_invalid(size: int, meter: Meter) -> None:
    """Check a list of different durations, of which only the last is invalid."""
    durations = [f"{number}s" for number in range(size)]
    assert _find_problems(checks.duration("spec[*]"), [*durations, "1d"], meter)


def _check_many_fields(items: Sequence[object], meter: Meter) -> None:
    names = [f"field{number}" for number in range(36)]
    validate = Validator([checks.duration(f"spec.routes[*].{name}") for name in names], None)
    obj = with_spec({"routes": [*items, dict.fromkeys(names, 0)]})
    with meter:
        assert len(validate(obj)[1]) == len(names)
        validate.misspelt.look_into(obj.raw)


async def many_checks_of_empty_items(size: int, meter: Meter) -> None:
    """Run three dozen checks on a list of empty items, followed by one that fails them all."""
    _check_many_fields([{}] * size, meter)


async def many_checks_of_different_items(size: int, meter: Meter) -> None:
    """Run the same checks on a list in which no item is repeated."""
    _check_many_fields([{"a": number} for number in range(size)], meter)


async def duration_of_many_terms(size: int, meter: Meter) -> None:
    """Check one duration, of which only the last term is invalid."""
    assert _find_problems(checks.duration("spec"), "1s" * size + "1d", meter)


@dataclass
class Spec:
    ports: list[int]


@dataclass
class Widget:
    spec: Spec


def _pydantic_widget() -> Any:
    return pytest.importorskip("pydantic").create_model("PydanticWidget", spec=(Spec, ...))


async def _validate_items(size: int, meter: Meter, decode: Any) -> None:
    check = checks.schema(crd({"type": "object", "properties": {"ports": {"items": {"type": "integer"}}}}))
    validate, obj = Validator([check], decode), with_spec({"ports": [{"port": 80}] * size})
    with meter:
        assert len(validate(obj)[1]) == min(size, 101)


async def invalid_items_with_model(size: int, meter: Meter) -> None:
    """Validate an object whose list has only invalid items, with its CRD's schema and with a model."""
    await _validate_items(size, meter, Reader(Widget, WIDGETS))


async def invalid_items_with_pydantic(size: int, meter: Meter) -> None:
    """Validate the same object with its CRD's schema, and with a `decode` function that calls pydantic."""
    model = _pydantic_widget()
    await _validate_items(size, meter, lambda obj: model.model_validate_json(obj.raw))


async def invalid_items_with_pydantic_model(size: int, meter: Meter) -> None:
    """Validate the same object with its CRD's schema, and with a pydantic class as the model."""
    await _validate_items(size, meter, Reader(_pydantic_widget(), WIDGETS))


def long_names(count: int) -> list[str]:
    """Return names of 350 characters that have no word in common."""
    return ["-".join(f"w{number:03}{word:02}" for word in range(50)) for number in range(count)]


def dangling_backends(obj: KubeObject) -> Iterator[Problem]:
    spec = obj["spec"]
    for index, route in enumerate(spec["routes"]):
        if route["backend"] not in spec["backends"]:
            yield Problem(("spec", "routes", index), "", f"there is no backend {route['backend']!r}")


def _quoted_configs(obj: KubeObject) -> Iterator[Problem]:
    for index, config in enumerate(obj["spec"]["configs"]):
        yield Problem(("spec", "configs", index), json.dumps(config), f"cannot use {config[:380]}")


async def _mask_reasons(meter: Meter, check: Callable[[KubeObject], Iterator[Problem]], **spec: object) -> None:
    obj, validator = with_spec(spec), Validator([check], None)
    with meter:
        assert validator(obj)[1]


async def long_reasons_beside_routes(size: int, meter: Meter) -> None:
    """Mask 100 reasons of many words in an object that also has many valid routes."""
    routes = [{"backend": name} for name in (*long_names(100), *["web"] * size)]
    await _mask_reasons(meter, dangling_backends, backends=["web"], routes=routes)


async def reason_like_each_route(size: int, meter: Meter) -> None:
    """Mask one reason that shares a word with each of many valid routes."""
    routes = [{"backend": "backend-1"}] * size + [{"backend": "backend-2"}]
    await _mask_reasons(meter, dangling_backends, backends=["backend-1"], routes=routes)


async def reasons_like_each_line(size: int, meter: Meter) -> None:
    """Mask 100 reasons, each of which begins like every line of its hidden value."""
    config = "".join(f"aaaaaaaaaa{number}\n" for number in range(size))
    await _mask_reasons(meter, _quoted_configs, configs=[f"{number}{config}" for number in range(100)])


async def reason_beside_login_prefixes(size: int, meter: Meter) -> None:
    """Mask a reason whose quoted words could follow `pwd` at every third character of its hidden value."""
    await _mask_reasons(meter, _quoted_configs, configs=["'abcde' 'bcdef' " + "pwd" * size])


async def _sync_widgets(size: int, meter: Meter, timeout: str) -> int:  # noqa: ASYNC109 - a field of the objects
    """Sync a degraded informer that has a check and a model, and return how many objects it has quarantined."""
    source = FakeListerWatcher(WIDGETS)
    for number in range(size):
        source.create(f"w{number}", {"timeout": timeout, "ports": [80, 443], "url": "https://example.test/hooks/1"})
    degraded = DegradedListerWatcher(source, checks=[checks.duration("spec.timeout")], decode=Reader(Widget, WIDGETS))
    # Keep the fake's own work small: it parses each object in its first list, and scans all of them for each page.
    await source.list(ListOptions())
    options = InformerOptions(registry=None, page_size=size)
    async with AsyncExitStack() as stack:
        with meter:
            informer = await stack.enter_async_context(SharedInformer(degraded, options=options))
            await informer.wait_for_sync()
        return len(informer.lister.withheld())


async def valid_objects(size: int, meter: Meter) -> None:
    """Validate and cache a list of valid objects."""
    assert await _sync_widgets(size, meter, "1m") == 0


async def invalid_objects(size: int, meter: Meter) -> None:
    """Quarantine a list of objects that each have one invalid field."""
    assert await _sync_widgets(size, meter, "10 minutes") == size


async def unclosed_list_item(size: int, meter: Meter) -> None:
    """Read a list whose first item is `size` MiB of opening brackets."""
    chunks = iter([b'{"kind":"WidgetList","items":[', *[b"[" * (1 << 18)] * (4 * size)])

    async def read() -> bytes:
        return next(chunks, b"")

    with meter, pytest.raises(ItemTooLargeError):
        await ListReader(read, ItemDecoder(WIDGETS, 32 << 20), print).read()


async def json_documents(size: int, meter: Meter) -> None:
    """Load a kubeconfig that consists of empty JSON objects."""
    with meter:
        assert len(kube_yaml.load_all("{}" * size)) == size


async def writes_beside_a_deep_field(size: int, meter: Meter) -> None:
    """Change one field with `edit` and with `json_patch`, beside a field that is nested `size` levels deep."""

    def scale(site: dict[str, Any]) -> dict[str, Any]:
        site["spec"]["replicas"] = 2
        return site

    async def write(_: KubeObject, context: Context) -> Any:
        with meter:
            await context.edit(WEBSITES, "a", scale)
            return await context.json_patch(WEBSITES, "a", [{"op": "replace", "path": "/spec/replicas", "value": 3}])

    async with FakeApiServer([WEBSITES]) as server:
        server.create(WEBSITES, website(replicas=1, deep=json.loads('{"a":' * size + "1" + "}" * size)))
        assert (await once(server, write))["spec"]["replicas"] == 3


async def _write_after_listing(
    size: int, meter: Meter, write: Callable[[Context, Sequence[KubeObject]], Awaitable[object]]
) -> list[dict[str, Any]]:
    """List pods and then write, in one reconcile. Return the stored pods."""
    listers = []

    async def reconcile(_: KubeObject, context: Context) -> None:
        pods = listers[0].list()
        with meter:
            await write(context, pods)

    async with FakeApiServer([WEBSITES, PODS]) as server:
        server.create(WEBSITES, website())
        for number in range(size):
            server.create(PODS, {"metadata": {"name": f"p{number}", "namespace": "shop"}})
        await once(server, reconcile, lambda manager, _: listers.append(manager.factory.informer(PODS).lister))
        return server.objects(PODS)


async def delete_of_one_listed(size: int, meter: Meter) -> None:
    """Delete one of the pods that the reconcile has listed."""
    left = await _write_after_listing(size, meter, lambda context, pods: context.delete(PODS, pods[0].name))
    assert len(left) == size - 1


async def delete_of_all_listed(size: int, meter: Meter) -> None:
    """Delete each of the pods that the reconcile has listed."""

    async def delete_all(context: Context, pods: Sequence[KubeObject]) -> None:
        for pod in pods:
            await context.delete(PODS, pod.name)

    assert await _write_after_listing(size, meter, delete_all) == []


async def list_patch_of_one_listed(size: int, meter: Meter) -> None:
    """Patch a list in one of the pods that the reconcile has listed."""
    patch = {"spec": {"tolerations": [{"operator": "Exists"}]}}
    stored = await _write_after_listing(size, meter, lambda context, _: context.patch_object(PODS, "p0", patch))
    assert "tolerations" in stored[0]["spec"]


async def apply_beside_parents(size: int, meter: Meter, version: str, *, users_label: str = "") -> KubeObject:
    """Apply the label `version` with `shared=True` to a ConfigMap to which `size` parents have applied `version: old`.

    The ConfigMap has no marker annotation. If `users_label` is given, a user owns that label, and so the ConfigMap.
    """

    def entry(manager: str, label: str, fields: dict[str, Any]) -> dict[str, Any]:
        fields = fields | {"f:metadata": {"f:labels": {f"f:{label}": {}}}}
        constant = {"operation": "Apply", "apiVersion": "v1", "time": "2000-01-01T00:00:00Z", "fieldsType": "FieldsV1"}
        return {"manager": manager, **constant, "fieldsV1": fields}

    parents = ["a", *(f"p{number}" for number in range(1, size))]
    entries = [entry(f"websites/websites/shop/{name}", "version", {"f:data": {f"f:{name}": {}}}) for name in parents]
    labels = {"version": "old"}
    if users_label:
        entries.append(entry("user", users_label, {}))
        labels[users_label] = "old"

    async def reconcile(_: KubeObject, context: Context) -> KubeObject:
        body = {"metadata": {"name": "c", "labels": {"version": version}}, "data": {"a": "on"}}
        with meter:
            return await context.apply(CONFIG_MAPS, body, shared=True, owned=False)

    async with FakeApiServer([WEBSITES, CONFIG_MAPS]) as server:
        server.create(WEBSITES, website())
        metadata = {"name": "c", "namespace": "shop", "labels": labels}
        server.create(CONFIG_MAPS, {"metadata": metadata, "data": dict.fromkeys(parents, "on")})
        server.patch(CONFIG_MAPS, "c", {"metadata": {"managedFields": entries}}, namespace="shop")
        return await once(server, reconcile)


async def shared_label_change(size: int, meter: Meter) -> None:
    """Change a label that `size` parents have in common in a user's object."""
    result = await apply_beside_parents(size, meter, "new", users_label="team")
    assert result.metadata.labels == {"version": "new", "team": "old"}


async def shared_apply_without_marker(size: int, meter: Meter) -> None:
    """Apply no change to an object that consists of the contributions of `size` parents, and has no marker yet."""
    assert len((await apply_beside_parents(size, meter, "old"))["data"]) == size


async def waits_for_versions(size: int, meter: Meter) -> None:
    """Wait concurrently for each of the next versions, while they arrive."""
    source = FakeListerWatcher(WIDGETS)
    first = int(source.create("a").resource_version) + 1
    async with SharedInformer(source) as informer:
        await informer.wait_for_sync()
        with meter:
            async with asyncio.TaskGroup() as waits:
                for version in range(first, first + size):
                    waits.create_task(informer.wait_for_version(str(version), timeout=60))
                await asyncio.sleep(1)
                for number in range(size):
                    source.create(f"w{number}")


async def withheld_by_namespace(size: int, meter: Meter) -> None:
    """Read the quarantined object of each namespace from a cluster-wide informer."""
    source = FakeListerWatcher(WIDGETS)
    for number in range(size):
        source.create("a", INVALID, namespace=f"team-{number}")
    async with SharedInformer(checked(source)) as informer:
        await informer.wait_for_sync()
        with meter:
            for number in range(size):
                assert len(informer.lister.withheld(namespace=f"team-{number}")) == 1


async def index_lookups(size: int, meter: Meter) -> None:
    """Look up the object of each namespace in an index, with one watch per namespace."""
    sources = one_object_each(size)
    async with per_namespace(sources) as informer:
        informer.add_index("key", lambda obj: [obj.key])
        await informer.wait_for_sync()
        with meter:
            for namespace in sources:
                assert len(informer.lister.by_index("key", f"{namespace}/a")) == 1


async def health_of_namespaces(size: int, meter: Meter) -> None:
    """Read the health of an informer whose namespaces each have only an invalid object."""
    async with per_namespace(one_object_each(size, INVALID)) as informer:
        await informer.wait_for_sync()
        with meter:
            assert informer.health.all_withheld


async def selector_values(size: int, meter: Meter) -> None:
    """Compile a label selector with a set of values, and test each of them."""
    values = [f"v{number}" for number in range(size)]
    with meter:
        matches = compile_label_selector.__wrapped__(f"app in ({','.join(values)})")
        assert all(matches({"app": value}) for value in values)


async def pdb_selector_values(size: int, meter: Meter) -> None:
    """Get a verdict for each value in the set of a PDB's selector."""
    apps = [f"app-{number}" for number in range(size)]
    pdb = budget("all", {}, allowed=0)
    pdb["spec"]["selector"] = {"matchExpressions": [{"key": "app", "operator": "In", "values": apps}]}
    index = BudgetIndex(EvictionThrottle(), wake=print)
    with meter:
        index.set(pdb)
        assert all(index.verdict(pod_of(app)) == "blocked" for app in apps)


async def errors_of_failed_nodes(size: int, meter: Meter) -> None:
    """Read the error of each node as soon as it has failed."""
    results = PassResults()
    with meter:
        for node in range(size):
            with results.collect(node):
                raise LookupError(node)
            assert results.errors[node].args == (node,)


def pod_of(app: str) -> PodRef:
    return PodRef(name=app, namespace="default", uid=app, labels={"app": app}, phase="Running", ready=True)


async def pdb_verdicts(size: int, meter: Meter) -> None:
    """Get a verdict for one pod of each PDB in a namespace."""
    apps = [f"app-{number}" for number in range(size)]
    index = BudgetIndex(EvictionThrottle(), wake=print)
    for app in apps:
        index.set(budget(app, {"app": app}, allowed=0))
    with meter:
        assert all(index.verdict(pod_of(app)) == "blocked" for app in apps)


async def pdbs_that_open(size: int, meter: Meter) -> None:
    """Let each PDB in a namespace allow a disruption for its waiting node, which then finishes."""
    apps = [f"app-{number}" for number in range(size)]
    throttle, woken = EvictionThrottle(), list[Any]()
    index = BudgetIndex(throttle, wake=woken.append)
    for app in apps:
        index.set(budget(app, {"app": app}, allowed=0))
        with throttle.acquire(app) as permit:  # type: ignore[union-attr]
            permit.refused(Refusal(RefusalKind.BUDGET, "blocked"))
        index.waiting(app, pod_of(app))
    with meter:
        for app in apps:
            index.set(budget(app, {"app": app}, allowed=1))
        for app in apps:
            index._pass_on(app, [])
    assert woken == apps
