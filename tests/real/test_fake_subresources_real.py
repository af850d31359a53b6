"""The `scale` and `log` subresources of the fake API server, compared with a real server."""

import json
from pathlib import Path
from typing import Any

import pytest

from informer import Resource
from tests.real.clusters import MERGE
from tests.real.test_fake_server_real import Ask, Side, both, same

pytestmark = [pytest.mark.real, pytest.mark.one_client]

DEPLOYMENTS = Resource("apps", "v1", "deployments", kind="Deployment")
PODS = Resource("", "v1", "pods", kind="Pod")
JSON_PATCH = "application/json-patch+json"
POD = {"containers": [{"name": "a", "image": "x"}, {"name": "b", "image": "x"}], "schedulerName": "none"}


async def seen(side: Side, ask: Ask) -> tuple[int, Any]:
    """The answer without what the cluster's controllers change: the version, and the pods that they have counted."""
    path = f"{side.resource.path(side.namespace, ask.name)}/{ask.subresource}{ask.query}"
    answer = await side.send(ask.method, path, ask.body, ask.content_type)
    body = json.loads(same(answer.body).replace(side.namespace, "here") or "null")
    if answer.status == 200:
        del body["metadata"]["resourceVersion"], body["status"]["replicas"]
    return answer.status, body


async def test_scale_subresource_matches_the_real_server(core_kubeconfig: Path) -> None:
    """When a Deployment gets valid and invalid scale requests, the fake and the real API server should return and store
    the same results.
    """
    terms = [{"key": "a", "operator": "In", "values": ["2", "1"]}, {"key": "z", "operator": "DoesNotExist"}]
    spec = {
        "paused": True,
        "selector": {"matchLabels": {"m": "x"}, "matchExpressions": terms},
        "template": {"metadata": {"labels": {"a": "1", "m": "x"}}, "spec": POD},
    }
    whole = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "d"}, "spec": {"replicas": 3}}
    asked = [
        Ask("GET", "d", subresource="scale"),
        Ask("PUT", "d", whole, subresource="scale"),
        Ask("PATCH", "d", [{"op": "replace", "path": "/spec/replicas", "value": 4}], JSON_PATCH, "", "scale"),
        Ask("PATCH", "d", {"spec": {"replicas": 0}}, MERGE, "?dryRun=All", "scale"),
        *(
            Ask("PATCH", name, patch, MERGE, "?fieldManager=m", "scale")
            for name, patch in [
                ("d", {"spec": {"replicas": 2}, "metadata": {"labels": {"a": "b"}}}),
                ("d", {"spec": {"replicas": -1}}),
                ("d", {"spec": {"replicas": 5}, "metadata": {"uid": "other"}}),
                ("d", {"spec": {"replicas": 5}, "metadata": {"resourceVersion": "1"}}),
                ("gone", {"spec": {"replicas": 5}}),
            ]
        ),
        Ask("DELETE", "d", subresource="scale"),
    ]
    async with both(core_kubeconfig, DEPLOYMENTS) as (real, fake):
        for side in (real, fake):
            await side.ask(Ask("POST", body={"metadata": {"name": "d"}, "spec": spec}))
            await side.ask(Ask("PATCH", "d", {"metadata": {"annotations": {"a": "b"}}}, MERGE))
        for ask in asked:
            assert await seen(fake, ask) == await seen(real, ask), ask
        for side in (real, fake):
            stored = json.loads((await side.ask(Ask("GET", "d"))).body)
            (entry,) = [one for one in stored["metadata"]["managedFields"] if one["manager"] == "m"]
            assert (stored["spec"]["replicas"], stored["metadata"].get("labels")) == (2, None)
            assert (entry["subresource"], entry["fieldsV1"]) == ("scale", {"f:spec": {"f:replicas": {}}})


async def test_log_subresource_matches_the_real_server(core_kubeconfig: Path) -> None:
    """When the log of an unscheduled pod is requested, the fake and the real API server should return the same
    response.
    """
    async with both(core_kubeconfig, PODS) as (real, fake):
        account = Resource("", "v1", "serviceaccounts").path(real.namespace)
        await real.send("POST", account, {"metadata": {"name": "default"}}, "application/json")
        for side in (real, fake):
            await side.ask(Ask("POST", body={"metadata": {"name": "p"}, "spec": POD}))
        for name, query in [("p", "?container=a"), ("p", ""), ("p", "?container=z"), ("gone", "")]:
            ask = Ask("GET", name, query=query, subresource="log")
            assert await seen(fake, ask) == await seen(real, ask), ask
