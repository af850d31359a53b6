"""An operator as one writes it with kopf: a Deployment and a Service for each Widget of the API group WIDGETS_GROUP."""

import os
from typing import Any

import kopf
from kubernetes_asyncio import client, config

from tests.real.shop import deployment, service

WIDGETS = (os.environ["WIDGETS_GROUP"], "v1", "widgets")


@kopf.on.startup()
async def connect(memo: Any, **_: Any) -> None:
    memo.api = await config.new_client_from_config(os.environ["KUBECONFIG"])


@kopf.on.cleanup()
async def disconnect(memo: Any, **_: Any) -> None:
    await memo.api.close()


@kopf.on.create(*WIDGETS)
async def create(body: Any, namespace: str, memo: Any, **_: Any) -> None:
    children = deployment(body), service(body)
    kopf.adopt(children)
    await client.AppsV1Api(memo.api).create_namespaced_deployment(namespace, children[0])
    await client.CoreV1Api(memo.api).create_namespaced_service(namespace, children[1])


@kopf.on.delete(*WIDGETS)
async def clean_up(**_: Any) -> None:
    """Its presence makes kopf add the finalizer."""
