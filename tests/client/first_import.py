"""Programs for `test_generated_package.py`. Each needs a fresh interpreter, so run it as `python first_import.py NAME`."""

import asyncio
import builtins
import copy
import inspect
import json
import pickle
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module, reload
from unittest import mock

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

import informer

OURS = "informer._client.generated_package"
PACKAGES = ["kubernetes_asyncio", *(f"kubernetes_asyncio.client{suffix}" for suffix in ("", ".api", ".models"))]
POD = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "creationTimestamp": "2030-01-31T12:00:00Z"}}


def generated():
    """Return the generated modules that have been loaded."""
    return {name.rpartition(".")[2] for name in sys.modules if name.startswith((f"{PACKAGES[2]}.", f"{PACKAGES[3]}."))}


def connect(url="http://127.0.0.1:1"):
    context = {"name": "a", "context": {"cluster": "a"}}
    cluster = {"name": "a", "cluster": {"server": url}}
    return informer.connect_from_data(json.dumps({"clusters": [cluster], "contexts": [context]}), "a")


async def connection_loads_no_generated_module():
    async with connect() as api:
        from kubernetes_asyncio.client import ApiClient

        assert type(api).__bases__ == (ApiClient,)
        assert ApiClient is sys.modules["kubernetes_asyncio.client.api_client"].ApiClient
    assert generated() == set()
    assert not {"urllib3", "dateutil.parser", "multiprocessing.pool", "pydoc"} & {*sys.modules}


async def configuration_error_loads_no_generated_module():
    with pytest.raises(informer.ConfigError) as caught:
        async with informer.connect_from_data("{}"):
            pass
    assert type(caught.value) is informer.ConfigError
    assert generated() == set()


async def package_that_the_program_has_imported_is_unchanged():
    from kubernetes_asyncio import client

    before = dict(vars(client))
    async with connect():
        assert sys.modules["kubernetes_asyncio.client"] is client
    assert (type(client), vars(client)) == (type(sys), before)


async def _respond(request):
    if request.headers.get("Upgrade"):
        socket = web.WebSocketResponse(protocols=["v4.channel.k8s.io"])
        await socket.prepare(request)
        await socket.send_bytes(b"\x01hello")
        await socket.close()
        return socket
    if request.query.get("watch"):
        return web.Response(text=json.dumps({"type": "ADDED", "object": POD}) + "\n")
    pods = {"name": "pods", "singularName": "pod", "kind": "Pod", "namespaced": True, "verbs": ["get"]}
    discovery = {"/version": {"major": "1"}, "/apis": {"groups": []}, "/api/v1": {"resources": [pods]}}
    return web.json_response({"kind": "Status", **discovery.get(request.path, POD)})


async def late_api_class_watch_and_stream_work():
    async with RawTestServer(_respond) as server, connect(f"http://{server.host}:{server.port}") as api:
        from kubernetes_asyncio import client, stream, watch

        core = client.CoreV1Api(api)
        pod = await core.read_namespaced_pod("a", "default")
        assert (type(pod), pod.metadata.creation_timestamp.year) == (client.V1Pod, 2030)
        assert generated() == {"core_v1_api", "v1_pod", "v1_object_meta"}
        async with watch.Watch() as watcher:
            assert (await anext(watcher.stream(core.list_namespaced_pod, "default")))["object"] == pod
        async with stream.WsApiClient(api.configuration) as sockets:
            output = await client.CoreV1Api(sockets).connect_get_namespaced_pod_exec("a", "default", command="echo")
            assert output == "hello"


async def dynamic_client_works():
    async with RawTestServer(_respond) as server, connect(f"http://{server.host}:{server.port}") as api:
        from kubernetes_asyncio.dynamic import DynamicClient

        dynamic = await DynamicClient(api, cache_file=sys.argv[2])
        pods = await dynamic.resources.get(api_version="v1", kind="Pod")
        assert "name: a" in repr(await dynamic.get(pods, name="a", namespace="default"))


async def print_names():
    """Print what a star import and `dir` find in each package, with or without the library's import before it."""
    if sys.argv[2] == "library first":
        import_module(OURS)
    for package in reversed(PACKAGES):
        names = {}
        exec(f"from {package} import *", names)
        del names["__builtins__"]
        print(sorted((name, value.__module__ if inspect.isclass(value) else "") for name, value in names.items()))
        print([name for name in dir(sys.modules[package]) if not name.startswith("_")])


async def submodules_and_missing_names_behave_as_usual():
    client = import_module(OURS).client
    assert client.models.v1_pod.V1Pod is client.models.V1Pod is client.V1Pod
    assert client.api.core_v1_api.CoreV1Api is client.CoreV1Api
    with pytest.raises(AttributeError, match=r"module 'kubernetes_asyncio\.client' has no attribute 'V9Pod'"):
        client.V9Pod  # noqa: B018
    with pytest.raises(ImportError, match="cannot import name 'V9Pod'"):
        from kubernetes_asyncio.client import V9Pod  # noqa: F401
    assert generated() == {"v1_pod", "core_v1_api"}
    assert reload(client).V1Node.__name__ == "V1Node"


async def pickles_work():
    client = import_module(OURS).client
    assert pickle.loads(b"ckubernetes_asyncio.client.models.v1_node\nV1Node\n.") is client.V1Node
    pod = client.V1Pod(metadata=client.V1ObjectMeta(name="a"))
    assert pickle.loads(pickle.dumps(pod)) == pod == copy.deepcopy(pod)


async def cloudpickle_sends_a_function_that_uses_the_package():
    import cloudpickle

    client = import_module(OURS).client
    pickled = cloudpickle.dumps(lambda: client.V1Pod(kind="Pod").kind)
    assert pickle.loads(pickled)() == "Pod"
    receiver = [sys.executable, "-c", "import pickle, sys; print(pickle.load(sys.stdin.buffer)())"]
    assert subprocess.check_output(receiver, input=pickled).strip() == b"Pod"  # noqa: ASYNC221


async def patches_work():
    client = import_module(OURS).client
    with mock.patch("kubernetes_asyncio.client.models.v1_node.V1Node"):
        client.V1Node()
    assert inspect.isclass(client.V1Node)
    with mock.patch("kubernetes_asyncio.client.VersionApi", autospec=True) as patched:
        assert client.VersionApi is patched
        client.VersionApi().get_code()
        assert not hasattr(patched, "resolve")
    assert client.VersionApi is sys.modules["kubernetes_asyncio.client.api.version_api"].VersionApi


async def threads_get_the_same_classes():
    sys.setswitchinterval(1e-5)
    start = threading.Barrier(8)

    def use(number):
        start.wait()
        if number % 4:
            import_module(OURS)
        else:
            while "kubernetes_asyncio" not in sys.modules:  # begin in the middle of the library's import
                pass
        from kubernetes_asyncio import client, watch

        return client, watch.Watch, client.ApiClient, client.AppsV1Api, client.V1Pod, client.models.V1Node

    with ThreadPoolExecutor(8) as pool:
        assert len(set(pool.map(use, range(8)))) == 1
    assert generated() == {"apps_v1_api", "v1_pod", "v1_node"}


async def process_keeps_its_settings():
    def settings():
        return (
            [*sys.meta_path],
            [*sys.path_hooks],
            builtins.__import__,
            sys.get_lazy_imports(),
            sys.get_lazy_imports_filter(),
        )

    during = {}
    sys.addaudithook(lambda event, arguments: event == "import" and during.update({arguments[0]: settings()}))
    import_module("six")  # which adds its own finder
    before = settings()
    during.clear()
    import_module(OURS)
    assert {*PACKAGES} <= {*during}  # only the normal import system raises this event
    assert all(one == before for one in (*during.values(), settings()))
    assert not [finder for finder in sys.path_importer_cache.values() if OURS in repr(getattr(finder, "_loaders", ""))]


async def failed_import_leaves_nothing_behind():
    failures = [KeyboardInterrupt]

    def interrupt(event, arguments):
        if event == "import" and arguments[0] == sys.argv[2] and failures:
            raise failures.pop()

    sys.addaudithook(interrupt)
    with pytest.raises(KeyboardInterrupt):
        import_module(OURS)
    assert [name for name in sys.modules if name.startswith("kubernetes_asyncio")] == []
    async with connect():
        import kubernetes_asyncio

        assert kubernetes_asyncio.client.models.V1Pod is kubernetes_asyncio.client.V1Pod
        assert generated() == {"v1_pod"}


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]]())
