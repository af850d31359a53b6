"""As cheap as kopf gets: no Events, no peering, no log, no models, and no watch of the children."""

import json
import os
import sys
from datetime import UTC, datetime

import kopf
from children import SCENES
from kubernetes_asyncio import config

WEBSITES = ("example.test", "v1", "websites")
NAMESPACE = os.environ["WEBSITES_NAMESPACE"]
MILESTONES = {int(count) for count in sys.argv[1].split(",")}
children = SCENES[sys.argv[2]]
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
    for version, kind, plural, child in children(name, spec["domain"]):
        body = {"apiVersion": version, "kind": kind} | child
        kopf.append_owner_reference(body)
        answer = await memo.api.call_api(
            f"/{'apis' if '/' in version else 'api'}/{version}/namespaces/{NAMESPACE}/{plural}/{name}",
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
        if len(handled) in MILESTONES:
            print(flush=True)


@kopf.on.delete(*WEBSITES)
async def clean_up(**_):
    pass


kopf.run(standalone=True, namespaces=[NAMESPACE])
