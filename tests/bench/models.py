"""What a model costs, compared with the way in which its own library reads the same bytes."""

import gc
import json
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import patch

import kubernetes_asyncio.client

from informer import KubeObject, Resource
from informer._models.read.reader import Reader
from tests.bench import in_memory
from tests.bench.objects import FIRST_VERSION, PODS
from tests.bench.reads import per_call
from tests.models.reading import REQUIRED, make


class Pair(NamedTuple):
    name: str
    model: type
    fill: Callable[[int, int], bytes]
    read: Callable[[bytes], object]


def ten_fields(library: str) -> type:
    """Ten values of a pod, in three classes."""

    def part(**hints: Any) -> tuple[type, object]:
        return make(library, **{name: (hint, REQUIRED) for name, hint in hints.items()}), REQUIRED

    return make(
        library,
        metadata=part(name=str, namespace=str, labels=dict[str, str]),
        spec=part(node_name=str, priority=int, restart_policy=str, enable_service_links=bool, service_account=str),
        status=part(phase=str, qos_class=str),
    )


def small_pod(number: int, version: int) -> bytes:
    """A pod with little but those ten values."""
    pod = json.loads(PODS.item.fill(number, version))
    kept = {"name", "namespace", "uid", "resourceVersion", "labels", "nodeName", "priority", "restartPolicy"}
    kept |= {"enableServiceLinks", "serviceAccount", "phase", "qosClass"}
    small = {name: {key: value for key, value in part.items() if key in kept} for name, part in pod.items()}
    return json.dumps(small, separators=(",", ":")).encode()


def pairs() -> Iterator[Pair]:
    with patch("kubernetes_asyncio.client.rest.RESTClientObject"):  # it only deserializes
        api: Any = kubernetes_asyncio.client.ApiClient()

    def by_client(raw: bytes) -> object:
        return api.deserialize(SimpleNamespace(data=raw), "V1Pod")

    pod = PODS.item.fill
    yield Pair("`V1Pod` of kubernetes-asyncio", kubernetes_asyncio.client.V1Pod, pod, by_client)
    with suppress(ImportError):  # the official client brings pydantic
        from kubernetes.client import V1Pod

        by_pydantic = ten_fields("pydantic").model_validate_json
        yield Pair("`V1Pod` of the official client", V1Pod, pod, V1Pod.from_json)
        yield Pair("attrs, ten fields", ten_fields("attrs"), pod, by_pydantic)
        size = len(small_pod(0, FIRST_VERSION))
        yield Pair(f"… of a pod of {size} bytes", ten_fields("attrs"), small_pod, by_pydantic)
        yield Pair("pydantic, ten fields", ten_fields("pydantic"), pod, by_pydantic)
        yield Pair(f"… of a pod of {size} bytes", ten_fields("pydantic"), small_pod, by_pydantic)


def row(pair: Pair, objects: int) -> dict[str, Any]:
    reader, obj = Reader(pair.model, Resource.parse("pods.v1")), KubeObject.parse(pair.fill(0, FIRST_VERSION))
    calls = (lambda: reader(obj), lambda: pair.read(obj.raw))
    ours, theirs = map(min, zip(*[[per_call(call) for call in calls] for _ in range(5)], strict=True))  # in turns
    tracemalloc.start()
    kept = [pair.read(pair.fill(number, FIRST_VERSION)) for number in range(objects)]
    gc.collect()
    theirs_kept = tracemalloc.get_traced_memory()[0] / len(kept)
    tracemalloc.stop()
    ours_kept = in_memory.bytes_kept(pair.fill, objects, model=pair.model)
    return {
        "row": pair.name,
        "ours": {"cpu_us": ours, "x_peer": ours / theirs, "bytes": ours_kept},
        "peer": {"cpu_us": theirs, "bytes": theirs_kept},
    }


def measure(objects: int) -> dict[str, Any]:
    """Measure each pair, and trace the memory of this many objects."""
    return {"rows": [row(pair, objects) for pair in pairs()]}
