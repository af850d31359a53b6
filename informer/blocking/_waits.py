"""The blocking forms of `wait_for` and `wait_for_deletion`. They run the asyncio functions on a private event loop."""

from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Any, overload

from informer._client.http.transport import CallsApi
from informer._core.concurrency.loop_thread import CallBack
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._waits import verdicts
from informer.blocking._callbacks import require_plain
from informer.blocking._connection import Client, run


@overload
def wait_for(
    client: Client,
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
def wait_for[T](
    client: Client,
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
def wait_for(
    client: Client,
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
        client: An `ApiClient` of the package `kubernetes`, an API object such as `BatchV1Api`, or the result of
            `blocking.connect`.
        resource: The object's resource, such as `informer.resources.JOBS`.
        name: The object's name.
        condition: A function such as `conditions.job_succeeded`. It is called with the current state and then with
            each new state, including the final state of a deleted object, and never with None. It runs in the calling
            thread and may block; the timeout does not interrupt it. Its exceptions propagate, so it can end the wait
            by raising `WaitError`.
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
        ConfigError: The client has a setting that cannot be honored.
        InformerError: The connection was closed before or during the wait.
        TypeError: An argument has the wrong type, or the condition is for another kind of object.
        ValueError: The name or namespace is invalid or missing, or `recheck_period` is not positive.
    """
    verdicts.require_condition(condition)
    require_plain(condition, "the condition")

    async def wait(api: CallsApi, call_back: CallBack) -> Any:
        return await verdicts.wait_for(
            api,
            resource,
            name,
            partial(call_back, condition),
            model=model,  # type: ignore[arg-type]  # the overloads hide the default, None
            namespace=namespace,
            timeout=timeout,
            wait_for_creation=wait_for_creation,
            recheck_period=recheck_period,
        )

    return run(client, wait)


def wait_for_deletion(
    client: Client,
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
        client: An `ApiClient` of the package `kubernetes`, an API object such as `CoreV1Api`, or the result of
            `blocking.connect`.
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
        ConfigError: The client has a setting that cannot be honored.
        InformerError: The connection was closed before or during the wait.
        TypeError: An argument has the wrong type.
        ValueError: The name or namespace is invalid or missing, or `uid` is not a UID.
    """

    async def wait(api: CallsApi, _: CallBack) -> None:
        await verdicts.wait_for_deletion(api, resource, name, namespace=namespace, uid=uid, timeout=timeout)

    run(client, wait)
