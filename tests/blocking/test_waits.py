"""The blocking waits run the asyncio ones. These tests cover what the thread in between adds."""

import asyncio
import threading

import pytest
from kubernetes_asyncio.client import V1Job

import informer
from informer import InformerError, WaitError, blocking, conditions
from informer.resources import JOBS
from informer.testing import FakeApiServer, faults, match
from tests.blocking.support import no_thread_left
from tests.waits.objects import COMPLETE, FAILED, job, set_status


@pytest.fixture
def server():
    with no_thread_left(), FakeApiServer([JOBS]) as made:
        made.create(JOBS, job())
        yield made


@pytest.fixture
def connection(kubeconfig):
    with blocking.connect(kubeconfig) as made:
        yield made


def wait(client, condition=conditions.job_succeeded, name="migrate", **arguments):
    return blocking.wait_for(client, JOBS, name, condition, **{"namespace": "shop", "timeout": 120, **arguments})


def test_condition_runs_in_the_calling_thread(server, connection) -> None:
    """When the condition of `blocking.wait_for` makes another blocking call, it should not deadlock, because the
    condition runs in the caller's thread.
    """
    threads = set()

    def condition(obj: V1Job) -> bool:
        threads.add(threading.current_thread())
        set_status(server, COMPLETE)
        wait(connection)
        return conditions.job_succeeded(obj)

    assert wait(connection, condition, model=V1Job).status.conditions[0].type == "Complete"
    assert threads == {threading.current_thread()}


@pytest.mark.long
def test_throttled_list_is_retried_with_a_zero_timeout(server, connection) -> None:
    """When its LIST request gets a 429 with Retry-After, `blocking.wait_for` should retry, even with `timeout=0`."""
    server.faults.add(match("list"), faults.status_answer(429, "TooManyRequests", "try later", retry_after=1))
    assert wait(connection, bool, timeout=0).name == "migrate"
    assert [one.status for one in server._list_requests()] == [429, 200]


def test_failed_wait_raises_the_asyncio_errors(server, connection) -> None:
    """When `blocking.wait_for` times out, finds a failed Job or gets a 403, it should raise TimeoutError, WaitError or
    SyncError respectively, like the asyncio version.
    """
    with pytest.raises(TimeoutError, match="active=1"):
        wait(connection, timeout=0)
    with pytest.raises(TimeoutError, match="it does not exist"):
        wait(connection, name="later", wait_for_creation=True, timeout=0)
    set_status(server, FAILED)
    with pytest.raises(WaitError, match="too many retries"):
        wait(connection)
    server.forbid(JOBS)
    with pytest.raises(informer.SyncError, match="403"):
        wait(connection, timeout=0)


def test_recheck_period_calls_the_condition_again(connection) -> None:
    """When `blocking.wait_for` has a `recheck_period`, it should call its condition function periodically, even if the
    object does not change.
    """
    answers = [True, False, False]
    wait(connection, lambda _: answers.pop(), recheck_period=0.01)
    assert answers == []


def test_deletion_wait_returns_once_the_object_is_gone(server, connection) -> None:
    """When the object is deleted or has another UID than the given one, `wait_for_deletion` should return. While the
    object exists, the call should time out.
    """
    with pytest.raises(TimeoutError, match="still exists"):
        blocking.wait_for_deletion(connection, JOBS, "migrate", namespace="shop", timeout=0)
    blocking.wait_for_deletion(connection, JOBS, "migrate", namespace="shop", uid="an-earlier-one", timeout=120)
    server.delete(JOBS, "migrate", namespace="shop")
    blocking.wait_for_deletion(connection, JOBS, "migrate", namespace="shop", timeout=120)


def test_ctrl_c_or_close_ends_the_wait(connection) -> None:
    """When `blocking.wait_for` is interrupted, it should stop waiting and raise: KeyboardInterrupt for Ctrl-C, or
    InformerError if the client was closed.
    """

    def interrupted(_):
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        wait(connection, interrupted)
    with pytest.raises(InformerError, match="it was closed"):
        wait(connection, lambda _: connection.close())


def test_asynchronous_condition_is_rejected(connection) -> None:
    """When `blocking.wait_for` gets a condition function that returns a coroutine, it should raise TypeError, because a
    coroutine object is always truthy.
    """

    async def never(_):
        return False

    with pytest.raises(TypeError, match="must be a synchronous function"):
        wait(connection, never)
    with pytest.raises(TypeError, match="never awaited"):
        wait(connection, lambda obj: never(obj))  # noqa: PLW0108 - the lambda hides that it is asynchronous


@pytest.mark.long
def test_wait_with_the_official_client_leaves_no_thread(server) -> None:
    """When `blocking.wait_for` waits for a Job using the official synchronous Kubernetes client, it should return the
    completed Job and leave no background thread running.
    """
    client = pytest.importorskip("kubernetes.client")
    set_status(server, COMPLETE)
    before = {*threading.enumerate()}
    with client.ApiClient(client.Configuration(host=server.url)) as api:
        assert isinstance(wait(client.BatchV1Api(api), model=client.V1Job), client.V1Job)
        with pytest.raises(TypeError, match=r"informer\.blocking\.wait_for"):
            asyncio.run(informer.wait_for(api, JOBS, "migrate", bool, namespace="shop", timeout=0))
    assert {*threading.enumerate()} <= before
