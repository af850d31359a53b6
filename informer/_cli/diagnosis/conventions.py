"""Infers a field's likely type from its name and its schema, based on common conventions of Kubernetes APIs.

The argument `fault` is the type that the decoder expected, named like a kind of `--check`, such as `duration`.
"""

import re
from collections.abc import Sequence

from informer._core.structural_schema import INT_OR_STRING, Schema
from informer.checks._crd_schema import schema_at, types_of

type Names = Sequence[str | int | None]

_NAMES = {
    "duration": r"(?i:ttl|timeout|interval|duration|period|delay|after|before|window|maxage|expiry|deadline|frequency)$",
    "quantity": r"(?i:cpu|memory|storage|size|sizelimit|capacity)$",
    "timestamp": r"(?i:time|timestamp|date|until|since)$|At$",
    "base64": r"(?i:data|bundle|certificate)$",
}
_FORMATS = {"duration": "duration", "timestamp": "date-time", "base64": "byte"}
_DESCRIPTIONS = {
    "duration": r"time\.Duration|ParseDuration|Go(?:lang)? duration",
    "quantity": r"resource\.Quantity",
    "timestamp": r"RFC ?3339",
}
_OWN_UNITS = re.compile(
    r"\b[0-9]+[dwy]\b|\bh\W{1,8}d\b|(?i:unit|suffix|support|accept|exten)[^.]{0,80}\b(?:days?|weeks?|d|w)\b"
)
_STRING_MAPS = {"annotations", "labels", "matchLabels", "nodeSelector"}
_TIMES = {"creationTimestamp", "lastHeartbeatTime", "lastProbeTime", "lastTransitionTime", "lastUpdateTime"}
_INTS_OR_STRINGS = re.compile(r"(?i:port|maxSurge|maxUnavailable|minAvailable)$")
_SHARED_PARTS = re.compile(r"(?i:template|containers|affinity|volumes|resources|storage)$")


def _last_two(path: Names) -> tuple[str, str]:
    """Return the last field name of a path, and the name of the map, list or struct that contains the value."""
    names = ["", "", *(step for step in path if isinstance(step, str))]
    return names[-1], names[-2] if isinstance(path[-1], str) else names[-1]


def name_suggests(fault: str, path: Names) -> bool:
    """Return whether fields with this name usually have the type that the decoder expected."""
    name, holder = _last_two(path)
    if fault == "string":
        return holder in _STRING_MAPS
    if fault == "quantity" and holder in {"limits", "requests"}:
        return True
    return fault in _NAMES and bool(re.search(_NAMES[fault], name))


def name_shows(fault: str, path: Names) -> bool:
    """Return whether the field has the expected type in Kubernetes' own structs, which custom resources often embed."""
    name, holder = _last_two(path)
    if fault == "quantity":
        return holder in {"limits", "requests"} and "resources" in path[-3:-1]
    return fault == "timestamp" and name in _TIMES


def may_be_text_or_number(path: Names, value: bytes) -> bool:
    """Return whether a value such as `port: http` or `cpu: 1` is in a field that often accepts strings and numbers."""
    if _INTS_OR_STRINGS.search(_last_two(path)[0]):
        return bool(re.fullmatch(rb'[0-9]+|"(?![0-9]+").*', value))
    return name_suggests("quantity", path) and bool(re.match(rb'"?[0-9]', value))


def is_shared(trail: Names) -> bool:
    """Return whether many kinds have this field path, as with `spec.template.spec.containers.env`."""
    return bool(_SHARED_PARTS.search(str(trail[1])))


def is_any_field(steps: Names) -> bool:
    """Return whether a path starts with `spec[*]` or `status[*]`, and so covers unrelated fields of different types."""
    return tuple(steps[:2]) in {("spec", None), ("status", None)}


def declares_map_keys(schema: Schema) -> bool:
    """Return whether a schema's properties look like the keys of a Go map, such as MPIJob's `Launcher` and `Worker`.

    Every property must be capitalized, because a struct normally has fields that start in lower case, even if some are
    acronyms such as `TLS`. Every property must also be an object, because a struct without JSON tags has only
    capitalized fields. A property without a `type`, such as a free-form one, counts as an object.
    """
    names = schema["properties"]
    types = {json_type for name in names for json_type in types_of(schema_at(schema, [name]))}
    return all(name[:1].isupper() for name in names) and types <= {"object"}


def shows_the_type(fault: str, path: Names, value: bytes) -> bool:
    """Return whether a valid value is evidence of the field's type.

    Some values are valid by coincidence: `0` is a duration, and a Java heap size of `512m` is a quantity.
    """
    units = rb"[KMGTPE]i|m" if _last_two(path)[0].lower().endswith("cpu") else rb"[KMGTPE]i"
    telling = {"duration": rb'".*[smh]"', "quantity": rb'"[0-9.]+(?:%b)"' % units, "base64": rb'"[^"]{16}.*'}
    return bool(re.fullmatch(telling.get(fault, b".*"), value, re.DOTALL))


def schema_suggests(fault: str, schema: Schema) -> bool:
    """Return whether the schema suggests the type `fault`, which is duration, quantity, timestamp or base64."""
    return fault in _NAMES and bool(
        schema.get("format", "") == _FORMATS.get(fault)
        or fault in str(schema.get("description", "")).lower()
        or names_the_parser(fault, schema)
        or (fault == "quantity" and schema.get(INT_OR_STRING) and "KMGTPE" in schema.get("pattern", ""))
    )


def names_the_parser(fault: str, schema: Schema) -> bool:
    """Return whether a field's description names the Go type or the standard that parses it.

    `format: duration` is not enough, because that format allows `1w` and Go does not.
    """
    return fault in _DESCRIPTIONS and bool(re.search(_DESCRIPTIONS[fault], str(schema.get("description", ""))))


def has_own_units(schema: Schema) -> bool:
    """Return whether a field's description mentions units that Go durations lack, such as days or weeks."""
    return bool(_OWN_UNITS.search(str(schema.get("description", ""))))


def is_type_of(type_name: str, field: str) -> bool:
    """Return whether a type seems to be named after a field, like `EnvVar` for `env` or `ContainerPort` for `ports`."""
    stem = re.sub(r"(?:ies|y|s)$", "", field.lower()).removesuffix("data")  # So that `metadata` matches `ObjectMeta`.
    return len(stem) > 2 and stem in type_name.rpartition(".")[2].lower()
