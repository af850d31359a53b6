"""`StatusView`: reads the conditions and counters of an object, whichever class represents that object."""

import re
import shlex
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Self

from attrs import frozen

from informer._core.invalid.problems import excerpt
from informer._core.objects import KubeObject, make_key
from informer._models.introspection.classes import is_generated

_MESSAGE_CHARACTERS = 300
_DECIMAL_INT64 = re.compile(r"0|[1-9][0-9]{0,18}")


@frozen(repr=False)
class StatusView:
    """The parts of an object that describe its progress, as JSON values.

    The status of a custom resource can have any shape, so a part that is missing or has the wrong type reads as empty.

    Attributes:
        kind: The object's kind, or an empty string if it is unknown. Items of a list often lack it (kubernetes#3030).
    """

    kind: str
    metadata: Mapping[str, Any]
    spec: Mapping[str, Any]
    status: Mapping[str, Any]

    @classmethod
    def of(cls, obj: object) -> Self:
        """Read a `KubeObject`, a dict, or an instance of a client's class. None reads as an empty object.

        Raises:
            TypeError: The object may not have all the fields that the server sent, or is a watch event.
        """
        whole: Mapping[str, Any]
        if obj is None:
            whole = {}
        elif isinstance(obj, KubeObject):
            whole = obj.to_dict()
        elif isinstance(obj, Mapping):
            whole = obj
        elif is_generated(type(obj)):
            whole = {"kind": _kind_of_class(type(obj)), **_as_json(obj)}
        else:  # A class that does not declare `observedGeneration` would make an outdated status look current.
            raise TypeError(
                f"informer.conditions cannot read a {type(obj).__name__}; it needs a KubeObject (what you get without"
                " model=), a dict or a client's class such as V1Job."
                " Omit model=, or write a condition for your own class"
            )
        metadata = mapping(whole.get("metadata"))
        if "resource_version" in metadata:
            raise TypeError(
                "this dict has snake_case keys, as from a client's to_dict(); pass the object without calling to_dict()"
            )
        if not metadata and "object" in whole:
            raise TypeError('this dict is a watch event; pass event["object"]')
        return cls(str(whole.get("kind") or ""), metadata, mapping(whole.get("spec")), mapping(whole.get("status")))

    @property
    def key(self) -> str:
        """The object's `namespace/name`, or its name if it is cluster-scoped."""
        return make_key(self.metadata.get("namespace") or "", self.metadata.get("name") or "")

    @property
    def terminating(self) -> bool:
        """Whether the object is being deleted."""
        return bool(self.metadata.get("deletionTimestamp"))

    @property
    def conditions(self) -> list[Mapping[str, Any]]:
        """The entries of `status.conditions`."""
        return mappings(self.status.get("conditions"))

    @property
    def partition(self) -> int:
        """The number of a StatefulSet's pods, counted from the lowest ordinal, that its controller does not update."""
        partition = mapping(mapping(self.spec.get("updateStrategy")).get("rollingUpdate")).get("partition")
        return partition if isinstance(partition, int) else 0

    @property
    def is_rolling_back_partition(self) -> bool:
        """Whether a partitioned StatefulSet is back at its current revision, but some pod does not run that revision.

        The pods below the partition then count as updated too, so the counters cannot show whether the other pod is
        above the partition and about to be replaced, or below it. This is False if the partition covers every pod.
        """
        revision = self.status.get("updateRevision")
        if not revision or revision != self.status.get("currentRevision"):
            return False
        replicas = self.count("replicas")
        return 0 < self.partition < replicas and self.count("updatedReplicas") < replicas

    def condition(self, condition_type: str) -> Mapping[str, Any]:
        """Return the condition of this type, or an empty dict. Case is ignored, as in `kubectl wait`."""
        return next((one for one in self.conditions if str(one.get("type")).lower() == condition_type.lower()), {})

    def count(self, field: str) -> int:
        """Return a counter of the status. The API server omits most counters while they are 0."""
        value = self.status.get(field)
        return value if isinstance(value, int) else 0

    def is_outdated(self, report: Mapping[str, Any]) -> bool:
        """Return whether the status, or one of its conditions, states that it is about an older generation."""
        generation = self.metadata.get("generation")
        if not isinstance(generation, int):
            return False
        for source in (report, self.status):
            observed = source.get("observedGeneration")
            if isinstance(observed, int):
                return observed < generation
            # Argo Rollouts writes the generation as a string, and before 0.10 it wrote a hash of the spec. A hash that
            # happens to have only digits is greater than the generation, so it is ignored, as Argo itself ignores it.
            if isinstance(observed, str) and _DECIMAL_INT64.fullmatch(observed) and int(observed) <= generation:
                return int(observed) < generation
        return False

    def container_problems(self) -> list[str]:
        """Describe each container of a pod that is waiting to start or has exited with an error."""
        problems = []
        for field in ("initContainerStatuses", "containerStatuses"):
            for container in mappings(self.status.get(field)):
                name = excerpt(str(container.get("name")))
                state = mapping(container.get("state"))
                if "waiting" in state:
                    problems.append(f"container {name} is waiting{explanation(mapping(state['waiting']))}")
                if failure := _failed_exit(state):
                    problems.append(f"container {name} {failure}")
                elif not container.get("ready") and (failure := _failed_exit(mapping(container.get("lastState")))):
                    problems.append(f"container {name} previously {failure}")
        return problems

    def where_to_look(self) -> list[str]:
        """Name the commands that show what a workload's status does not, such as an image that cannot be pulled."""
        labels = mapping(mapping(self.spec.get("selector")).get("matchLabels"))
        if not labels or "template" not in self.spec or self.terminating:
            return []
        selector = ",".join(f"{key}={value}" for key, value in labels.items())
        hints = [f"for the state of its pods, run {self._describe('pods', '-l', selector)}"]
        # A Deployment has a condition for pods that a quota or a webhook rejects. These kinds only get an Event.
        if self.kind in {"Job", "StatefulSet", "DaemonSet"}:
            name = str(self.metadata.get("name"))
            hints.append(f"if a pod is missing, run {self._describe(self.kind.lower(), name)}")
        return hints

    def _describe(self, kind: str, *arguments: str) -> str:
        command = ["kubectl", "describe", kind, "-n", str(self.metadata.get("namespace")), *arguments]
        return f"`{excerpt(shlex.join(command), 1000)}`"


def _failed_exit(state: Mapping[str, Any]) -> str:
    """Describe how a container exited with an error, or return an empty string if it did not."""
    terminated = mapping(state.get("terminated"))
    if not terminated.get("exitCode"):
        return ""
    # The message is omitted, because it can be the end of the container's log.
    return f"exited with {excerpt(str(terminated['exitCode']))}{explanation({'reason': terminated.get('reason')})}"


def explanation(report: Mapping[str, Any]) -> str:
    """Return the reason and message of a condition or a state as ` (Reason: message)`, or an empty string."""
    text = ": ".join(str(report[field]) for field in ("reason", "message") if report.get(field))
    return f" ({excerpt(text, _MESSAGE_CHARACTERS)})" if text else ""


def mapping(value: object) -> Mapping[str, Any]:
    """Return a JSON object unchanged, and an empty dict for any other value."""
    return value if isinstance(value, Mapping) else {}


def mappings(value: object) -> list[Mapping[str, Any]]:
    """Return the JSON objects in a list, and an empty list for any other value."""
    return [item for item in value if isinstance(item, Mapping)] if isinstance(value, list) else []


def _kind_of_class(cls: type) -> str:
    """Return the kind in the name of a client's class, such as `V1Job`, or an empty string for any other name."""
    named = re.fullmatch(r"V\d+(?:(?:alpha|beta)\d+)?([A-Z]\w+)", cls.__name__)
    return named[1] if named else ""


def _as_json(value: Any) -> Any:
    """Convert an instance of a client's class back into JSON values. Such a class uses None for an absent field."""
    if isinstance(value, list):
        return [_as_json(item) for item in value]
    if isinstance(value, datetime):
        return value.isoformat()
    if is_generated(type(value)):
        fields = {key: getattr(value, name) for name, key in type(value).attribute_map.items()}
        return {key: _as_json(field) for key, field in fields.items() if field is not None}
    return value
