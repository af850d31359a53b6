"""evict and evict_node over a CallsApi in memory; over HTTP in test_evict_http.py."""

import asyncio
import json
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest import mock

import aiohttp
import pytest
from attrs import frozen
from kubernetes_asyncio.client import ApiClient, ApiException, CoreV1Api, V1Pod

from eviction import (
    Deadline,
    EvictionThrottle,
    NodeResult,
    Outcome,
    PodRef,
    Refusal,
    RefusalKind,
    Requeue,
    evict,
    evict_node,
)
from eviction._requests.evict import EvictResult
from informer import KubeObject
from tests.eviction.evicting import (
    BUDGET_TEXT,
    EVICTED,
    GONE,
    OVERLOAD,
    SEVERAL,
    Clock,
    FakeApi,
    Response,
    pdb_rejection,
    pod,
    status,
)
from tests.models.reading import read

START = datetime(2026, 1, 1, tzinfo=UTC)
Kind = RefusalKind


@pytest.fixture
def api() -> FakeApi:
    return FakeApi()


def outcomes(result: NodeResult) -> dict[str, str]:
    return {one.pod.name: one.outcome if one.refusal is None else one.refusal.kind for one in result.results}


# ---------------------------------------------------------------- one pod


async def test_request_has_a_uid_precondition_and_a_timeout(api: FakeApi) -> None:
    """When `evict` sends an Eviction, it should include the pod's UID as a precondition, and call the client with a
    request timeout and `_preload_content=False`.
    """
    result = await evict(api, PodRef(name="web-0", namespace="team-a", uid="U1"), timeout=7, grace_period=0)
    assert result == EvictResult(PodRef(name="web-0", namespace="team-a", uid="U1"), Outcome.EVICTED)
    method, path, sent = api.calls[-1]
    assert (method, path) == ("POST", "/api/v1/namespaces/team-a/pods/web-0/eviction")
    assert sent["body"] == {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": "web-0", "namespace": "team-a"},
        "deleteOptions": {"preconditions": {"uid": "U1"}, "gracePeriodSeconds": 0},
    }
    assert (sent["_preload_content"], sent["_request_timeout"], sent["auth_settings"]) == (False, 7, ["BearerToken"])
    assert sent["query_params"] == []


async def test_dry_run_is_sent_in_the_query(api: FakeApi) -> None:
    """When `evict` is called with `dry_run=True`, it should put `dryRun=All` in the eviction request's query string,
    where admission sees it.
    """
    await evict(api, pod("web-0"), dry_run=True)
    assert api.calls[-1][2]["query_params"] == [("dryRun", "All")]


@pytest.mark.parametrize(
    ("answer", "outcome", "kind"),
    [
        (EVICTED, Outcome.EVICTED, None),
        (Response(200), Outcome.EVICTED, None),
        (GONE, Outcome.GONE, None),
        (status(409, "UID in precondition: a, UID in object meta: b"), Outcome.GONE, None),
        (pdb_rejection(), Outcome.REFUSED, Kind.BUDGET),
        (SEVERAL, Outcome.REFUSED, Kind.SEVERAL_BUDGETS),
        (OVERLOAD, Outcome.REFUSED, Kind.OVERLOADED),
        (Response(404, b"no such path"), Outcome.REFUSED, Kind.INVALID),
        (TimeoutError(), Outcome.REFUSED, Kind.TRANSIENT),
        (aiohttp.ServerDisconnectedError(), Outcome.REFUSED, Kind.TRANSIENT),
        (ConnectionRefusedError(), Outcome.REFUSED, Kind.TRANSIENT),
        (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "x"), Outcome.REFUSED, Kind.TRANSIENT),
        (ApiException(status=403, reason="Forbidden"), Outcome.REFUSED, Kind.FORBIDDEN),
    ],
)
async def test_each_response_maps_to_an_outcome(
    api: FakeApi, answer: Any, outcome: Outcome, kind: RefusalKind | None
) -> None:
    """When `evict` is called for a pod, it should send exactly one request and translate the response into an outcome:
    for example, EVICTED for a 200, GONE for a 404, or REFUSED for a 429.
    """
    api.answers["web-0"] = answer
    result = await evict(api, pod("web-0"))
    assert result.outcome is outcome
    assert (None if result.refusal is None else result.refusal.kind) is kind
    assert len(api.evictions) == 1


async def test_a_terminating_pod_is_left_alone(api: FakeApi) -> None:
    """When a pod is already terminating, `evict` should return TERMINATING without sending a request."""
    assert (await evict(api, pod("web-0", terminating=True))).outcome is Outcome.TERMINATING
    assert api.calls == []


@pytest.mark.parametrize("limit", [20, timedelta(seconds=20)])
async def test_missing_response_times_out_as_transient(api: FakeApi, limit: float | timedelta) -> None:
    """When the server never responds, `evict` should give up after its `timeout`, and return a TRANSIENT failure that
    says that the pod may or may not have been evicted.
    """
    api.answers["web-0"] = lambda: asyncio.sleep(3600)
    loop = asyncio.get_running_loop()
    began = loop.time()
    result = await evict(api, pod("web-0"), timeout=limit)
    assert loop.time() - began == 20
    assert result.refusal == Refusal(Kind.TRANSIENT, "no answer within 20 s: the pod may or may not be on its way out")


async def test_the_connection_is_given_back(api: FakeApi) -> None:
    """When `evict` has read an eviction's response, it should release the HTTP connection to the pool. If reading the
    response times out, it should close the connection instead.
    """
    await evict(api, pod("web-0"))
    assert EVICTED.log.pop() == "release"

    class Stuck(Response):
        @property
        def content(self) -> Any:
            return self

        async def read(self, _: int) -> bytes:
            await asyncio.sleep(3600)
            return b""

    stuck = Stuck(201)
    api.answers["web-0"] = stuck
    await evict(api, pod("web-0"))
    assert stuck.log == ["close"]


async def test_cancellation_propagates(api: FakeApi) -> None:
    """When an asyncio task is cancelled while its `evict` call waits for a response, `evict` should let the
    CancelledError propagate.
    """
    api.answers["web-0"] = lambda: asyncio.sleep(3600)
    task = asyncio.create_task(evict(api, pod("web-0")))
    await asyncio.sleep(1)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_unexpected_exception_propagates(api: FakeApi) -> None:
    """When the client raises an unexpected exception such as KeyError, `evict` should propagate it instead of reporting
    a retryable failure.
    """
    api.answers["web-0"] = KeyError("bug")
    with pytest.raises(KeyError):
        await evict(api, pod("web-0"))


@pytest.mark.parametrize(
    ("change", "error", "text"),
    [
        ({"timeout": 0}, ValueError, "timeout"),
        ({"timeout": float("nan")}, ValueError, "timeout"),
        ({"grace_period": -1}, ValueError, "grace_period"),
    ],
)
async def test_invalid_arguments_raise_before_any_request(
    api: FakeApi, change: dict[str, Any], error: type[Exception], text: str
) -> None:
    """When `evict` is given an invalid argument such as `timeout=0`, it should raise a ValueError that names the
    argument, without sending a request.
    """
    with pytest.raises(error, match=text):
        await evict(api, pod("web-0"), **change)
    assert api.calls == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("form", ["dict", "model", "informer's object", "reference"])
async def test_every_pod_form_is_accepted(api: FakeApi, form: str) -> None:
    """When a pod is passed as a dict, a `V1Pod`, an informer's `KubeObject` or a `PodRef`, both `evict` and
    `evict_node` should evict it.
    """
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "1", "controller": True}
    metadata = {"name": "web-0", "namespace": "shop", "uid": "U1", "ownerReferences": [owner]}
    body = {"metadata": metadata, "spec": {"containers": [], "dnsPolicy": "ClusterFirst"}}
    made: dict[str, Any] = {
        "dict": body,
        "model": read(V1Pod, body),
        "informer's object": KubeObject.parse(json.dumps(body).encode()),
        "reference": PodRef(name="web-0", namespace="shop", uid="U1"),
    }
    expected = EvictResult(PodRef(name="web-0", namespace="shop", uid="U1"), Outcome.EVICTED)
    assert await evict(api, made[form]) == expected
    assert (await evict_node(api, "n1", [made[form]], throttle=EvictionThrottle())).results == (expected,)
    assert [sent["deleteOptions"]["preconditions"]["uid"] for _, sent in api.evictions] == ["U1", "U1"]


@pytest.mark.parametrize(
    ("pod", "text"),
    [
        ({"metadata": {"name": "web-0", "namespace": "shop"}}, "shop/web-0 has no metadata.uid"),
        ("web-0", "has no metadata.name"),
        ({"kind": "Deployment", "metadata": {"name": "web", "namespace": "shop", "uid": "U1"}}, "not a Deployment"),
    ],
    ids=["no uid", "a name", "a deployment"],
)
async def test_non_pod_is_rejected(api: FakeApi, pod: Any, text: str) -> None:
    """When `evict` or `evict_node` is given only a pod's name, a pod without a uid, or a Deployment, it should raise a
    ValueError without sending a request.
    """
    with pytest.raises(ValueError, match=text):
        await evict(api, pod)
    with pytest.raises(ValueError, match=text):
        await evict_node(api, "n1", [pod], throttle=EvictionThrottle())
    assert api.calls == []


def test_pod_ref_is_keyword_only() -> None:
    """When a PodRef gets positional arguments, it should raise, so that name and namespace cannot be swapped."""
    with pytest.raises(TypeError, match="positional"):
        PodRef("shop", "web", "U1")  # type: ignore[call-arg]  # the mistake under test


# ---------------------------------------------------------------- the client


async def test_api_object_is_accepted_as_a_client(api: FakeApi) -> None:
    """When `evict` or `evict_node` is given a `CoreV1Api` instead of an `ApiClient`, it should still evict the pod."""
    core: Any = CoreV1Api(api)  # type: ignore[arg-type]  # a client in memory
    assert (await evict(core, pod("a"))).outcome is Outcome.EVICTED
    result = await evict_node(core, "n1", [pod("b")], throttle=EvictionThrottle())
    assert result.results[0].outcome is Outcome.EVICTED
    assert [name for name, _ in api.evictions] == ["a", "b"]


@pytest.mark.parametrize(
    "client",
    [None, "https://cluster:6443", object(), ApiClient, CoreV1Api],
    ids=["none", "url", "object", "class", "other class"],
)
async def test_invalid_client_is_rejected_before_the_attempt(client: Any) -> None:
    """When `evict` or `evict_node` is given something other than an API client, such as a URL, it should raise a
    TypeError instead of recording a failed eviction.
    """
    throttle = EvictionThrottle()
    with pytest.raises(TypeError, match=r"cannot evict with this client: .*ApiClient.*kubernetes_asyncio"):
        await evict(client, pod("a"))
    with pytest.raises(TypeError, match=r"cannot evict with this client: .*ApiClient.*kubernetes_asyncio"):
        await evict_node(client, "n1", [pod("a")], throttle=throttle)
    assert throttle.peek("n1") is None


# ---------------------------------------------------------------- the version of Eviction


@pytest.mark.parametrize("version", ["v1", "v1beta1"])
async def test_discovery_is_asked_once_per_client(version: str) -> None:
    """When `evict` is called three times with one client, it should send one discovery request to choose between
    policy/v1 and policy/v1beta1, and reuse the result.
    """
    api = FakeApi(version=version)
    for _ in range(3):
        await evict(api, pod("web-0"))
    assert {body["apiVersion"] for _, body in api.evictions} == {f"policy/{version}"}
    assert [method for method, _, _ in api.calls] == ["GET", "POST", "POST", "POST"]


async def test_rejected_v1_falls_back_to_v1beta1() -> None:
    """When API discovery fails and the server does not accept policy/v1 Evictions, `evict` should retry with
    policy/v1beta1 and keep using that version.
    """

    class Old(FakeApi):
        async def call_api(self, resource_path: str, method: str, /, *args: Any, **kwargs: Any) -> Any:
            if method == "GET":
                raise ConnectionResetError
            if kwargs["body"]["apiVersion"] == "policy/v1":
                self.evictions.append(("v1", kwargs["body"]))
                return status(400, "the API version in the data (policy/v1) does not match")
            return await super().call_api(resource_path, method, *args, **kwargs)

    api = Old()
    for _ in range(2):
        assert (await evict(api, pod("web-0"))).outcome is Outcome.EVICTED
    assert [name for name, _ in api.evictions] == ["v1", "web-0", "web-0"]


async def test_unhashable_client_evicts() -> None:
    """When a client cannot be the key under which its Eviction version is kept, it should still evict the pod."""

    @frozen(eq=True, unsafe_hash=False)
    class Values:
        api: FakeApi
        call_api: Any

    inner = FakeApi()
    assert (await evict(Values(inner, inner.call_api), pod("web-0"))).outcome is Outcome.EVICTED
    assert [method for method, _, _ in inner.calls] == ["GET", "POST"]


# ---------------------------------------------------------------- one pass over a node


async def test_rejected_pod_does_not_stop_the_others(api: FakeApi, throttle: EvictionThrottle) -> None:
    """When a PDB rejects one pod's eviction, `evict_node` should still evict the node's other pods in the same call."""
    api.answers = {"b": pdb_rejection(), "c": GONE}
    pods = [pod("d"), pod("c"), pod("b"), pod("a"), pod("e", terminating=True)]
    result = await evict_node(api, "n1", pods, throttle=throttle)
    assert outcomes(result) == {"a": "evicted", "b": "budget", "c": "gone", "d": "evicted", "e": "terminating"}
    assert [ref.name for ref in result.blocked] == ["b"]
    assert (result.denied, result.requeue) == (None, Requeue.after(30))
    assert result.message == "n1: 1 pod not evicted: default/b (disruption budget web allows no disruption)"


async def test_blocked_node_does_not_delay_another_node(api: FakeApi, throttle: EvictionThrottle) -> None:
    """When a PDB has blocked an eviction on one node, `evict_node` should still evict another node's pod at once."""
    api.answers = {"a": pdb_rejection()}
    assert outcomes(await evict_node(api, "n1", [pod("a")], throttle=throttle)) == {"a": "budget"}
    assert outcomes(await evict_node(api, "n2", [pod("b")], throttle=throttle)) == {"b": "evicted"}


async def test_call_before_the_retry_is_due_sends_nothing_and_repeats_its_message(
    api: FakeApi, throttle: EvictionThrottle, clock: Clock
) -> None:
    """When a node's evictions were rejected and `evict_node` is called again before their retry is due, it should send
    no request and return the same status message as before.
    """
    api.answers = {"a": pdb_rejection(), "b": pdb_rejection("db"), "c": OVERLOAD}
    pods = [pod("a"), pod("b"), pod("c")]
    first = await evict_node(api, ("n1", "uid"), pods, throttle=throttle)
    clock.advance(2)
    second = await evict_node(api, ("n1", "uid"), pods, throttle=throttle)
    assert second.message == first.message
    assert first.message.startswith("n1: 3 pods not evicted: default/a (")
    assert second.results == ()
    assert second.denied is not None
    assert (second.denied.reason, second.requeue) == ("interval", Requeue.after(28))
    assert len(api.evictions) == 3


async def test_successful_eviction_clears_the_retry_state_of_its_node(
    api: FakeApi, throttle: EvictionThrottle, clock: Clock
) -> None:
    """When `evict_node` retries a pod that a PDB blocked earlier and the eviction succeeds, it should forget the
    earlier rejection and ask only for the requeue that sees the pod stop.
    """
    api.answers = {"a": pdb_rejection()}
    await evict_node(api, "n1", [pod("a")], throttle=throttle)
    clock.advance(30)
    api.answers = {}
    result = await evict_node(api, "n1", [pod("a")], throttle=throttle)
    assert (result.requeue, result.message, dict(result.blocked)) == (Requeue.after(1), "", {})
    assert throttle.snapshot() == []


@pytest.mark.parametrize("pods", [[], [pod("a", terminating=True)]], ids=["empty", "only terminating"])
async def test_call_with_nothing_to_evict_keeps_a_running_delay(
    api: FakeApi, throttle: EvictionThrottle, clock: Clock, pods: list[PodRef]
) -> None:
    """When a node's pods are split between two calls and one has nothing to evict, it should still send the blocked
    eviction only once in 30 s.
    """
    api.answers = {"b": pdb_rejection()}
    for _ in range(60):
        await evict_node(api, "n1", [pod("b")], throttle=throttle)
        result = await evict_node(api, "n1", pods, throttle=throttle)
        assert (len(result.results), result.message) == (len(pods), "")
        clock.advance(1)
    assert api.count("b") == 2
    assert result.requeue == Requeue.DONE


async def test_drain_deadline_shortens_the_retry_delay(api: FakeApi, throttle: EvictionThrottle, clock: Clock) -> None:
    """When a PDB blocks an eviction and the drain times out in 10 s, `evict_node` should ask to be called again after
    10 s instead of the usual 30 s.
    """
    api.answers = {"a": pdb_rejection()}
    deadline = Deadline.since(START, 10, now=START, clock=clock)
    api.answers["gone"] = GONE
    for name, delay in (("a", 10), ("gone", 1)):
        result = await evict_node(api, f"node-{name}", [pod(name)], throttle=throttle, deadline=deadline)
        assert result.requeue == Requeue.after(delay)
    clock.advance(4)
    denied = await evict_node(api, "node-a", [pod("a")], throttle=throttle, deadline=deadline)
    assert denied.requeue == Requeue.after(6)


async def test_after_the_deadline_nothing_is_sent(api: FakeApi, throttle: EvictionThrottle, clock: Clock) -> None:
    """When the drain's deadline has passed, `evict_node` should send no eviction, even after the node's retry delay has
    ended.
    """
    api.answers = {"a": pdb_rejection()}
    deadline = Deadline.since(START, 10, now=START, clock=clock)
    before = await evict_node(api, "n1", [pod("a")], throttle=throttle, deadline=deadline)
    clock.advance(10)
    result = await evict_node(api, "n1", [pod("a")], throttle=throttle, deadline=deadline)
    assert (result.requeue, result.results, result.message) == (
        Requeue.NOW,
        (),
        f"{before.message}; time is up; 1 pod remaining: default/a",
    )
    clock.advance(60)
    result = await evict_node(api, "n1", [pod("a")], throttle=throttle, deadline=deadline)
    assert (result.requeue, result.results, result.denied) == (Requeue.after(30), (), None)
    assert result.message == "n1: time is up; 1 pod remaining: default/a"
    assert len(api.evictions) == 1, "not even when the throttle would allow it"


async def test_a_call_in_flight_at_the_deadline_is_cut_off(api: FakeApi) -> None:
    """When one eviction is still in flight at the deadline, `evict_node` should return at that moment. It should report
    a transient failure for that pod, and the actual results for the others.
    """
    loop = asyncio.get_running_loop()
    throttle = EvictionThrottle(30, clock=loop.time)
    api.answers = {"slow": lambda: asyncio.sleep(25), "busy": pdb_rejection()}
    deadline = Deadline.since(START, 10, now=START, clock=loop.time)
    began = loop.time()
    result = await evict_node(api, "n1", [pod("slow"), pod("busy"), pod("fast")], throttle=throttle, deadline=deadline)
    assert loop.time() - began == 10
    assert result.requeue == Requeue.NOW
    assert outcomes(result) == {"busy": "budget", "fast": "evicted", "slow": "transient"}
    assert throttle.peek("n1") is not None


async def test_concurrency_is_bounded(api: FakeApi, throttle: EvictionThrottle) -> None:
    """When `evict_node` is given 20 pods and `concurrency=4`, it should try all of them, at most four at a time."""
    running, most = 0, 0

    async def slow() -> Response:
        nonlocal running, most
        running += 1
        most = max(most, running)
        await asyncio.sleep(1)
        running -= 1
        return EVICTED

    pods = [pod(f"p{number}") for number in range(20)]
    api.answers = {one.name: slow for one in pods}
    began = asyncio.get_running_loop().time()
    result = await evict_node(api, "n1", pods, throttle=throttle, concurrency=4)
    assert (most, len(result.results)) == (4, 20)
    assert asyncio.get_running_loop().time() - began == 5
    with pytest.raises(ValueError, match="concurrency"):
        await evict_node(api, "n2", pods, throttle=throttle, concurrency=0)


@pytest.mark.parametrize("how", ["cancelled", "bug"])
async def test_interrupted_evict_node_call_delays_the_next_attempt(
    api: FakeApi, throttle: EvictionThrottle, how: str
) -> None:
    """When `evict_node` is cancelled or raises an exception, the next eviction attempt on that node should be delayed
    by the usual 30 s.
    """
    api.answers = {"a": KeyError("bug") if how == "bug" else lambda: asyncio.sleep(3600)}
    task = asyncio.create_task(evict_node(api, "n1", [pod("a")], throttle=throttle))
    await asyncio.sleep(1)
    task.cancel()
    with pytest.raises((asyncio.CancelledError, ExceptionGroup)):
        await task
    denied = throttle.peek("n1")
    assert denied is not None
    assert (denied.reason, denied.retry_in) == ("interval", 30)


async def test_concurrent_calls_for_one_node_evict_each_pod_once(api: FakeApi, throttle: EvictionThrottle) -> None:
    """When two `evict_node` calls for the same node run concurrently, only one should send evictions. The other should
    report that it was throttled.
    """
    results = await asyncio.gather(*(evict_node(api, "n1", [pod("a"), pod("b")], throttle=throttle) for _ in range(2)))
    assert sorted(result.denied is None for result in results) == [False, True]
    assert len(api.evictions) == 2


async def test_pod_with_two_pdbs_does_not_delay_the_retry_of_another_pod(
    api: FakeApi, throttle: EvictionThrottle
) -> None:
    """When a PDB blocks one pod's eviction and another pod on the node matches two PDBs, `evict_node` should ask for a
    retry after the usual 30 s. On its own, the pod with two PDBs is retried only after 300 s.
    """
    api.answers = {"a": SEVERAL, "b": pdb_rejection()}
    both = await evict_node(api, "n1", [pod("a"), pod("b")], throttle=throttle)
    alone = await evict_node(api, "n2", [pod("a")], throttle=throttle)
    assert (both.requeue, alone.requeue) == (Requeue.after(30), Requeue.after(300))
    assert "default/a (more than one disruption budget selects it)" in both.message


async def test_with_the_throttle_off_a_blocked_node_does_not_spin(api: FakeApi, clock: Clock) -> None:
    """When throttling is disabled with `EvictionThrottle(0)` and a PDB blocks a pod, `evict_node` should request a
    requeue after one second, to avoid a hot loop.
    """
    api.answers = {"a": pdb_rejection()}
    result = await evict_node(api, "n1", [pod("a")], throttle=EvictionThrottle(0, clock=clock))
    assert result.requeue == Requeue.after(1)


def test_message_about_blocked_evictions_is_short_and_stable() -> None:
    """When a PDB blocks the eviction of eight pods, `NodeResult.message` should name the first five, followed by "and 3
    more". The text should not change with the pods' order or the PDB's number of healthy pods.
    """
    names = [f"web-{number}" for number in range(8)]
    texts = set()
    for healthy in (2, 3):
        refusal = Refusal(Kind.BUDGET, f"needs 2 healthy pods and has {healthy}", "web")
        for order in (names, names[::-1]):
            results = tuple(EvictResult(pod(name), Outcome.REFUSED, refusal) for name in order)
            texts.add(NodeResult("n1", Requeue.DONE, results, None).message)
    assert len(texts) == 1
    text = texts.pop()
    assert text.endswith("default/web-4 (disruption budget web allows no disruption), and 3 more")
    webhook = EvictResult(pod("vm"), Outcome.REFUSED, Refusal(Kind.WEBHOOK_WAIT, "evacuating"))
    assert "webhook-wait: evacuating" in NodeResult("n1", Requeue.DONE, (webhook,), None).message


@pytest.mark.parametrize("other_response", [EVICTED, OVERLOAD, pdb_rejection()], ids=["evicted", "overload", "budget"])
async def test_overload_message_does_not_name_pods_of_another_node(throttle, other_response) -> None:
    """When `evict_node` postpones a node's evictions because an eviction on another node found the API server
    overloaded, its message should say "the API server is overloaded" without naming the other node's pods.
    """
    api = FakeApi({"web-0": OVERLOAD, "web-1": other_response})
    pods = [pod("web-0"), pod("web-1")]
    first = await evict_node(api, "n1", pods, throttle=throttle)
    paused = await evict_node(api, "n2", [pod("db-0")], throttle=throttle)
    repeated = await evict_node(api, "n1", pods, throttle=throttle)
    assert paused.message == "the API server is overloaded"
    assert "default/web-0" in first.message
    assert repeated.message == first.message


@pytest.mark.parametrize(("response", "has_hint"), [(pdb_rejection(), True), (SEVERAL, False), (OVERLOAD, False)])
async def test_always_allow_is_suggested_only_if_it_would_help(throttle, response, has_hint) -> None:
    """When a PDB blocks an unready pod, the message of `evict_node` should suggest `unhealthyPodEvictionPolicy:
    AlwaysAllow`. It should not do so if the cause is overlapping PDBs or an overloaded server.
    """
    result = await evict_node(FakeApi({"web-0": response}), "n1", [pod("web-0", ready=False)], throttle=throttle)
    assert ("AlwaysAllow" in result.message) is has_hint


async def test_the_message_omits_an_unknown_pdb_name(throttle) -> None:
    """When a 429 does not say which PDB blocked the eviction, `evict_node` should report "disruption budget allows no
    disruption", without a name.
    """
    result = await evict_node(FakeApi({"web-0": status(429, BUDGET_TEXT)}), "n1", [pod("web-0")], throttle=throttle)
    assert result.message == "n1: 1 pod not evicted: default/web-0 (disruption budget allows no disruption)"


async def test_terminating_pod_is_still_reported_as_terminating_after_a_timeout(throttle) -> None:
    """When `evict_node` times out before it gets to a pod that is already terminating, it should report that pod as
    terminating, and not as a failed eviction.
    """
    api = FakeApi({"a": lambda: asyncio.sleep(25)})
    deadline = Deadline.since(START, 10, now=START, clock=asyncio.get_running_loop().time)
    pods = [pod("a"), pod("b", terminating=True)]
    result = await evict_node(api, "n1", pods, throttle=throttle, deadline=deadline, concurrency=1)
    assert outcomes(result) == {"a": "transient", "b": "terminating"}


async def test_message_names_a_webhook_that_cannot_be_called(throttle, clock) -> None:
    """When the API server cannot call a webhook, it should name the webhook in a message that does not change."""
    for port in (40001, 40002):
        failure = status(500, f'Internal error occurred: failed calling webhook "a.test": read tcp :{port}: timeout')
        result = await evict_node(FakeApi({"a": failure}), "n1", [pod("a")], throttle=throttle)
        assert result.message.endswith('(no usable answer from the API server: failed calling webhook "a.test")')
        clock.advance(30)


async def test_message_says_that_an_unprocessed_pdb_may_be_broken(throttle) -> None:
    """When a PDB is still being processed, it should add that its sync may have failed, and keep the server's delay."""
    rejection = pdb_rejection(cause="is still being processed by the server.", retryAfterSeconds=10)
    result = await evict_node(FakeApi({"a": rejection}), "n1", [pod("a")], throttle=throttle)
    assert "web is still being processed; if this lasts, its sync may have failed" in result.message
    assert result.requeue.delay == 10


async def test_each_pod_is_converted_once(throttle):
    """When `evict_node` is given pod objects, it should create one reference for each, because that is costly."""
    owners = [{"kind": "ReplicaSet", "name": "web", "controller": True}]
    metadata = [{"name": name, "namespace": "default", "uid": name, "ownerReferences": owners} for name in "abc"]
    pods = [{"metadata": one, "spec": {"volumes": []}} for one in metadata]
    with mock.patch.object(PodRef, "of", side_effect=PodRef.of) as convert:
        await evict_node(FakeApi(dict.fromkeys("abc", EVICTED)), "n1", pods, throttle=throttle)
    assert [call.args[0] for call in convert.call_args_list if isinstance(call.args[0], dict)] == pods
