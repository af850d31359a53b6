"""The pods to evict, in whatever form the caller has them, and which of them a drain must leave alone."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, Protocol, Self, TypeAlias

from attrs import field, frozen

FINISHED: Final = frozenset({"Succeeded", "Failed"})
SHOWN_PODS: Final = 5
"""A text for a status condition names so many pods."""

_NAMESPACE: Final = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
_CAMEL: Final = re.compile(r"(?<=[a-z0-9])(?=[A-Z])")


class _Identified(Protocol):
    """An object of an informer, or a `PodRef`."""

    @property
    def name(self) -> str: ...
    @property
    def namespace(self) -> str: ...
    @property
    def uid(self) -> str: ...


class _Model(Protocol):
    """A client's model, such as `V1Pod`."""

    @property
    def metadata(self) -> Any: ...


PodLike: TypeAlias = Mapping[str, Any] | _Identified | _Model
"""A pod as people have it: an informer's object, a client's `V1Pod`, a dict or a `PodRef`."""


@frozen(kw_only=True)
class PodRef:
    """One pod, told from a later pod of the same name by its uid. Compares by identity.

    Attributes:
        name: `metadata.name`.
        namespace: `metadata.namespace`.
        uid: `metadata.uid`.
        terminating: It has a deletion timestamp.
        labels: Its labels, which tell the budgets that protect it; None if unknown. Not part of equality, as the rest.
        phase: `status.phase`; empty if unknown. Budgets do not protect pods that are pending or finished.
        ready: Whether its Ready condition is true; None if unknown.

    Raises:
        ValueError: No namespace can have this name. The server would answer 404, which reads like "the pod is gone".
        TypeError: The namespace is not a text.
    """

    name: str
    namespace: str = field()
    uid: str
    terminating: bool = False
    labels: Mapping[str, str] | None = field(default=None, eq=False, repr=False)
    phase: str = field(default="", eq=False, repr=False)
    ready: bool | None = field(default=None, eq=False, repr=False)

    @namespace.validator
    def _one_namespace(self, _: object, value: object) -> None:
        if not isinstance(value, str):
            raise TypeError(f"the namespace of pod {self.name!r:.300} is the name of one namespace, not {value!r:.200}")
        if not _NAMESPACE.fullmatch(value):
            raise ValueError(
                f"the namespace of pod {self.name!r:.300} is {value!r:.200}, which no namespace can be called"
            )

    @classmethod
    def of(cls, pod: PodLike, /) -> Self:
        """Make a reference from an informer's object, a client's `V1Pod` or a dict.

        Raises:
            ValueError: It is not a pod, or has no name, namespace or uid. Without a uid the wrong pod could be evicted.
        """
        if isinstance(pod, cls):
            return pod
        kind = read(pod, "kind")
        if isinstance(kind, str) and kind not in ("", "Pod"):
            raise ValueError(f"a pod is needed, not a {kind}")
        namespace, name, uid = identity(pod)
        for what, value in (("name", name), ("namespace", namespace), ("uid", uid)):
            if not value:
                raise ValueError(
                    f"the pod {namespace}/{name} has no {what}: an eviction needs its name, namespace and uid"
                )
        status = read(pod, "status")
        phase = read(status, "phase")
        return cls(
            name=name,
            namespace=namespace,
            uid=uid,
            terminating=read(pod, "metadata", "deletionTimestamp") is not None,
            labels=_labels(pod),
            phase=phase if isinstance(phase, str) else "",
            ready=None if status is None else _ready(status),
        )

    @property
    def key(self) -> str:
        """`namespace/name`."""
        return f"{self.namespace}/{self.name}"


def pods_to_evict(
    pods: Iterable[PodLike], /, *, force: bool = False, delete_emptydir_data: bool = False
) -> list[PodRef]:
    """Return the pods of a node that `kubectl drain --ignore-daemonsets` would evict.

    Pods of DaemonSets would be back at once, and static pods cannot be evicted: both are left out. Pods that a drain would
    lose for good are refused, with all the others, as kubectl does.

    Args:
        pods: The pods that run on the node, whole, as an informer or a client returns them.
        force: Also evict pods without a controller. Nothing creates them again.
        delete_emptydir_data: Also evict pods with an emptyDir volume. Its data is lost.

    Raises:
        ValueError: A pod has no controller or has an emptyDir volume, and the argument that allows it is not set.
        TypeError: A pod is a `PodRef`, which does not know its controller.
    """
    chosen: list[PodRef] = []
    lost: dict[str, list[str]] = {}
    for pod in pods:
        if isinstance(pod, PodRef):
            raise TypeError(f"pods_to_evict needs whole pods; a PodRef such as {pod.key} does not know its controller")
        ref = PodRef.of(pod)
        if stays(pod):
            continue
        for what, flag in losses(pod, force=force, delete_emptydir_data=delete_emptydir_data):
            lost.setdefault(f"{what} ({flag}=True evicts them)", []).append(ref.key)
        chosen.append(ref)
    if lost:
        raise ValueError("; ".join(f"refuse to evict pods {why}: {', '.join(sorted(lost[why]))}" for why in lost))
    return chosen


def stays(pod: PodLike) -> bool:
    """Return whether no drain evicts the pod: it is static, or a running one of a DaemonSet."""
    if "kubernetes.io/config.mirror" in (read(pod, "metadata", "annotations") or {}):
        return True
    return is_daemon(pod)


def is_daemon(pod: PodLike) -> bool:
    """Return whether it is a pod of a DaemonSet that has not finished."""
    return _controller(pod) == "DaemonSet" and not _finished(pod)


def losses(pod: PodLike, *, force: bool, delete_emptydir_data: bool) -> Iterator[tuple[str, str]]:
    """Yield each reason why an eviction would lose something for good, with the argument that accepts the loss."""
    if _finished(pod):
        return
    if not force and _controller(pod) is None:
        yield "without a controller", "force"
    if not delete_emptydir_data and _has_emptydir(pod):
        yield "with an emptyDir volume", "delete_emptydir_data"


def _finished(pod: PodLike) -> bool:
    return _text(read(pod, "status", "phase")) in FINISHED


def _controller(pod: PodLike) -> str | None:
    """The kind of what creates the pod again."""
    for owner in read(pod, "metadata", "ownerReferences") or ():
        if read(owner, "controller"):
            return str(read(owner, "kind"))
    return None


def _has_emptydir(pod: PodLike) -> bool:
    return any(read(volume, "emptyDir") is not None for volume in read(pod, "spec", "volumes") or ())


def _ready(status: Any) -> bool:
    conditions = read(status, "conditions")
    for condition in conditions if isinstance(conditions, Sequence) else ():
        if read(condition, "type") == "Ready":
            return bool(read(condition, "status") == "True")
    return False


def _labels(pod: Any) -> Mapping[str, str] | None:
    metadata = read(pod, "metadata")
    if metadata is None:
        return None
    found = read(metadata, "labels")
    return found if isinstance(found, Mapping) else {}


# ---------------------------------------------------------------- any object, in any form


def read(holder: Any, *path: str) -> Any:
    """Return the value at a path of camelCase names, or None where it is absent.

    Reads dicts, client models, which spell the names in snake_case, and an informer's objects.
    """
    for name in path:
        holder = _step(holder, name)
        if holder is None:
            return None
    return holder


def identity(holder: Any) -> tuple[str, str, str]:
    """Return namespace, name and uid, empty where absent: from `metadata`, or from an informer's object itself."""
    return tuple(
        _text(read(holder, "metadata", name)) or _text(read(holder, name)) for name in ("namespace", "name", "uid")
    )  # type: ignore[return-value]  # three names, three texts


def _step(holder: Any, name: str) -> Any:
    snake = _CAMEL.sub("_", name).lower()
    if isinstance(holder, Mapping) and not hasattr(holder, "metadata"):  # an informer's object has it decoded already
        return holder.get(name, holder.get(snake))
    for attribute in (name, snake):
        if (value := getattr(holder, attribute, None)) is not None and not callable(value):
            return value
    if hasattr(type(holder), "__getitem__") and not isinstance(holder, (str, bytes, list, tuple)):
        try:
            return holder[name]
        except (KeyError, TypeError):
            return None
    return None


def _text(value: Any) -> str:
    return value if isinstance(value, str) else ""
