"""The fake API server rejects what a real server rejects, with the same code, reason and fields in the causes."""

import json
import random
import re
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from attrs import evolve, frozen

from informer import Resource
from informer._core.resource import built_in_kind
from informer.testing import FakeApiServer
from tests.real.clusters import MERGE, Cluster
from tests.real.test_fake_server_real import APPLY, Side

pytestmark = [pytest.mark.real, pytest.mark.one_client]

JSON = "application/json"
DRY = "?dryRun=All&fieldManager=test"
POD = {"containers": [{"name": "c", "image": "none"}], "schedulerName": "none"}
TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": POD}
CONTENT: dict[str, dict[str, Any]] = {
    "custom": {},
    "configmaps.v1": {},
    "services.v1": {"spec": {"type": "ExternalName", "externalName": "example.test"}},
    "pods.v1": {"spec": POD},
    "deployments.v1.apps": {"spec": {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE}},
    "leases.v1.coordination.k8s.io": {},
    "roles.v1.rbac.authorization.k8s.io": {},
}


@frozen
class Servers:
    real: Side
    fake: Side
    content: dict[str, Any]

    def path(self, name: str | None = None) -> str:
        return self.real.resource.path(self.real.namespace, name)

    def body(self, **meta: Any) -> dict[str, Any]:
        resource = self.real.resource
        return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": meta, **self.content}

    async def agree(self, method: str, path: str, body: Any = None, content_type: str = JSON) -> int:
        """Return the status that both give."""
        real, fake = [await side.send(method, path, body, content_type) for side in (self.real, self.fake)]
        asked = f"{method} {content_type} {path} {body!s:.500}: {real.body:.900}"
        assert fake.status == real.status, asked
        if real.status != 404:  # for a path that it does not know, a server may answer in plain text
            assert gist(fake.body) == gist(real.body), asked
        return real.status


def gist(text: str) -> tuple[Any, ...]:
    answer = json.loads(text)
    if answer["kind"] != "Status":
        return answer["kind"], answer["metadata"].get("labels"), answer["metadata"].get("finalizers")
    causes = answer.get("details", {}).get("causes", ())
    return answer.get("reason"), {(re.sub(r"\[\d+\]", "", cause["field"]), cause["reason"]) for cause in causes}


@asynccontextmanager
async def servers(core: Cluster, name: str) -> AsyncIterator[Servers]:
    """Both servers, with an object `old` in each."""
    served = await core.widgets() if name == "custom" else Resource.parse(name)
    resource, namespace = evolve(served, kind=served.kind or built_in_kind(served)), await core.namespace()
    async with FakeApiServer([served]) as server, server.api_client() as client:
        both = Servers(Side(core.client, resource, namespace), Side(client, resource, namespace), CONTENT[name])
        assert await both.agree("POST", both.path(), both.body(name="old")) == 201
        yield both


def generated(chance: random.Random) -> dict[str, Any]:
    """Metadata with one member, on either side of its limits."""

    def word() -> str:
        pieces = [*"aaa11Z-_./: é\n", "", "x" * 62, "x" * 63, "x" * 252, *["example.test/a"] * 4]
        return "".join(chance.choices(pieces, k=chance.randint(1, 3)))

    def owner(uid: str) -> dict[str, Any]:
        flaws = [{"uid": ""}, {"name": ""}, {"kind": ""}, {"kind": "Event"}, {"apiVersion": "a/b/c"}, *[{}] * 9]
        whole = {"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": uid, "controller": chance.random() < 0.6}
        return whole | chance.choice(flaws)

    members: list[dict[str, Any]] = [
        {"name": word()},
        {"name": "", "generateName": word()},
        {"labels": {word(): "a"}},
        {"labels": {"a": word()}},
        {"labels": {"a": chance.choice([1, True, None, "https://example.test"])}},
        {"annotations": {word(): word()}},
        {"finalizers": [word()]},
        {"finalizers": chance.sample(["orphan", "foregroundDeletion", "kubernetes", "cleanup"], 2)},
        {"ownerReferences": [owner(uid) for uid in chance.choice(["1", "12"])]},
    ]
    return chance.choice(members)


@pytest.mark.parametrize("name", CONTENT)
async def test_metadata_validation_matches_the_real_server(core: Cluster, name: str) -> None:
    """When random metadata is created, patched and applied, the fake and the real API server should accept and reject
    the same requests.
    """
    chance, seen = random.Random(name), Counter[int]()
    async with servers(core, name) as both:
        for _ in range(60):
            meta = generated(chance)
            seen[await both.agree("POST", both.path() + DRY, both.body(**{"name": "new", **meta}))] += 1
            if "name" not in meta:
                await both.agree("PATCH", both.path("old") + DRY, {"metadata": meta}, MERGE)
                await both.agree("PATCH", both.path("new") + DRY, both.body(name="new", **meta), APPLY)
        assert await both.agree("DELETE", both.path("old")) == 200
    assert min(seen[201], seen[422]) >= 5


@pytest.mark.parametrize(("name", "status_with_uid"), [("custom", 200), ("deployments.v1.apps", 422)])
async def test_failed_preconditions_match_the_real_server(core: Cluster, name: str, status_with_uid: int) -> None:
    """When a write has a wrong UID or a stale resourceVersion, the fake and the real API server should return the same
    status.
    """
    uid, version = {"uid": "other"}, {"resourceVersion": "1"}
    async with servers(core, name) as both:
        for content_type, below, meta, expected in [
            (APPLY, "", version, [201, 409]),
            (APPLY, "", uid, [409, 422]),
            (MERGE, "", uid, [404, 422]),
            (MERGE, "/status", uid, [404, status_with_uid]),
            (MERGE, "", uid | version, [404, 409]),
            (MERGE, "/status", version, [404, 409]),
            (MERGE, "", {}, [404, 200]),
        ]:
            assert [
                await both.agree("PATCH", both.path(one) + below + DRY, both.body(name=one, **meta), content_type)
                for one in ("new", "old")
            ] == expected


@pytest.mark.parametrize("name", ["custom", "configmaps.v1"])
async def test_request_validation_matches_the_real_server(core: Cluster, name: str) -> None:
    """When a request has the wrong kind, path or options, the fake and the real API server should reject it in the same
    way.
    """
    async with servers(core, name) as both:
        new = both.body(name="new")
        for body in (
            new | {"kind": "Secret"},
            new | {"apiVersion": "apps/v1"},
            both.body(),
            both.body(name="new", namespace="other"),
            both.body(name="new", namespace=""),
            both.body(name="new", owner_references=[]),
            both.body(name="new", finalizers=["a/b", "a/b"]),
            both.body(name="new", ownerReferences=[{"name": "a"}]),
            *(both.body(name="new", annotations={key: "x" * (256 * 1024 - 1)}) for key in ("a", "ab")),
        ):
            await both.agree("POST", both.path() + DRY, body)
            await both.agree("PATCH", both.path("new") + DRY, body, APPLY)
        await both.agree("POST", both.path(), both.body(name="new", resourceVersion="1"))
        for meta in (None, {"deletionTimestamp": "2026-01-01T00:00:00Z"}):
            await both.agree("PATCH", both.path("old"), {"metadata": meta}, MERGE)
        for query in ("?fieldManager=" + "m" * 129, "?fieldManager=a%0Ab", "?dryRun=true"):
            assert await both.agree("PATCH", both.path("old") + query, {}, MERGE) == 422
        everywhere = both.real.resource.path()
        await both.agree("POST", everywhere + DRY, new)
        assert await both.agree("PATCH", f"{everywhere}/new{DRY}", new, APPLY) == 404


async def test_hard_coded_resource_table_matches_discovery(cluster: Cluster) -> None:
    """When a real API server's discovery lists a built-in resource, this library's hard-coded table of resources should
    agree on its kind and on whether it is namespaced.
    """
    paths = ["/apis/apiextensions.k8s.io/v1"]
    if cluster.serves_core:
        groups = (await cluster.request("GET", "/apis"))["groups"]
        own = [group for group in groups if "." not in group["name"] or group["name"].endswith(".k8s.io")]
        paths = ["/api/v1", *(f"/apis/{version['groupVersion']}" for group in own for version in group["versions"])]
    for path in paths:
        listed = await cluster.request("GET", path)
        group, _, version = listed["groupVersion"].rpartition("/")
        for one in listed["resources"]:
            if "/" not in one["name"]:
                resource = Resource.parse(f"{one['name']}.{version}.{group}")
                assert (built_in_kind(resource), resource.namespaced) == (one["kind"], one["namespaced"])
