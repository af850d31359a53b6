"""Fills a real cluster and updates its objects on demand: `python -m tests.bench.real OBJECTS KUBECONFIG ETCD`.

Only for a cluster that is thrown away afterwards, without controllers or pods of its own. An update writes an object's value to
etcd once more, at the URL `ETCD`. The API server sends that on like any change, and is spared the milliseconds that a write costs it.
The port that is printed answers `/go` and `/written` as that of `server.py` does. `/server-cpu` returns the CPU seconds that
the API server has used since the latest `/go`, or null unless `tests.controlplane` has started that server.
"""

import asyncio
import base64
import json
import socket
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import aiohttp
from aiohttp import web

from informer import connect
from tests.bench.objects import PODS, WORKLOADS, namespace
from tests.bench.process import cpu_of
from tests.sending import send

_WRITERS = 16
_PREFIXES = {"pods": b"/registry/pods", "workloads": b"/registry/bench.example.com/workloads"}
_SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
_CRD = {
    "metadata": {"name": "workloads.bench.example.com"},
    "spec": {
        "group": "bench.example.com",
        "scope": "Namespaced",
        "names": {"plural": "workloads", "kind": "Workload"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": _SCHEMA}],
    },
}


async def _fill(api: Any, objects: int) -> None:
    async def write(method: str, path: str, body: Any) -> None:
        headers = {"Content-Type": "application/json"}
        async with await send(api, method, path, query={}, headers=headers, timeout=60, body=body) as response:
            answer = await response.text()
            assert response.ok or response.status == 409, answer

    async def create(numbers: Iterable[int]) -> None:
        for number in numbers:
            pod, workload = (json.loads(form.item.fill(number, 0)) for form in (PODS, WORKLOADS))
            for obj in (pod, workload):
                del obj["metadata"]["uid"], obj["metadata"]["resourceVersion"]
            where = f"namespaces/{namespace(number)}"
            await write("POST", f"/api/v1/{where}/pods", pod)
            await write("PUT", f"/api/v1/{where}/pods/{pod['metadata']['name']}/status", pod)
            await write("POST", f"/apis/bench.example.com/v1/{where}/workloads", workload)

    await write("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", _CRD)
    for name in {namespace(number) for number in range(objects)}:
        await write("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        await write("POST", f"/api/v1/namespaces/{name}/serviceaccounts", {"metadata": {"name": "checkout"}})
    await asyncio.sleep(2)  # until the CRD is served
    await asyncio.gather(*(create(range(first, objects, 4)) for first in range(4)))


async def _stored(etcd: aiohttp.ClientSession, prefix: bytes) -> list[bytes]:
    """For each object the request that writes it again."""
    first, end = (base64.b64encode(prefix + last).decode() for last in (b"/", b"0"))
    async with etcd.post("/v3/kv/range", json={"key": first, "range_end": end, "keys_only": True}) as response:
        found = (await response.json()).get("kvs", [])
    return [json.dumps({"key": entry["key"], "ignore_value": True}).encode() for entry in found]


async def main(objects: int, kubeconfig: str, url: str) -> None:
    """Serve on a free port of the loopback until killed."""
    written: dict[str, float] = {}
    writers: list[asyncio.Task[None]] = []
    pid_file = Path(kubeconfig).with_name("apiserver.pid")
    server_pid = int(pid_file.read_text()) if pid_file.exists() else None
    cpu_at_go = 0.0

    async def write(schedule: Iterator[tuple[float, bytes]]) -> None:
        for due, request in schedule:
            await asyncio.sleep(due - time.time())
            sent = time.time()
            async with etcd.post("/v3/kv/put", data=request) as response:
                written[json.loads(await response.read())["header"]["revision"]] = sent

    async def go(request: web.Request) -> web.Response:
        nonlocal cpu_at_go
        if server_pid:
            cpu_at_go = cpu_of(server_pid)
        puts, began = stored[request.match_info["resource"]], time.time()
        rate, count = int(request.query["rate"]), int(request.query["count"])
        schedule = ((began + number / rate, puts[number % objects]) for number in range(count))
        writers[:] = [tasks.create_task(write(schedule)) for _ in range(_WRITERS)]
        return web.Response()

    async def times(_: web.Request) -> web.Response:
        await asyncio.gather(*writers)
        answer = web.json_response(written)
        written.clear()
        return answer

    async def server_cpu(_: web.Request) -> web.Response:
        return web.json_response(cpu_of(server_pid) - cpu_at_go if server_pid else None)

    async with aiohttp.ClientSession(url, raise_for_status=True) as etcd, asyncio.TaskGroup() as tasks:
        if not await _stored(etcd, _PREFIXES["pods"]):
            async with connect(kubeconfig) as api:
                await _fill(api, objects)
        stored = {resource: await _stored(etcd, prefix) for resource, prefix in _PREFIXES.items()}
        if any(len(puts) != objects for puts in stored.values()):
            raise RuntimeError(f"the cluster has other objects than the benchmark's {objects}; start an empty one")
        app = web.Application()
        app.add_routes([web.get("/{resource}/go", go), web.get("/written", times), web.get("/server-cpu", server_cpu)])
        await (runner := web.AppRunner(app)).setup()
        await web.SockSite(runner, listener := socket.create_server(("127.0.0.1", 0))).start()
        print(listener.getsockname()[1], flush=True)
        await asyncio.Future()


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), *sys.argv[2:]))
