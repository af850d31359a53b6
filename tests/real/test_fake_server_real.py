"""The fake API server and real servers return byte-identical responses to the same requests.

Any difference is a bug in the fake. Only UIDs, timestamps and resourceVersions are normalized. A real server has other
writers, so the resourceVersion of a list or a bookmark can be newer than that of every object.
"""

import asyncio
import itertools
import json
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import hypothesis
import pytest
from attrs import Factory, define, evolve, frozen
from hypothesis import strategies as st
from kubernetes_asyncio.client import ApiClient

from informer import Resource
from informer.testing import FakeApiServer
from tests.real.clusters import MERGE, cluster_of

pytestmark = pytest.mark.real

CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
EVENTS = Resource("", "v1", "events", kind="Event")
SECRETS = Resource("", "v1", "secrets", kind="Secret")
LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")

NOT_COMPARED = {"Audit-Id", "Server", "X-Kubernetes-Pf-Flowschema-Uid", "X-Kubernetes-Pf-Prioritylevel-Uid"}
"""Headers that differ from request to request, or that only a server with priority and fairness sends."""

UID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
TIME = re.compile(r'(Timestamp|"time)": ?"[^"]+"')
VERSION = re.compile(r'(?<="resourceVersion":)( ?)"(\d+)"')
TOKEN = re.compile(r'"continue":"[^"]+"')


APPLY = "application/apply-patch+yaml"


@frozen
class Ask:
    """One request; a resource version of "now" stands for the object's current one."""

    method: str
    name: str = ""
    body: Any = None
    content_type: str = "application/json"
    query: str = ""
    subresource: str = ""


@frozen
class Answer:
    status: int
    headers: Mapping[str, str]
    body: str


def sort_managers(text: str) -> str:
    """Owners are sorted by time, and no two servers see a second begin at the same request."""
    for found in reversed([*re.finditer(r'"managedFields":(?=\[)', text)]):
        entries, end = json.JSONDecoder().raw_decode(text, found.end())
        entries.sort(key=lambda entry: (entry["operation"], entry["manager"], entry.get("subresource", "")))
        text = text[: found.end()] + json.dumps(entries, separators=(",", ":")) + text[end:]
    return text


@define
class Versions:
    """The versions that a server has given to the objects of a test, which nobody else writes."""

    seen: set[int] = Factory(set)

    def replaced(self, text: str) -> str:
        """The text with each object's version as its rank among all that were seen, so that who is older than whom stays.

        A list and a bookmark have the server's version, which other writers move on. It is no older than any object that was seen.
        """
        of_server = []
        for found in re.finditer(r'"metadata": ?(?=\{)', text):
            metadata, end = json.JSONDecoder().raw_decode(text, found.end())
            if "resourceVersion" in metadata and "name" not in metadata:
                of_server.append(range(found.end(), end))
        versions = {found.start(): int(found[2]) for found in VERSION.finditer(text)}
        servers = {start: version for start, version in versions.items() if any(start in span for span in of_server)}
        self.seen |= {version for start, version in versions.items() if start not in servers}
        assert all(version >= max(self.seen, default=0) for version in servers.values()), (
            f"older than an object: {text}"
        )
        ranks = {version: f"#{rank}" for rank, version in enumerate(sorted(self.seen))}
        return VERSION.sub(
            lambda found: f'{found[1]}"{"now" if found.start() in servers else ranks[int(found[2])]}"', text
        )


def same(text: str) -> str:
    """The text without uids, times and tokens, which differ from server to server."""
    return TOKEN.sub('"continue":"…"', TIME.sub(r'\1":"…"', UID.sub("…", sort_managers(text))))


@frozen
class Side:
    """One of the two servers."""

    client: ApiClient
    resource: Resource
    namespace: str
    versions: Versions = Factory(Versions)

    async def ask(self, ask: Ask) -> Answer:
        path = self.resource.path(self.namespace, ask.name or None)
        path += f"/{ask.subresource}" if ask.subresource else ""
        body = ask.body
        if isinstance(body, dict):
            body = json.loads(json.dumps(body).replace('"here"', json.dumps(self.namespace)))
            if body.get("metadata", {}).get("resourceVersion") == "now":
                found = json.loads((await self.send("GET", path, None, "")).body)
                body["metadata"]["resourceVersion"] = found["metadata"].get("resourceVersion", "1")
        query = ask.query
        if self.resource == CONFIG_MAPS and (ask.method, ask.name) == ("GET", "") and "fieldSelector" not in query:
            # A controller puts this one into every namespace. It would also make a page look as if another followed.
            query = f"?fieldSelector=metadata.name!%3Dkube-root-ca.crt&{query[1:].replace('limit=1', '')}"
        answer = await self.send(ask.method, path + query, body, ask.content_type)
        return evolve(answer, body=same(self.versions.replaced(answer.body)))

    async def version(self, name: str) -> str:
        """The object's version now."""
        answer = await self.send("GET", self.resource.path(self.namespace, name), None, "")
        found: str = json.loads(answer.body)["metadata"]["resourceVersion"]
        return found

    async def cached(self, name: str) -> None:
        """Wait until the watch cache, with which a WATCH begins, has this object alone, and as it is now."""
        version = await self.version(name)
        async with asyncio.timeout(60):
            while True:
                answer = await self.send("GET", self.resource.path(self.namespace) + "?resourceVersion=0", None, "")
                if [one["metadata"]["resourceVersion"] for one in json.loads(answer.body)["items"]] == [version]:
                    return
                await asyncio.sleep(0.05)

    async def send(self, method: str, path: str, body: Any, content_type: str) -> Answer:
        answer = await self._begin(method, path, body, content_type)
        return Answer(answer.status, _compared(answer.headers), (await answer.read()).decode())

    async def _begin(self, method: str, path: str, body: Any = None, content_type: str = "") -> Any:
        headers = {"Accept": "application/json"} | ({"Content-Type": content_type} if body is not None else {})
        return await self.client.call_api(
            path, method, header_params=headers, body=body, auth_settings=["BearerToken"], _preload_content=False
        )

    async def watch(self, query: str, lines: int) -> tuple[Answer, Any]:
        """The answer to a WATCH up to so many lines, and the rest of it."""
        answer = await self._begin("GET", self.resource.path(self.namespace) + query)
        begun = "".join([await next_line(answer) for _ in range(lines)])
        return Answer(answer.status, _compared(answer.headers), same(self.versions.replaced(begun))), answer


def _compared(headers: Mapping[str, str]) -> Mapping[str, str]:
    found = {name: value for name, value in headers.items() if name not in NOT_COMPARED}
    return found | {name: "…" for name in ("Date", "Content-Length") if name in found}


async def next_line(answer: Any) -> str:
    """The next line of a WATCH, without the bookmarks that a server may send at any time; empty at the end."""
    async with asyncio.timeout(60):
        while True:
            line: str = (await answer.content.readline()).decode()
            if '"type":"BOOKMARK"' not in line or "initial-events-end" in line:
                return line


def without_length(answer: Answer) -> Answer:
    """Versions of more digits may make the one body just too long for a Content-Length."""
    headers = {
        name: value for name, value in answer.headers.items() if name not in {"Content-Length", "Transfer-Encoding"}
    }
    return evolve(answer, headers=headers)


async def compare(real: Side, fake: Side, asked: Sequence[Ask]) -> None:
    """Ask both servers, and clear both afterwards."""
    real, fake = evolve(real, versions=Versions()), evolve(fake, versions=Versions())
    try:
        for ask in asked:
            versions = len(fake.versions.seen)
            found = await fake.ask(ask)
            # An apply that changes nothing may still renew its manager's time. The real server then writes a version if that
            # changes the order of several managers, which depends on when a second begins.
            idle = ask.content_type == APPLY and len(fake.versions.seen) == versions
            dry = "&dryRun=All" if idle and found.body.count('"operation":"Apply"') > 1 else ""
            expected = await real.ask(evolve(ask, query=ask.query + dry))
            assert without_length(found) == without_length(expected), ask
    finally:
        for server in (real, fake):
            for name in ("a", "b"):  # each by itself: a collection is deleted as the watch cache has it
                await server.ask(Ask("PATCH", name, {"metadata": {"finalizers": None}}, MERGE))
                await server.ask(Ask("DELETE", name))


@asynccontextmanager
async def both(kubeconfig: Path, resource: Resource | None) -> AsyncIterator[tuple[Side, Side]]:
    """The real server and the fake one, for this resource or a new custom one."""
    async with cluster_of(kubeconfig, core=resource is not None, package="kubernetes_asyncio") as cluster:
        resource = resource or await cluster.widgets()
        namespace = await cluster.namespace()
        async with FakeApiServer([resource]) as server, server.api_client() as client:
            yield Side(cluster._admin, resource, namespace), Side(client, resource, namespace)


names = st.sampled_from(["a", "b"])
labels = st.dictionaries(st.sampled_from(["z", "app", "m"]), st.sampled_from(["1", "x"]), max_size=3)
texts = st.text(st.characters(codec="utf-8", exclude_characters="\b\f"), max_size=8) | st.sampled_from(
    ["a", "é", "x y"]
)
"""Without two characters that Go has written in another way since 1.22."""
values = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**53), 2**53) | st.sampled_from([1.0, 0.5, 1e3, 1e20]) | texts,
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["d", "B", "a1", "é"]), inner, max_size=3)
    ),
    max_leaves=6,
)
queries = st.sampled_from(
    [
        "",
        "?limit=1",
        "?labelSelector=app%3D1",
        "?fieldSelector=metadata.name%3Da",
        "?resourceVersionMatch=Exact",
    ]
)


def bodies(resource: Resource, content: st.SearchStrategy[dict[str, Any]]) -> st.SearchStrategy[dict[str, Any]]:
    meta = st.fixed_dictionaries(
        {"name": names}, optional={"labels": labels, "resourceVersion": st.sampled_from(["now", "now", "1"])}
    )
    return st.builds(
        lambda metadata, rest: {
            "apiVersion": resource.api_version,
            "kind": resource.kind,
            "metadata": metadata,
            **rest,
        },
        meta,
        content,
    )


def asks(
    whole: st.SearchStrategy[dict[str, Any]], part: st.SearchStrategy[dict[str, Any]], *, status: bool
) -> st.SearchStrategy[list[Ask]]:
    """Scripts of requests for two objects."""

    def without_version(body: dict[str, Any]) -> dict[str, Any]:
        return {**body, "metadata": {k: v for k, v in body["metadata"].items() if k != "resourceVersion"}}

    def named(body: dict[str, Any], name: str) -> dict[str, Any]:
        # Explicit nulls are left out: 1.20 finds conflicts between two of them.
        content = {
            key: {k: v for k, v in part.items() if v is not None}
            for key, part in body.items()
            if key in {"spec", "data"}
        }
        return {**body, **content, "metadata": {**without_version(body)["metadata"], "name": name}}

    one = st.one_of(
        st.builds(lambda body: Ask("POST", body=without_version(body)), whole),
        st.builds(lambda name, body: Ask("PUT", name, body), names, whole),
        st.builds(lambda name, body: Ask("PATCH", name, body, MERGE), names, part),
        st.builds(
            lambda name, body, manager, force: Ask(
                "PATCH", name, named(body, name), APPLY, f"?fieldManager={manager}{force}"
            ),
            names,
            whole,
            st.sampled_from(["m1", "m2"]),
            st.sampled_from(["", "&force=true"]),
        ),
        st.builds(lambda name: Ask("GET", name), names),
        st.builds(lambda name: Ask("DELETE", name), names),
        st.builds(
            # Dry, or the real garbage collector would take part.
            lambda name, policy: Ask("DELETE", name, query=f"?dryRun=All&propagationPolicy={policy}"),
            names,
            st.sampled_from(["Orphan", "Foreground", "Background", "Other"]),
        ),
        st.builds(lambda query: Ask("GET", query=query), queries),
    )
    if status:
        one |= st.builds(
            lambda name, body, kind: Ask(
                "PATCH", name, named(body, name) if kind == APPLY else body, kind, "?fieldManager=s", "status"
            ),
            names,
            whole,
            st.sampled_from([MERGE, APPLY]),
        )
        one |= st.builds(lambda name, body: Ask("PUT", name, body, subresource="status"), names, whole)
        one |= st.builds(
            lambda name, finalizers: Ask("PATCH", name, {"metadata": {"finalizers": finalizers}}, MERGE),
            names,
            st.lists(st.sampled_from(["x/y", "x/z"]), max_size=2, unique=True),
        )
    return st.lists(one, min_size=1, max_size=12)


PHASES = (hypothesis.Phase.generate, hypothesis.Phase.shrink)


def check(
    kubeconfig: Path, resource: Resource | None, content: st.SearchStrategy[dict[str, Any]], *, count: int = 60
) -> None:
    """Compare so many scripts; hypothesis makes a difference as small as it can. No resource: a new custom one."""
    with asyncio.Runner() as runner:
        servers = both(kubeconfig, resource)
        real, fake = runner.run(servers.__aenter__())
        try:

            @hypothesis.settings(max_examples=count, database=None, phases=PHASES)
            @hypothesis.given(script=asks(bodies(real.resource, content), content, status=resource is None))
            def same_answers(script: list[Ask]) -> None:
                runner.run(compare(real, fake, script))

            same_answers()
        finally:
            runner.run(servers.__aexit__(None, None, None))


specs = st.dictionaries(st.sampled_from(["n", "a"]), values, max_size=2)
custom = st.fixed_dictionaries({}, optional={"spec": specs, "status": specs})


def test_custom_resource_responses_match_the_real_server(crd_kubeconfig: Path) -> None:
    """When the fake and the real API server get the same requests for custom resources, they should return identical
    responses.
    """
    check(crd_kubeconfig, None, custom)


def test_config_map_responses_match_the_real_server(core_kubeconfig: Path) -> None:
    """When the fake and the real API server get the same requests for ConfigMaps, they should return identical
    responses.
    """
    data = st.fixed_dictionaries(
        {}, optional={"data": st.dictionaries(st.sampled_from(["z", "a", "m.x"]), texts, max_size=3)}
    )
    check(core_kubeconfig, CONFIG_MAPS, data)


async def test_ownership_of_empty_maps_matches_the_real_server(core_kubeconfig: Path) -> None:
    """When two field managers both server-side apply a ConfigMap with `data: {}`, the fake API server should return the
    same responses as a real one, including managedFields and any conflict errors.
    """
    empty = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "labels": {}}, "data": {}}
    managers = ("m1", "m1", "m2", "m2&force=true")
    async with both(core_kubeconfig, CONFIG_MAPS) as (real, fake):
        await compare(real, fake, [Ask("PATCH", "a", empty, APPLY, f"?fieldManager={name}") for name in managers])


def test_secret_responses_match_the_real_server(core_kubeconfig: Path) -> None:
    """When Secrets are written with `data` and `stringData`, the fake and the real API server should store the same
    data and field ownership.
    """
    members = st.dictionaries(st.sampled_from(["z", "a"]), st.sampled_from(["YQ==", "Yg=="]), max_size=2)
    check(
        core_kubeconfig, SECRETS, st.fixed_dictionaries({}, optional={"data": members, "stringData": members}), count=30
    )


def test_lease_responses_match_the_real_server(core_kubeconfig: Path) -> None:
    """When the fake and the real API server get the same requests for Leases, they should return identical responses."""
    times = st.sampled_from(["2026-01-01T00:00:00.000000Z", "2026-01-01T02:00:00.000001+02:00", None])
    spec = st.fixed_dictionaries(
        {},
        optional={
            "renewTime": times,
            "holderIdentity": texts,
            "leaseTransitions": st.integers(-1, 3),
            "leaseDurationSeconds": st.integers(0, 20),
            "acquireTime": times,
        },
    )
    check(core_kubeconfig, LEASES, st.fixed_dictionaries({"spec": spec}))


def test_event_responses_match_the_real_server(core_kubeconfig: Path) -> None:
    """When the fake and the real API server get the same requests for Events, they should return identical responses."""
    about = st.fixed_dictionaries(
        {}, optional={"name": names, "kind": names, "namespace": st.sampled_from(["here", "other"])}
    )
    content = st.fixed_dictionaries(
        {"involvedObject": about},
        optional={
            "count": st.integers(1, 3),
            "message": texts,
            "reason": names,
            "type": st.sampled_from(["Normal", "Warning"]),
            "lastTimestamp": st.sampled_from(["2026-01-01T00:00:00Z", None]),
            "source": st.fixed_dictionaries({"component": names}),
        },
    )
    check(core_kubeconfig, EVENTS, content)


@pytest.mark.parametrize("size", [10, 5_000, 200_000])
async def test_chunking_and_compression_match_the_real_server(crd_kubeconfig: Path, size: int) -> None:
    """When a response carries an object with 10 bytes, 5 kB or 200 kB of data, the fake API server should use chunked
    encoding and compression exactly where the real server does.
    """
    async with both(crd_kubeconfig, None) as (real, fake):
        body = {
            "apiVersion": f"{real.resource.group}/v1",
            "kind": "Widget",
            "metadata": {"name": "a"},
            "spec": {"text": "x" * size},
        }
        for ask in (Ask("POST", body=body), Ask("GET", "a"), Ask("GET"), Ask("GET", query="?pretty=1")):
            assert await fake.ask(ask) == await real.ask(ask)


async def test_watch_events_match_the_real_server(crd_kubeconfig: Path) -> None:
    """When the same changes are watched on the fake and the real API server, both should send the same initial and
    subsequent events.
    """
    async with both(crd_kubeconfig, None) as (real, fake):
        starts = []
        for side in (real, fake):
            kind = {"apiVersion": f"{side.resource.group}/v1", "kind": "Widget"}
            made = [await side.ask(Ask("POST", body={**kind, "metadata": {"name": name}})) for name in ("a", "b")]
            assert [answer.status for answer in made] == [201, 201]
            starts.append(await side.version("a"))
            await side.ask(Ask("PATCH", "a", {"spec": {"n": 1}}, MERGE))
            await side.ask(Ask("DELETE", "b"))
            await side.cached("a")
        watches = []
        for query in (
            "",
            "&allowWatchBookmarks=1",
            "&allowWatchBookmarks=1&sendInitialEvents=1&resourceVersionMatch=NotOlderThan",
            "&sendInitialEvents=1&resourceVersionMatch=NotOlderThan",
            "&resourceVersion={start}",
            "&resourceVersion=x",
            "&resourceVersionMatch=Exact",
        ):
            asked = [f"?watch=1{query.format(start=start)}" for start in starts]
            expected = await fake.ask(Ask("GET", query=asked[1] + "&timeoutSeconds=1"))
            found, rest = await real.watch(asked[0], len(expected.body.splitlines()))
            assert expected == found, query
            watches.append((query, rest))
        # That the real server has nothing more to say shows in what comes next.
        await real.ask(Ask("POST", body={**kind, "metadata": {"name": "last"}}))
        for query, rest in watches:
            assert rest.status != 200 or '"name":"last"' in await next_line(rest), query
            rest.close()


@pytest.mark.one_client
@pytest.mark.parametrize(
    ("kind", "spec"),
    [("Pod", {"spec": {"containers": [{"name": "c", "image": "example.test/none"}]}}), ("ServiceAccount", {})],
    ids=["pod", "service account"],
)
async def test_resource_version_of_a_deletion_matches_the_real_server(
    core_kubeconfig: Path, kind: str, spec: dict[str, Any]
) -> None:
    """When a DELETE removes an object, the response and the DELETED watch event should have the same resourceVersion,
    on both the fake and the real API server. If a patch completes the deletion by removing the last finalizer, the two
    versions should differ.
    """
    async with both(core_kubeconfig, Resource("", "v1", f"{kind.lower()}s", kind=kind)) as sides:
        accounts = Resource("", "v1", "serviceaccounts").path(sides[0].namespace)
        await sides[0].send("POST", accounts, {"metadata": {"name": "default"}}, "application/json")  # a pod needs it
        held = {"schedulerName": "none"}
        for side, finalizers in itertools.product(sides, ([], ["example.test/hold"])):
            name = f"a{len(finalizers)}"
            body = {"metadata": {"name": name, "finalizers": finalizers}} | {key: spec[key] | held for key in spec}
            await side.ask(Ask("POST", body=body))
            query = f"?watch=1&fieldSelector=metadata.name%3D{name}&resourceVersion={await side.version(name)}"
            _, watch = await side.watch(query, 0)
            path = side.resource.path(side.namespace, name)
            answer = await side.send("DELETE", path, None, "")
            if finalizers:
                answer = await side.send("PATCH", path, {"metadata": {"finalizers": None}}, MERGE)
            while (event := json.loads(await next_line(watch)))["type"] != "DELETED":
                pass
            watch.close()
            versions = {one["metadata"]["resourceVersion"] for one in (json.loads(answer.body), event["object"])}
            assert len(versions) == 1 + len(finalizers), side
