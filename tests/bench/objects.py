"""Generated objects, written as a real API server writes them: pods in JSON and protobuf, and custom resources.

`pod.json` and `pod.pb` are one pod of 5 kB as kube-apiserver 1.20 answered with it, but for its resource version, which has ten
digits like those of an old cluster. Its numbers of several nines are replaced by those of each object.
"""

import base64
import json
import random
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Protocol

from attrs import define

FIRST_VERSION = 1_000_000_000
_TEAMS, _NODES = 100, 500
_NINES = (
    (b"0c5e2d1a-7b3f-4c68-9e10-999999999999", b"%(uid)b"),
    (b"9999999999", b"%(version)010d"),
    (b"9999999", b"%(number)07d"),
    (b"team-999", b"team-%(team)03d"),
    (b"worker-999", b"worker-%(node)03d"),
)


def name(number: int) -> str:
    """What object `number` is called."""
    return f"checkout-5f7d9c6b88-{number:07d}"


def namespace(number: int) -> str:
    """Where object `number` lives."""
    return f"team-{number % _TEAMS:03d}"


def uid(number: int) -> str:
    """The uid of object `number`, as random as real ones: those that resemble each other would fall into one shard."""
    text = f"{(number + 1) * 0x9E3779B97F4A7C15F39CC0605CEDC835 % (1 << 128):032x}"
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


class Template:
    """The bytes of one object, to be filled with the numbers of others. All have the same length."""

    def __init__(self, sample: bytes) -> None:
        self.size = len(sample)
        text = sample.replace(b"%", b"%%")
        for nines, placeholder in _NINES:
            text = text.replace(nines, placeholder)
        self._text = text

    def fill(self, number: int, version: int) -> bytes:
        """Object `number` at a resource version."""
        values = {b"number": number, b"version": version, b"team": number % _TEAMS, b"node": number % _NODES}
        return self._text % {**values, b"uid": uid(number).encode()}


class Format(Protocol):
    """How a kind of objects is written in one content type.

    Attributes:
        content_type: of a list; a watch adds `;stream=watch` to protobuf.
        item: an object as it stands in a list.
        separator: what is between two of them.
        events: an event by its type; BOOKMARK is the one at the end of a streaming list.
    """

    content_type: str
    item: Template
    separator: bytes
    events: Mapping[str, Template]

    def around(self, count: int, meta: Mapping[str, Any]) -> tuple[bytes, bytes]:
        """What a list of so many objects has before the first and after the last."""
        ...


_EVENTS = ("ADDED", "MODIFIED")
_MARK = {"k8s.io/initial-events-end": "true"}


@define
class JsonFormat:
    """JSON: `sort` puts members in alphabetical order and names the kind of each item, as custom resources have it."""

    api_version: str
    kind: str
    sort: bool
    item: Template
    events: Mapping[str, Template]
    content_type: str = "application/json"
    separator: bytes = b","

    @classmethod
    def of(cls, api_version: str, kind: str, content: Mapping[str, Any], *, sort: bool = False) -> JsonFormat:
        """The format of objects with this content."""
        kinds = {"kind": kind, "apiVersion": api_version}
        mark = {**kinds, "metadata": {"resourceVersion": "9999999999", "annotations": _MARK}}
        texts = {type_: _encode({**kinds, **content}, sort) for type_ in _EVENTS} | {"BOOKMARK": _encode(mark, sort)}
        events = {type_: Template(b'{"type":"%b","object":%b}\n' % (type_.encode(), texts[type_])) for type_ in texts}
        return cls(api_version, kind, sort, Template(_encode({**(kinds if sort else {}), **content}, sort)), events)

    def around(self, count: int, meta: Mapping[str, Any]) -> tuple[bytes, bytes]:
        """See `Format`. The empty list of items is the only one in the text."""
        whole = {"kind": f"{self.kind}List", "apiVersion": self.api_version, "metadata": meta, "items": []}
        before, after = _encode(whole, self.sort).split(b"[]")
        return before + b"[", b"]" + after + b"\n"


@define
class ProtobufFormat:
    """Protobuf in the envelope that Kubernetes puts around it; for built-in kinds only."""

    kind: str
    item: Template
    events: Mapping[str, Template]
    content_type: str = "application/vnd.kubernetes.protobuf"
    separator: bytes = b""

    @classmethod
    def of(cls, kind: str, content: bytes) -> ProtobufFormat:
        """The format of objects with this content."""
        entry = b"".join(_field(number, text.encode()) for number, text in enumerate(next(iter(_MARK.items())), 1))
        mark = _field(1, _field(6, b"9999999999") + _field(12, entry))
        samples = {**dict.fromkeys(_EVENTS, content), "BOOKMARK": mark}
        events = {type_: Template(cls._event(type_, kind, samples[type_])) for type_ in samples}
        return cls(kind, Template(_field(2, content)), events)

    @staticmethod
    def _event(type_: str, kind: str, content: bytes) -> bytes:
        before, after = _envelope(kind, len(content))
        event = _field(1, type_.encode()) + _field(2, _field(1, before + content + after))
        return len(event).to_bytes(4, "big") + event

    def around(self, count: int, meta: Mapping[str, Any]) -> tuple[bytes, bytes]:
        """See `Format`. The length of the whole list stands before it."""
        version, token = meta["resourceVersion"].encode(), meta.get("continue", "").encode()
        head = _field(1, _field(1, b"") + _field(2, version) + _field(3, token))
        before, after = _envelope(f"{self.kind}List", len(head) + count * self.item.size)
        return before + head, after


def _envelope(kind: str, size: int) -> tuple[bytes, bytes]:
    """What is before and after a message of so many bytes: its kind, and two empty fields."""
    kinds = _field(1, _field(1, b"v1") + _field(2, kind.encode()))
    return b"k8s\0" + kinds + b"\x12" + _varint(size), _field(3, b"") + _field(4, b"")


def _field(number: int, data: bytes) -> bytes:
    return _varint(number << 3 | 2) + _varint(len(data)) + data


def _varint(value: int) -> bytes:
    parts = bytearray()
    while value > 0x7F:
        parts.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes([*parts, value])


def _encode(value: Any, sort: bool) -> bytes:
    return json.dumps(value, separators=(",", ":"), sort_keys=sort).encode()


def _read_pod() -> tuple[dict[str, Any], bytes]:
    here = Path(__file__).parent
    pod = json.loads((here / "pod.json").read_bytes())
    return {member: pod[member] for member in ("metadata", "spec", "status")}, (here / "pod.pb").read_bytes()


_POD, _PROTOBUF = _read_pod()
# The two durations are what the checks of degraded mode read.
_WORKLOAD = {**_POD, "spec": {**_POD["spec"], "nodeDrainTimeout": "10m", "nodeVolumeDetachTimeout": "1h30m"}}

PODS = JsonFormat.of("v1", "Pod", _POD)
PODS_PROTOBUF = ProtobufFormat.of("Pod", _PROTOBUF)
PODS_METADATA = JsonFormat.of("meta.k8s.io/v1", "PartialObjectMetadata", {"metadata": _POD["metadata"]})
WORKLOADS = JsonFormat.of("bench.example.com/v1", "Workload", _WORKLOAD, sort=True)
_RELEASE = base64.b64encode(random.Random(0).randbytes(185_000)).decode()
SECRETS = JsonFormat.of("v1", "Secret", {"metadata": _POD["metadata"], "data": {"release": _RELEASE}})
