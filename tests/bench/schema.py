"""`python -m tests.bench.schema`: the CPU time of `checks.schema` for a valid object, as a multiple of `json.loads`."""

import json
from typing import Any

from informer import KubeObject, checks
from tests.bench.objects import FIRST_VERSION, WORKLOADS
from tests.bench.reads import per_call

_TYPES = {str: "string", int: "integer", bool: "boolean", float: "number"}


def schema_of(*values: Any) -> dict[str, Any]:
    """Return a schema that declares every field of these values, so that nothing is pruned instead of checked."""
    match values[0]:
        case dict():
            names = dict.fromkeys(name for value in values for name in value)
            members = {name: schema_of(*[value[name] for value in values if name in value]) for name in names}
            return {"type": "object", "properties": members}
        case list():
            return {"type": "array", "items": schema_of(*[item for value in values for item in value] or [{}])}
        case None:
            return {"nullable": True, "x-kubernetes-preserve-unknown-fields": True}
        case scalar:
            return {"type": _TYPES[type(scalar)]}


def line(containers: int) -> str:
    """Measure a workload with this many containers, and return its line of the table."""
    value = json.loads(WORKLOADS.item.fill(0, FIRST_VERSION))
    value["spec"]["containers"] *= containers
    check = checks.schema({"spec": {"versions": [{"name": "v1", "schema": {"openAPIV3Schema": schema_of(value)}}]}})
    obj = KubeObject.parse(json.dumps(value).encode())
    assert not list(check(obj))
    calls = (lambda: list(check(obj)), lambda: json.loads(obj.raw))
    ours, plain = map(min, zip(*[[per_call(call) for call in calls] for _ in range(3)], strict=True))  # in turns
    return f"{len(obj.raw):>8,}{ours:>20.0f}{plain:>17.0f}{ours / plain:>8.1f}"


if __name__ == "__main__":
    print(f"{'bytes':>8}{'checks.schema, µs':>20}{'json.loads, µs':>17}{'ratio':>8}")
    print(line(1), line(30), sep="\n")
