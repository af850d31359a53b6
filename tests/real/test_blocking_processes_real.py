"""Blocking informers in the workers of gunicorn and of multiprocessing."""

import asyncio
import json
import os
import socket
import subprocess
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from informer.resources import CONFIG_MAPS
from tests.docs.pages import blocks
from tests.processes import finished, within
from tests.real.clusters import GIVE_UP_SECONDS, wait_until

pytestmark = [pytest.mark.real, pytest.mark.one_client]

WORKERS = ["sync", "gthread", "gevent"]
WITH_HOOK = ["--preload", "--config=python:blocking_app"]


@pytest.fixture
async def namespace(core):
    return await core.namespace()


async def start_gunicorn(
    core, worker, flags, listener, folder=Path(__file__).parent, module="blocking_app", **variables
):
    pytest.importorskip("gunicorn")
    flags = [
        *flags,
        f"--bind=fd://{listener.fileno()}",
        f"--worker-class={worker}",
        "--timeout=0",
        "--no-control-socket",
    ]
    return await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "gunicorn", *flags, f"{module}:application"),
        cwd=folder,
        env=os.environ | {"KUBECONFIG": str(core.kubeconfig)} | variables,
        pass_fds=[listener.fileno()],
        stderr=subprocess.PIPE,
    )


@asynccontextmanager
async def gunicorn(core, worker, flags, **arguments):
    """Run gunicorn, and yield a function that returns the body for a path. It must then shut down without a traceback."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        process = await start_gunicorn(core, worker, flags, listener, **arguments)

    async def get(path="/"):
        async with aiohttp.request("GET", url + path) as response:
            return await (response.json() if response.content_type == "application/json" else response.text())

    try:
        async with asyncio.timeout(GIVE_UP_SECONDS):
            yield get
    finally:
        if process.returncode is None:
            process.terminate()
        log = (await finished(process))[1].decode()
        print(log)
    assert process.returncode == 0
    assert "Traceback" not in log


@pytest.mark.parametrize("worker", WORKERS)
@pytest.mark.parametrize(
    ("start", "flags"),
    [("on-import", []), ("in-worker", WITH_HOOK)],
    ids=["without preload", "preload and a hook"],
)
async def test_gunicorn_worker_stays_up_to_date_between_requests(core, namespace, worker, start, flags):
    """When a blocking `InformerFactory` starts in a gunicorn worker, its cache and event handler should keep receiving
    changes between HTTP requests.
    """
    patch_first = "yes" if flags and worker == "gevent" else ""
    async with gunicorn(core, worker, flags, NAMESPACE=namespace, START=start, PATCH_FIRST=patch_first) as get:
        assert (await get())["state"] == "live"
        await core.create(CONFIG_MAPS, {"metadata": {"name": "new", "namespace": namespace}})

        async def is_handled():
            return "new" in (await get())["handled"]

        await wait_until(is_handled)
        assert "new" in (await get())["cached"]
        error = (await get("/second-loop")).get("error", "")
        assert ("call informer.blocking.connect() once" in error) if worker == "gevent" else not error


@pytest.mark.parametrize("worker", WORKERS)
async def test_factory_started_in_the_gunicorn_master_is_stopped_in_workers(core, namespace, worker):
    """When a blocking `InformerFactory` starts in gunicorn's master process (`--preload`), a forked worker should see
    the state "stopped" and an error that suggests the `post_worker_init` hook.
    """
    async with gunicorn(core, worker, ["--preload"], NAMESPACE=namespace, START="on-import") as get:
        answer = await get()
    assert answer["state"] == "stopped"
    assert "post_worker_init" in answer["error"]


async def test_late_gevent_patching_fails_the_worker_with_advice(core, namespace):
    """When gevent monkey-patches `ssl` too late for the official Kubernetes client, the gunicorn worker should fail
    with the advice to call `patch_all()` before any other import.
    """
    with socket.create_server(("127.0.0.1", 0)) as listener:
        process = await start_gunicorn(core, "gevent", WITH_HOOK, listener, NAMESPACE=namespace, START="in-worker")
    _, log = await finished(process, GIVE_UP_SECONDS)
    assert b"call gevent.monkey.patch_all() before any other import" in log


@pytest.mark.parametrize("worker", WORKERS)
async def test_documented_application_serves_a_new_namespace(core, worker, tmp_path):
    """When the WSGI application in docs/scripts.md runs under `gunicorn --preload`, its response, a list of
    namespaces, should include a namespace created after startup.
    """
    (text,) = [text for text in blocks("scripts") if "def application(" in text]
    (tmp_path / "app.py").write_text(text)
    async with gunicorn(core, worker, ["--preload", "--config=python:app"], folder=tmp_path, module="app") as get:
        assert "kube-system" in (await get()).split()
        namespace = await core.namespace()

        async def is_served():
            return namespace in (await get()).split()

        await wait_until(is_served)


PROGRAM = """
import json, multiprocessing, sys
from informer import blocking
from informer.resources import CONFIG_MAPS

def watch_until(name):
    with blocking.connect(sys.argv[1]) as client, blocking.InformerFactory(client) as factory:
        with factory.informer(CONFIG_MAPS, namespace=sys.argv[2]).changes() as changes:
            print("watching", flush=True)
            next(change for change in changes if change.object.name == name)

def child():
    watch_until("new")
    print(json.dumps(inherited and inherited.health.state), flush=True)

inherited = None
if __name__ == "__main__":
    with blocking.connect(sys.argv[1]) as client, blocking.InformerFactory(client) as factory:
        inherited = factory.informer(CONFIG_MAPS, namespace=sys.argv[2])
        factory.wait_for_sync()
        context = multiprocessing.get_context(sys.argv[3])
        if sys.argv[3] != "fork":
            try:
                context.Process(target=print, args=[inherited]).start()
            except TypeError as error:
                assert "in each process" in str(error), error
        process = context.Process(target=child)
        process.start()
        process.join()
        print("joined", process.exitcode, flush=True)
        with inherited.changes() as changes:
            next(change for change in changes if change.object.name == "later")
"""


@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
async def test_parent_and_child_factories_both_stay_up_to_date(core, namespace, method, tmp_path):
    """When a process with a blocking `InformerFactory` starts a child process that creates its own factory, the caches
    of both processes should stay up to date.
    """
    (tmp_path / "program.py").write_text(PROGRAM)
    arguments = [tmp_path / "program.py", core.kubeconfig, namespace, method]
    process = await asyncio.create_subprocess_exec(sys.executable, *arguments, stdout=subprocess.PIPE)
    async with within(process, GIVE_UP_SECONDS):
        assert await process.stdout.readline() == b"watching\n"
        await core.create(CONFIG_MAPS, {"metadata": {"name": "new", "namespace": namespace}})
        assert json.loads(await process.stdout.readline()) == ("stopped" if method == "fork" else None)
        assert await process.stdout.readline() == b"joined 0\n"
        await core.create(CONFIG_MAPS, {"metadata": {"name": "later", "namespace": namespace}})
        await process.communicate()
        assert process.returncode == 0
