"""What is measured: the rows of the page, and the others."""

from typing import Any

from attrs import field, frozen


@frozen
class Row:
    """One line of the table.

    Attributes:
        name: as shown.
        spec: what `tests.bench.worker` is given beside the server.
        peer: the row that it is compared with, run by run.
    """

    name: str
    spec: dict[str, Any] = field(factory=dict)
    peer: str = ""


def _custom(name: str, **spec: Any) -> Row:
    return Row(name, {"row": "informer", "resource": "workloads", **spec}, DYNAMIC.name)


def _pods(name: str, **spec: Any) -> Row:
    return Row(name, {"row": "informer", **spec}, PROTOBUF.name)


DYNAMIC = Row(
    "custom resources: client-go, dynamic",
    {"row": "client-go", "mode": "dynamic", "resource": "workloads"},
)
PROTOBUF = Row("pods: client-go, typed, protobuf", {"row": "client-go", "mode": "protobuf"})
PLAIN = _custom("custom resources: informer")
CHECKED = _custom("custom resources: informer, two checks", checked=True)
PODS = _pods("pods: informer")
UVLOOP = _pods("pods: informer on uvloop", uvloop=True)
BARE_READER = Row("pods: bare aiohttp reader", {"row": "bare reader"}, PROTOBUF.name)

PAIRS = (CHECKED, DYNAMIC, PODS, PROTOBUF, BARE_READER)
TABLE = (
    Row(
        "custom resources: receive and keep the bytes",
        {"row": "floor", "path": "/apis/bench.example.com/v1/workloads"},
        DYNAMIC.name,
    ),
    CHECKED,
    DYNAMIC,
    Row("pods: receive and keep the bytes", {"row": "floor", "path": "/api/v1/pods"}, PROTOBUF.name),
    BARE_READER,
    PODS,
    UVLOOP,
    _pods("pods: informer, `managed_fields=False`", source={"managed_fields": False}),
    _pods("pods: informer, `metadata_only=True`", source={"metadata_only": True}),
    PROTOBUF,
    Row("pods: client-go, typed, JSON", {"row": "client-go", "mode": "json"}, PROTOBUF.name),
    Row("pods: kubernetes-asyncio, `V1Pod` and `Watch`", {"row": "kubernetes-asyncio"}, PROTOBUF.name),
)

STRIPPED = Row(
    "pods: client-go, typed, protobuf, without managedFields",
    {"row": "client-go", "mode": "protobuf", "strip": True},
)
OTHERS = (
    DYNAMIC,
    PROTOBUF,
    STRIPPED,
    Row(
        "pods: informer, `managed_fields=False`",
        {"row": "informer", "source": {"managed_fields": False}},
        STRIPPED.name,
    ),
    Row(
        "pods: informer, metadata only, `managed_fields=False`",
        {"row": "informer", "source": {"metadata_only": True, "managed_fields": False}},
        STRIPPED.name,
    ),
    *(Row(f"{row.name}, streamed", {**row.spec, "streamed": True}, row.name) for row in (DYNAMIC, PROTOBUF)),
    PLAIN,
    Row("custom resources: events of other shards", {**PLAIN.spec, "foreign": 100}, PLAIN.name),
    *(_custom(f"custom resources: two checks, {way}", checked=True, lists=way) for way in ("unpaged", "streamed")),
    *(_custom(f"custom resources: {count} handlers", handlers=count) for count in (10, 100)),
    _custom("custom resources: 5 indexes", indexes=5),
    *(_pods(f"pods: decoded to {types}", decode=types) for types in ("msgspec", "attrs", "V1Pod")),
    Row("pods: kubernetes, its informer", {"row": "kubernetes"}),
)

CLUSTER = (
    Row("pods, `managed_fields=False`", {"row": "informer", "source": {"managed_fields": False}}),
    *(
        Row(
            f"the same, shard {index} of 4",
            {"row": "informer", "source": {"managed_fields": False}, "shard": [index, 4]},
        )
        for index in range(4)
    ),
)

_TWICE = {"row": "informer", "lists": "unpaged", "relist": True}
LARGE_OBJECTS = (
    Row("Secrets of 250 kB", {**_TWICE, "resource": "secrets"}),
    Row("… with a `decode` that keeps only the name", {**_TWICE, "resource": "secrets", "decode": "name"}),
    Row("… in client-go, dynamic", {"row": "client-go", "mode": "dynamic", "resource": "secrets"}),
)
MANY_OBJECTS = (
    Row("Custom resources with two checks", {**CHECKED.spec, "relist": True}),
    Row("… with `managed_fields=False`", {**CHECKED.spec, "relist": True, "source": {"managed_fields": False}}),
    Row("… in client-go, dynamic", DYNAMIC.spec),
    Row("Pods with `metadata_only=True`", {**PODS.spec, "relist": True, "source": {"metadata_only": True}}),
    Row("… in client-go, whole pods as protobuf", PROTOBUF.spec),
)

IN_THREAD = (
    Row("`blocking.connect()`", {"row": "in a thread", "way": "blocking alone"}),
    Row("With the official client", {"row": "in a thread", "way": "blocking"}),
    Row("… and `model=V1Pod`", {"row": "in a thread", "way": "blocking with a model"}),
    Row("Official `Watch`", {"row": "in a thread", "way": "watch"}),
    Row("Official informer", {"row": "in a thread", "way": "official informer"}),
)
"""Programs without an event loop, whose main thread is idle."""
ONE_POD_RUNS = 3
"""How often each of them is started with a single pod, whatever `--runs` says. Such a run is short, and varies more."""


def busy(row: Row) -> Row:
    """Return a row of `IN_THREAD` with a main thread that runs Python code throughout."""
    return Row(f"{row.name}, busy", {**row.spec, "busy": True})


def switching(row: Row) -> Row:
    """Return `busy(row)` in a process that has called `sys.setswitchinterval(0.001)`."""
    return Row(f"{row.name}, busy, switching", {**busy(row).spec, "switch_seconds": 0.001})


COUNTED = (BARE_READER, PODS, PLAIN, CHECKED)
"""The rows whose instructions callgrind counts; Go programs do not run in it."""

QUIET, RATES = 50, (500, 2_000)
"""Events a second."""
SUSTAINED = 600
"""The highest rate that a real API server sustains for every client on the two cores of the published figures.

Above it, the latency measures the server's backlog instead of the client.
"""
READS = (10, 1_000, 10_000, 100_000)
QUARANTINED = (1, 100, 1_000, 10_000)
KEYS = (10, 1_000, 100_000, 1_000_000)
