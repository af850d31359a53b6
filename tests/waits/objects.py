"""Objects in the states that the tests of waits need."""

import asyncio
from contextlib import asynccontextmanager

from informer import conditions, wait_for
from informer.resources import DEPLOYMENTS, JOBS, PODS, SECRETS
from informer.testing import FakeApiServer


def condition(kind, status="True", **more):
    return {"type": kind, "status": status, **more}


COMPLETE = {"conditions": [condition("Complete")]}
FAILED = {"conditions": [condition("Failed", reason="BackoffLimitExceeded", message="too many retries")]}


def job(name="migrate", status=None, **metadata):
    template = {"spec": {"containers": [{"name": "main", "image": "example.test/main"}], "restartPolicy": "Never"}}
    return {
        "metadata": {"name": name, "namespace": "shop", **metadata},
        "spec": {"template": template},
        "status": {"active": 1} if status is None else status,
    }


def set_status(server, status, name="migrate"):
    server.patch(JOBS, name, {"status": status}, namespace="shop")


@asynccontextmanager
async def serving_a_job(**metadata):
    """A fake server that has the running Job `shop/migrate`, and a client."""
    async with FakeApiServer([JOBS, PODS, DEPLOYMENTS, SECRETS]) as server, server.api_client() as api:
        server.create(JOBS, job(**metadata))
        yield server, api


async def begin(api, met=conditions.job_succeeded, name="migrate", **arguments):
    """Start waiting for a Job, and return the task after a second, when its watch is open."""
    arguments = {"namespace": "shop", "timeout": 600, **arguments}
    task = asyncio.create_task(wait_for(api, JOBS, name, met, **arguments))
    await asyncio.sleep(1)
    return task


def now():
    return asyncio.get_running_loop().time()
