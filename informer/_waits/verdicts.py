"""`wait_for` and `wait_for_deletion`: turn the observations of one object into a result or an exception."""

# ruff: noqa: ASYNC109 - a timeout is part of the error's text

import inspect
import re
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import timedelta
from typing import Any, overload

from attrs import define, evolve

from informer._cache.instances import instance_of
from informer._client.adapters.api_client import find_api_client
from informer._client.http.transport import CallsApi
from informer._core.arguments import as_optional_seconds, require_takes
from informer._core.errors import QuarantinedError, WaitError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject, is_recreated
from informer._core.redaction.hidden_variables import hiding_variables
from informer._core.resource import Resource
from informer._waits.summary import summarize
lazy from informer._waits.observer import Absent, Observation, Observer


@overload
async def wait_for(
    api_client: CallsApi,
    resource: Resource,
    name: str,
    condition: Callable[[KubeObject], object],
    /,
    *,
    namespace: str = "",
    timeout: float | timedelta | None,
    wait_for_creation: bool = False,
    recheck_period: float | timedelta | None = None,
) -> KubeObject: ...
@overload
async def wait_for[T](
    api_client: CallsApi,
    resource: Resource,
    name: str,
    condition: Callable[[T], object],
    /,
    *,
    model: type[T],
    namespace: str = "",
    timeout: float | timedelta | None,
    wait_for_creation: bool = False,
    recheck_period: float | timedelta | None = None,
) -> T: ...
async def wait_for(
    api_client: CallsApi,
    resource: Resource,
    name: str,
    condition: Callable[[Any], object],
    /,
    *,
    model: type[Any] | None = None,
    namespace: str = "",
    timeout: float | timedelta | None,
    wait_for_creation: bool = False,
    recheck_period: float | timedelta | None = None,
) -> Any:
    """Wait until a condition is true of one object, and return the object in that state.

    The wait lists and watches only this object, and retries failed requests with exponential backoff. It needs the
    RBAC verbs `list` and `watch`, which may be restricted by `resourceNames`. Without `watch`, it lists every 5 s.

    It also polls an API without resource versions, such as `metrics.k8s.io`. If there is a timeout, only success ends
    such a wait early: a missing object or an exception from the condition counts only at the timeout.

    Each wait holds a connection, so use one informer for thousands of objects. If a wait has to poll, and
    `ttlSecondsAfterFinished` removes a successful Job between two lists, it raises `WaitError` with the reason
    `Deleted`.

    Args:
        api_client: A client from `informer.connect`, an `ApiClient` of `kubernetes_asyncio` or `kubernetes.aio`, or an
            API object such as `BatchV1Api`.
        resource: The object's resource, such as `informer.resources.JOBS`.
        name: The object's name.
        condition: A function or coroutine function, such as `conditions.job_succeeded`. It is called with the current
            state and then with each new state, including the final state of a deleted object, and never with None.
            Its exceptions propagate, so it can end the wait by raising `WaitError`. The timeout does not interrupt it.
        model: The class whose instances the condition receives and the wait returns, such as `V1Job` or your own
            dataclass. The default is `KubeObject`.
        namespace: The object's namespace. It is required for a namespaced resource.
        timeout: The number of seconds to wait, or None to wait indefinitely. With 0 or less, the object is checked
            once. At the timeout, a state that may be outdated is listed once more, which can take another 10 s.
        wait_for_creation: If True, wait for an object that does not exist yet, instead of raising `WaitError`.
        recheck_period: Also call the condition whenever the object has not changed for this many seconds, for a
            condition that depends on something else, such as a cancelled run. The object must exist.

    Returns:
        The first state for which the condition was true.

    Raises:
        WaitError: The condition will never be true. The object has failed, does not exist (reason `NotFound`), or was
            deleted (reason `Deleted`). A new object with the same name does not count as the same object.
        TimeoutError: The condition is not true yet. The message says what the object is waiting for.
        SyncError: The object could not be read. Either the server kept rejecting the first list, as with 403 or an
            unknown resource, or the server was unavailable at the timeout.
        QuarantinedError: The object does not fit `model`, or is not valid JSON.
        TypeError: An argument has the wrong type, or the condition is for another kind of object.
        ValueError: The name or namespace is invalid or missing, or `recheck_period` is not positive.
    """
    api = find_api_client(api_client, instead="informer.blocking.wait_for")
    require_condition(condition)
    timeout = as_optional_seconds(timeout, "timeout")
    recheck_period = as_optional_seconds(recheck_period, "recheck_period")
    if recheck_period is not None and recheck_period <= 0:
        raise ValueError(
            f"recheck_period must be a positive number of seconds, or None for never, not {recheck_period!r}"
        )
    observer = Observer(api, resource, name, namespace, model)
    wait = _ConditionWait(observer.subject, condition, wait_for_creation)
    with hiding_variables(resource):
        if await observer.run(wait.decide, timeout, recheck_period, preview=wait.preview):
            return instance_of(wait.latest)
    progress = "it does not exist" if wait.latest is None else summarize(wait.latest, resource)
    raise TimeoutError(f"{observer.subject} has not met the condition {_after(timeout)}: {progress}")


async def wait_for_deletion(
    api_client: CallsApi,
    resource: Resource,
    name: str,
    /,
    *,
    namespace: str = "",
    uid: str = "",
    timeout: float | timedelta | None,
) -> None:
    """Wait until an object is gone, or until another object has taken its name. This does not delete the object.

    If the object does not exist, this returns at once. It needs the RBAC verbs `list` and `watch`, which may be
    restricted by `resourceNames`. Without `watch`, it lists every 5 s.

    Args:
        api_client: A client from `informer.connect`, an `ApiClient` of `kubernetes_asyncio` or `kubernetes.aio`, or an
            API object such as `CoreV1Api`.
        resource: The object's resource, such as `informer.resources.PODS`.
        name: The object's name.
        namespace: The object's namespace. It is required for a namespaced resource.
        uid: The UID of the object. By default, the wait is about the object that has the name when the wait starts.
            Pass the UID if the object may have been recreated by then, like a pod of a StatefulSet.
        timeout: The number of seconds to wait, or None to wait indefinitely. With 0 or less, the object is checked
            once. At the timeout, a state that may be outdated is listed once more, which can take another 10 s.

    Raises:
        TimeoutError: The object still exists. The message names the finalizers that it is waiting for.
        SyncError: The object could not be read. Either the server kept rejecting the first list, as with 403 or an
            unknown resource, or the server was unavailable at the timeout.
        QuarantinedError: The object is not valid JSON.
        TypeError: An argument has the wrong type.
        ValueError: The name or namespace is invalid or missing, or `uid` is not a UID.
    """
    api = find_api_client(api_client, instead="informer.blocking.wait_for_deletion")
    timeout = as_optional_seconds(timeout, "timeout")
    _require_uid(uid, name)
    observer = Observer(api, resource, name, namespace)
    wait = _DeletionWait(uid)
    if await observer.run(wait.decide, timeout):
        return
    assert wait.latest is not None
    being_deleted = wait.latest.metadata.deletion_timestamp is not None
    progress = summarize(wait.latest, resource) if being_deleted else "nobody has deleted it"
    raise TimeoutError(f"{observer.subject} still exists {_after(timeout)}: {progress}")


@define(eq=False)
class _ConditionWait:
    """The state of one call of `wait_for`.

    Attributes:
        uid: The UID of the object, or an empty string until it has been seen.
        latest: The latest state of the object, or None until the object has been seen.
    """

    subject: str
    condition: Callable[[Any], object]
    wait_for_creation: bool
    uid: str = ""
    latest: KubeObject | None = None

    async def decide(self, seen: Observation) -> bool:
        """Return whether the condition is met, or raise if it never will be."""
        if isinstance(seen, Absent):
            return await self._decide_absent(seen.final_state)
        self.uid = self.uid or seen.uid
        if is_recreated(self.uid, seen.uid):
            raise self._deleted("was deleted and created again")
        if isinstance(seen, QuarantinedObject):
            raise QuarantinedError(seen)
        return await self._is_met(seen)

    async def preview(self, seen: Observation) -> bool:
        """Return whether the condition is met. Otherwise ignore this observation, even if `decide` would raise.

        An API without resource versions computes its objects, so the metrics of a running pod, for example, can be
        missing or incomplete for a while.
        """
        trial = evolve(self)
        try:
            met = await trial.decide(seen)
        except Exception:  # noqa: BLE001 - if the cause lasts, `decide` raises it at the timeout
            return False
        if met:
            self.latest = trial.latest
        return met

    async def _decide_absent(self, final_state: KubeObject | None) -> bool:
        if self.latest is None:
            if self.wait_for_creation:
                return False
            raise WaitError(f"{self.subject} does not exist; to wait for it, pass wait_for_creation=True", "NotFound")
        if final_state is None:
            raise self._deleted("was deleted, and its final state is unknown")
        # The final state can be new, for example if the queue has merged the changes behind a slow condition.
        if await self._is_met(final_state):
            return True
        raise self._deleted("was deleted")

    async def _is_met(self, state: KubeObject) -> bool:
        self.latest = state
        try:
            result = self.condition(instance_of(state))
            if inspect.isawaitable(result):
                result = await result
        except WaitError as error:
            if error.object is None:
                error.object = instance_of(state)
            raise
        return _is_true(result)

    def _deleted(self, how: str) -> WaitError:
        return WaitError(f"{self.subject} {how}", "Deleted", instance_of(self.latest))


@define(eq=False)
class _DeletionWait:
    """The state of one call of `wait_for_deletion`.

    Attributes:
        uid: The UID of the object. If the caller gave none, it is empty until the object has been seen.
        latest: The latest state of the object, or None until the object has been seen.
    """

    uid: str
    latest: KubeObject | None = None

    async def decide(self, seen: Observation) -> bool:
        """Return whether the object is gone."""
        if isinstance(seen, Absent):
            return True
        self.uid = self.uid or seen.uid
        if is_recreated(self.uid, seen.uid):
            return True
        if isinstance(seen, QuarantinedObject):
            raise QuarantinedError(seen)
        self.latest = seen
        return False


def require_condition(condition: Callable[[Any], object] | None) -> None:
    """Raise a TypeError unless the condition is a function of one argument."""
    if condition is None:
        raise TypeError("the condition must be a function, such as conditions.job_succeeded, not None")
    require_takes(condition, 1, "the condition")


def _is_true(result: object) -> bool:
    """Return the truth of a condition's result. Reject results that are truthy by mistake, and would end the wait."""
    if inspect.isfunction(result):
        raise TypeError(
            "the condition must return True or False, but it returned a function; call that with the object, as in"
            ' has_condition("Ready")(obj)'
        )
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(
            "the condition returned a coroutine that is never awaited; add the missing `await`,"
            " or with the blocking API call only synchronous functions"
        )
    if isinstance(result, Iterator | AsyncIterator):
        raise TypeError("the condition returned an iterator, which is always true; pass it to any() or all()")
    return bool(result)


def _require_uid(uid: object, name: str) -> None:
    """Reject a value that differs from every UID, because the wait would succeed at once."""
    if not isinstance(uid, str):
        raise TypeError(f"uid must be a string, not a {type(uid).__name__}")
    if uid and (uid == name or re.search(r"""[\s'"]""", uid)):
        raise ValueError(f"{uid!r:.200} is not a UID; pass the object's metadata.uid, without quotes or whitespace")


def _after(timeout: float | None) -> str:
    return f"after {max(timeout or 0, 0):g} s"
