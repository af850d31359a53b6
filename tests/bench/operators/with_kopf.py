"""As cheap as kopf gets: no Events, no peering, no log, no models, and no watch of the ConfigMaps."""

import json
import os
import sys
from datetime import UTC, datetime

import kopf
from kubernetes_asyncio import config

WEBSITES = ("example.test", "v1", "websites")
handled = set()


@kopf.on.startup()
async def connect(settings, memo, **_):
    settings.posting.enabled = False
    memo.api = await config.new_client_from_config(os.environ["KUBECONFIG"])


@kopf.on.cleanup()
async def disconnect(memo, **_):
    await memo.api.close()


@kopf.on.create(*WEBSITES)
@kopf.on.update(*WEBSITES)
@kopf.on.resume(*WEBSITES)
async def publish(name, spec, status, patch, memo, **_):
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"domain": spec["domain"]}}
    kopf.adopt(body)
    answer = await memo.api.call_api(
        f"/api/v1/namespaces/default/configmaps/{name}",
        "PATCH",
        query_params=[("fieldManager", "websites"), ("force", "true")],
        header_params={"Content-Type": "application/apply-patch+yaml; charset=utf-8"},
        body=json.dumps(body).encode(),
        _preload_content=False,
    )
    await answer.read()
    answer.raise_for_status()
    if status.get("domain") != spec["domain"]:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        ready = {"type": "Ready", "status": "True", "reason": "Published", "lastTransitionTime": now}
        patch.status.update(domain=spec["domain"], conditions=[ready])
    if name not in handled:
        handled.add(name)
        if len(handled) == int(sys.argv[1]):
            print(flush=True)


@kopf.on.delete(*WEBSITES)
async def clean_up(**_):
    pass


kopf.run(standalone=True, namespaces=["default"])
