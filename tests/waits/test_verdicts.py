"""How a wait ends: with the object, or with one of three failures."""

import asyncio
import pickle
from dataclasses import dataclass

import pytest
from kubernetes_asyncio.client import BatchV1Api, V1Job

from informer import QuarantinedError, Resource, WaitError, conditions, wait_for, wait_for_deletion
from informer.resources import JOBS, NODES
from tests.waits.objects import COMPLETE, FAILED, begin, job, now, serving_a_job, set_status

UNSCOPED_JOBS = Resource("batch", "v1", "jobs", namespaced=False)


@dataclass
class Progress:
    active: int = 0


@dataclass
class Run:
    status: Progress


async def test_completed_job_is_returned_after_one_list_and_watch() -> None:
    """When the awaited Job completes, `wait_for` should return it, having sent only one LIST and one WATCH, both with a
    field selector for the Job's name.
    """
    async with serving_a_job() as (server, api):
        server.create(JOBS, job("other", FAILED))
        waiting = await begin(BatchV1Api(api))
        assert not waiting.done()
        set_status(server, COMPLETE)
        assert (await waiting)["status"]["conditions"] == COMPLETE["conditions"]
        assert [(one.verb, one.query["fieldSelector"]) for one in server.requests] == [
            ("list", "metadata.name=migrate"),
            ("watch", "metadata.name=migrate"),
        ]
        await server.wait_until(lambda: not server.open_watches())


async def test_failed_job_raises_a_picklable_wait_error() -> None:
    """When the awaited Job fails, `wait_for` should raise a WaitError that carries the failure reason and the Job, and
    keeps both when it is pickled.
    """
    async with serving_a_job() as (server, api):
        waiting = await begin(api)
        set_status(server, FAILED)
        with pytest.raises(WaitError, match=r"Job shop/migrate has failed .*too many retries") as raised:
            await waiting
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (copy.reason, copy.object.name, str(copy)) == ("BackoffLimitExceeded", "migrate", str(raised.value))


@pytest.mark.parametrize("seconds", [None, 600, 0])
async def test_missing_object_raises_not_found(seconds) -> None:
    """When `wait_for` is called for an object that does not exist, the call should raise a WaitError that suggests
    `wait_for_creation=True`.
    """
    async with serving_a_job() as (_, api):
        with pytest.raises(WaitError, match="wait_for_creation=True") as raised:
            await wait_for(api, JOBS, "typo", conditions.job_succeeded, namespace="shop", timeout=seconds)
    assert (raised.value.reason, raised.value.object) == ("NotFound", None)


async def test_wait_for_creation_defers_the_condition() -> None:
    """When the object does not exist yet, `wait_for(wait_for_creation=True)` should wait for it, and call the condition
    function only once the object exists.
    """
    async with serving_a_job() as (server, api):
        waiting = await begin(api, lambda obj: obj.name, "later", wait_for_creation=True, recheck_period=0.1)
        never = await begin(api, name="never", wait_for_creation=True)
        server.create(JOBS, job("later"))
        assert (await waiting).name == "later"
        with pytest.raises(TimeoutError, match="after 600 s: it does not exist"):
            await never


@pytest.mark.parametrize("missed", [False, True], ids=["watched", "missed"])
@pytest.mark.parametrize("recreated", [False, True], ids=["deleted", "recreated"])
async def test_deleted_job_raises_even_if_it_is_recreated(missed, recreated) -> None:
    """When the awaited Job is deleted, `wait_for` should raise WaitError, even if the watch missed the deletion and a
    completed Job of the same name now exists.
    """
    async with serving_a_job() as (server, api):
        uid = server.get(JOBS, "migrate", namespace="shop")["metadata"]["uid"]
        waiting = await begin(api, wait_for_creation=True)
        if missed:
            server.expire_watches()
        server.delete(JOBS, "migrate", namespace="shop")
        if recreated:
            server.create(JOBS, job(status=COMPLETE))
        with pytest.raises(WaitError, match="was deleted") as raised:
            await waiting
    assert (raised.value.reason, raised.value.object.uid) == ("Deleted", uid)
    assert ("final state is unknown" in str(raised.value)) == missed


async def test_replacement_found_by_the_final_list_raises() -> None:
    """When `wait_for` is waiting for a Job and its watch misses that the Job was deleted and recreated, the call should
    still report the replacement with a WaitError. It finds out by listing once more when its timeout expires.
    """
    async with serving_a_job() as (server, api):
        waiting = await begin(api, timeout=30)
        with server.drop_events():
            server.delete(JOBS, "migrate", namespace="shop")
            server.create(JOBS, job(status=COMPLETE))
        with pytest.raises(WaitError, match="deleted and created again"):
            await waiting


async def test_success_just_before_a_deletion_is_not_missed() -> None:
    """When a Job completes and is deleted while a slow condition function is still evaluating an earlier state,
    `wait_for` should return the completed Job.
    """

    async def slowly(obj):
        await asyncio.sleep(10)
        return conditions.job_succeeded(obj)

    async with serving_a_job() as (server, api):
        waiting = await begin(api, slowly)
        set_status(server, COMPLETE)
        server.delete(JOBS, "migrate", namespace="shop")
        assert (await waiting).name == "migrate"


async def test_state_in_the_delete_event_can_meet_the_condition() -> None:
    """When only the object's final state in the DELETED event meets the condition, `wait_for` should succeed."""
    async with serving_a_job() as (server, api):
        version = server.resource_version
        waiting = await begin(api, lambda obj: obj.resource_version != version)
        server.delete(JOBS, "migrate", namespace="shop")
        assert (await waiting).name == "migrate"


@pytest.mark.parametrize("seconds", [0, -3])
async def test_non_positive_timeout_lists_once_without_watching(seconds) -> None:
    """When `timeout` is zero or negative, `wait_for` should check the object with a single LIST and open no watch."""
    async with serving_a_job() as (server, api):
        with pytest.raises(TimeoutError, match="after 0 s: active=1"):
            await wait_for(api, JOBS, "migrate", conditions.job_succeeded, namespace="shop", timeout=seconds)
        set_status(server, COMPLETE)
        assert await wait_for(api, JOBS, "migrate", conditions.job_succeeded, namespace="shop", timeout=seconds)
        assert [one.verb for one in server.requests] == ["list", "list"]


async def test_recheck_period_reevaluates_the_condition_without_requests() -> None:
    """When `wait_for` is given a `recheck_period`, it should call the user's predicate again at that interval, without
    sending additional API requests.
    """
    calls = []

    def cancelled(_):
        calls.append(now())
        if len(calls) == 4:
            raise WaitError("the run was cancelled", "Cancelled")

    async with serving_a_job() as (server, api):
        with pytest.raises(WaitError, match="cancelled") as raised:
            await (await begin(api, cancelled, recheck_period=7))
        assert len(server.requests) == 2
    assert calls[-1] - calls[0] == pytest.approx(21, abs=0.1)
    assert raised.value.object.name == "migrate"


@pytest.mark.parametrize("error", [TimeoutError("mine"), KeyError("status")], ids=repr)
async def test_exception_of_the_condition_propagates_unchanged(error) -> None:
    """When the condition function raises an exception, even a TimeoutError, `wait_for` should propagate it unchanged."""

    def broken(_):
        raise error

    async with serving_a_job() as (_, api):
        with pytest.raises(type(error)) as raised:
            await (await begin(api, broken))
    assert raised.value is error


@pytest.mark.long
async def test_wait_for_decodes_into_the_given_class_or_names_the_invalid_field() -> None:
    """When `wait_for` is given a class such as `model=V1Job`, it should return the object as an instance of that class.
    If decoding fails, it should raise an error that names the invalid field.
    """
    async with serving_a_job() as (server, api):
        theirs = await begin(api, model=V1Job)
        ours = await begin(api, lambda run: run.status.active == 2, model=Run)
        unfit = await begin(api, lambda _: False, model=Run)
        set_status(server, {**COMPLETE, "active": 2})
        assert (await theirs).status.conditions[0].type == "Complete"
        assert await ours == Run(Progress(2))
        set_status(server, {"active": "many"})
        with pytest.raises(QuarantinedError, match=r"status\.active"):
            await unfit
        for seconds in (0, 600):
            with pytest.raises(QuarantinedError, match=r"status\.active"):
                await wait_for(api, JOBS, "migrate", bool, model=Run, namespace="shop", timeout=seconds)


async def test_malformed_object_is_not_reported_as_deleted() -> None:
    """When the API server returns a Job with readable metadata but broken JSON in its spec, `wait_for_deletion` should
    raise an error about the invalid JSON instead of treating the Job as deleted.
    """
    async with serving_a_job() as (server, api):
        raw = b'{"metadata":{"name":"bad","namespace":"shop","uid":"1","resourceVersion":"1"},"spec":tru}'
        server.put_raw(JOBS, "bad", raw, namespace="shop")
        with pytest.raises(QuarantinedError, match="not valid JSON"):
            await wait_for_deletion(api, JOBS, "bad", namespace="shop", timeout=600)


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize("moment", ["before a single look", "before the wait", "while watching", "while polling"])
@pytest.mark.parametrize(
    ("raw", "error", "message"),
    [
        (
            '{"metadata":{"name":"migrate","namespace":"shop","resourceVersion":"%s"},"spec":tru}',
            QuarantinedError,
            "JSON",
        ),
        ('{"metadata":{"name":"migrate","namespace":"shop","resourceVersion":"%s","uid":5}}', TimeoutError, "after"),
    ],
    ids=["malformed without a UID", "unreadable UID"],
)
@pytest.mark.parametrize("for_deletion", [True, False])
async def test_unreadable_uid_is_not_mistaken_for_a_replacement(for_deletion, raw, error, message, moment) -> None:
    """When the awaited object's UID is unreadable, for example a number, `wait_for` and `wait_for_deletion` should not
    conclude that the object was deleted and recreated.
    """
    async with serving_a_job() as (server, api):
        uid = server.get(JOBS, "migrate", namespace="shop")["metadata"]["uid"]

        def corrupt():
            server.put_raw(JOBS, "migrate", lambda version: (raw % version).encode(), namespace="shop")

        if moment == "while polling":
            server.forbid(JOBS, "watch")
        if moment.startswith("before"):
            corrupt()
        else:
            asyncio.get_running_loop().call_later(2, corrupt)
        arguments = {"namespace": "shop", "timeout": 0 if moment == "before a single look" else 60}
        if for_deletion:
            waiting = wait_for_deletion(api, JOBS, "migrate", uid=uid, **arguments)
        else:
            waiting = wait_for(api, JOBS, "migrate", conditions.job_succeeded, **arguments)
        with pytest.raises(error, match=message):
            await waiting


async def test_dict_as_model_raises_type_error() -> None:
    """When `wait_for` is asked to decode objects into plain dicts with `model=dict`, it should raise a TypeError that
    says to omit `model=`. That argument takes a class with declared fields, such as a dataclass.
    """
    async with serving_a_job() as (_, api):
        with pytest.raises(TypeError, match=r"decode= to an informer.*omit model="):
            await wait_for(api, JOBS, "migrate", bool, model=dict, namespace="shop", timeout=0)


async def test_cancellation_leaks_no_watch_or_task() -> None:
    """When a task is cancelled while it awaits `wait_for`, the call should leave no open watch connection and no
    background task.
    """
    async with serving_a_job() as (server, api):
        before = asyncio.all_tasks()
        waiting = await begin(api, timeout=None)
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        await server.wait_until(lambda: not server.open_connections)
        await asyncio.sleep(1)
        assert asyncio.all_tasks() == before


@pytest.mark.quick_cases(14)
@pytest.mark.parametrize(
    ("wrong", "error", "text"),
    [
        ({"name": "shop/migrate"}, ValueError, "pass the name alone"),
        ({"name": ""}, ValueError, "not the name"),
        ({"name": "migrate\n"}, ValueError, "not the name"),
        ({"name": {"metadata": {}}}, TypeError, "name as a string"),
        ({"namespace": ""}, ValueError, "is namespaced"),
        ({"namespace": "Shop"}, ValueError, "not a valid namespace name"),
        ({"resource": NODES}, ValueError, "cluster-scoped"),
        ({"resource": UNSCOPED_JOBS, "namespace": ""}, ValueError, "remove namespaced=False"),
        ({"resource": UNSCOPED_JOBS, "namespace": "", "timeout": 0}, ValueError, "remove namespaced=False"),
        ({"resource": "jobs"}, TypeError, "resource must be a Resource"),
        ({"recheck_period": 0}, ValueError, "must be a positive number"),
        ({"condition": None}, TypeError, "must be a function"),
        ({"condition": "Complete"}, TypeError, "must be a function"),
        (
            {"condition": conditions.has_condition},
            TypeError,
            "must be strings, .* to test an object, write has_condition",
        ),
        ({"condition": lambda _: conditions.has_condition("Complete")}, TypeError, "returned a function"),
        ({"condition": lambda job: (key == "absent" for key in job)}, TypeError, "returned an iterator"),
        ({"condition": lambda _: filter(None, [])}, TypeError, "returned an iterator"),
        ({"condition": conditions.rolled_out}, TypeError, "not a 'Job'"),
        ({"model": Run}, TypeError, "write a condition for your own class"),
    ],
    ids=lambda value: next(iter(value)) if isinstance(value, dict) else "",
)
async def test_invalid_arguments_raise_at_once(wrong, error, text) -> None:
    """When `wait_for` gets an invalid argument, such as the name "shop/migrate" or a namespace for a Node, it should
    raise an explanatory error instead of waiting.
    """
    given = {"resource": JOBS, "name": "migrate", "condition": conditions.job_succeeded}
    given |= {"namespace": "shop", "timeout": 600, **wrong}
    async with serving_a_job() as (_, api):
        with pytest.raises(error, match=text):
            await wait_for(api, given.pop("resource"), given.pop("name"), given.pop("condition"), **given)


async def test_wait_for_deletion_waits_for_finalizers_and_names_them() -> None:
    """When a finalizer keeps a deleted object in Terminating, `wait_for_deletion` should wait until the object is gone.
    If the call times out first, the TimeoutError should name the finalizer.
    """
    async with serving_a_job(finalizers=["example.test/hold"]) as (server, api):
        with pytest.raises(TimeoutError, match="still exists after 3 s: nobody has deleted it"):
            await wait_for_deletion(api, JOBS, "migrate", namespace="shop", timeout=3)
        waiting = asyncio.create_task(wait_for_deletion(api, JOBS, "migrate", namespace="shop", timeout=None))
        server.delete(JOBS, "migrate", namespace="shop")
        with pytest.raises(TimeoutError, match=r"waits for the finalizers example\.test/hold"):
            await wait_for_deletion(api, JOBS, "migrate", namespace="shop", timeout=30)
        assert not waiting.done()
        server.patch(JOBS, "migrate", {"metadata": {"finalizers": None}}, namespace="shop")
        await waiting
        await wait_for_deletion(api, JOBS, "migrate", namespace="shop", timeout=0)


async def test_wait_for_deletion_returns_when_the_object_is_replaced() -> None:
    """When a Job is deleted and recreated under the same name while `wait_for_deletion` waits for it, the call should
    return, because the new UID shows that the original Job is gone.
    """
    async with serving_a_job() as (server, api):
        uid = server.get(JOBS, "migrate", namespace="shop")["metadata"]["uid"]
        waiting = asyncio.create_task(wait_for_deletion(api, JOBS, "migrate", namespace="shop", timeout=30))
        await asyncio.sleep(1)
        with server.drop_events():
            server.delete(JOBS, "migrate", namespace="shop")
            server.create(JOBS, job())
        await waiting
        await wait_for_deletion(api, JOBS, "migrate", namespace="shop", uid=uid, timeout=None)
        with pytest.raises(TypeError, match="uid must be a string"):
            await wait_for_deletion(api, JOBS, "migrate", namespace="shop", uid=7, timeout=None)


@pytest.mark.parametrize("template", ["{uid}\n", "'{uid}'", '"{uid}"', "migrate"])
async def test_malformed_uid_raises_value_error(template) -> None:
    """When `uid` has quotes or a trailing newline from kubectl's output, or is the object's name, `wait_for_deletion`
    should raise ValueError instead of reporting the object as deleted.
    """
    async with serving_a_job() as (server, api):
        uid = template.format(uid=server.get(JOBS, "migrate", namespace="shop")["metadata"]["uid"])
        with pytest.raises(ValueError, match="is not a UID"):
            await wait_for_deletion(api, JOBS, "migrate", namespace="shop", uid=uid, timeout=0)
