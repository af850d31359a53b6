"""`python -m tests.bench.models [--out DIRECTORY]`: what a model costs, beside its own library's way to read the same bytes."""

from __future__ import annotations

import argparse
import gc
import json
import os
import platform
import time
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import suppress
from importlib.metadata import version
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import patch

import kubernetes_asyncio.client

from informer import KubeObject, Resource
from informer.models.reader import Reader
from tests.bench import in_memory
from tests.bench.objects import FIRST_VERSION, PODS
from tests.bench.reads import per_call
from tests.bench.report import put_into
from tests.models.reading import REQUIRED, make


class Pair(NamedTuple):
    name: str
    model: type
    fill: Callable[[int, int], bytes]
    peer: str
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
    yield Pair("`V1Pod` of kubernetes-asyncio", kubernetes_asyncio.client.V1Pod, pod, "the client", by_client)
    with suppress(ImportError):  # the official client brings pydantic
        from kubernetes.aio.client import V1Pod

        by_pydantic = ten_fields("pydantic").model_validate_json
        yield Pair("`V1Pod` of the official client", V1Pod, pod, "the client", V1Pod.from_json)
        yield Pair("attrs, ten fields", ten_fields("attrs"), pod, "pydantic", by_pydantic)
        size = len(small_pod(0, FIRST_VERSION))
        yield Pair(f"the same, of {size} bytes", ten_fields("attrs"), small_pod, "pydantic", by_pydantic)
        yield Pair("pydantic, ten fields", ten_fields("pydantic"), pod, "pydantic", by_pydantic)
        yield Pair(f"the same, of {size} bytes", ten_fields("pydantic"), small_pod, "pydantic", by_pydantic)


def row(pair: Pair, objects: int) -> list[str]:
    reader, obj = Reader(pair.model, Resource.parse("pods.v1")), KubeObject.parse(pair.fill(0, FIRST_VERSION))
    calls = (lambda: reader(obj), lambda: pair.read(obj.raw))
    ours, theirs = map(min, zip(*[[per_call(call) for call in calls] for _ in range(5)], strict=True))  # in turns
    tracemalloc.start()
    kept = [pair.read(pair.fill(number, FIRST_VERSION)) for number in range(objects)]
    gc.collect()
    theirs_kept = tracemalloc.get_traced_memory()[0] / len(kept)
    tracemalloc.stop()
    ours_kept = in_memory.bytes_kept(pair.fill, objects, model=pair.model)
    times = [f"{ours:,.1f} ({ours / theirs:.2f} ×)", f"{theirs:,.1f} by {pair.peer}"]
    return [pair.name, *times, f"{ours_kept:,.0f}", f"{theirs_kept:,.0f}"]


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.models", description=__doc__)
    parser.add_argument("--objects", type=int, default=100, help="of which the memory is traced; default: 100")
    parser.add_argument("--out", type=Path, help="docs for the page")
    options = parser.parse_args()
    load = os.getloadavg()[0]
    rows = [["a pod of 5 kB as", "`model=`, µs", "beside, µs", "bytes kept", "beside"], ["---", *["--:"] * 4]]
    rows += [row(pair, options.objects) for pair in pairs()]
    table = "\n".join(f"| {' | '.join(cells)} |" for cells in rows)
    text = (
        f"{table}\n\n{os.cpu_count()} cores, load average {load:.1f};"
        f" Python {platform.python_version()}, msgspec {version('msgspec')}; {time.strftime('%Y-%m-%d')}."
    )
    print(text)
    if options.out and (page := options.out / "performance.md").exists():
        page.write_text(put_into(page.read_text(), text, "models"))


if __name__ == "__main__":
    main()
