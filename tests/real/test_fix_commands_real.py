"""Fix commands work as printed and change only the invalid value, for generated objects and every validator."""

import copy
import dataclasses
import functools
import importlib
import json
import operator
import random
import re
import shlex
import shutil
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any, Literal, NamedTuple

import attrs
import msgspec
import pytest

from informer import ApiListerWatcher, Duration, Quantity, checks, scan
from informer._core.invalid import fix_commands
from informer._core.invalid.problems import Path, Problem
from informer._core.invalid.quarantined import QuarantinedObject
from informer.checks._by_name import CheckOption
from tests.clients import CLIENTS
from tests.real.clusters import Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]

ABSENT = object()
UNMISTAKABLE = {"1h", "90s", "10Gi", "25%", "http", "YmFy", "2030-01-31T12:00:00Z"}
KEYS = ["plain", "example.test/gpu", "a~b", "it's $HOME", "0"]


class Sort(NamedTuple):
    """A sort of field: its `--check`, its type hint, its schema, and values."""

    check: str
    hint: Any
    schema: dict[str, Any]
    good: list[Any]
    bad: list[Any]


TEXT = {"type": "string"}
SORTS = {
    "wait": Sort("duration", Duration, TEXT | {"format": "duration"}, ["1h", "90s"], ["1", "", 5, "soon <&>"]),
    "size": Sort("quantity", Quantity, TEXT | {"pattern": "^[0-9]+(Gi)?$"}, ["10Gi", "2"], ["10GB", True, ["1"]]),
    "at": Sort("timestamp", datetime, TEXT | {"format": "date-time"}, ["2030-01-31T12:00:00Z"], ["today", [2030]]),
    "text": Sort("string", str, TEXT, ["5", "true", "a: b, c"], [5, False, {"a": "b"}]),
    "count": Sort("int32", int, {"type": "integer", "format": "int32"}, [3, -1], ["three", 1.5, [3]]),
    "long": Sort("integer", int, {"type": "integer"}, [2**53 + 1], ["\U0001f600", "x" * 200]),
    "share": Sort("number", float, {"type": "number"}, [0.5, 2], ["half", {"a": None}]),
    "on": Sort("boolean", bool, {"type": "boolean"}, [True, False], ["maybe", 7]),
    "port": Sort("int-or-string", int | str, {"x-kubernetes-int-or-string": True}, [80, "25%", "http"], [1.5, [80]]),
    "mode": Sort("enum", Literal["On", "1"], TEXT | {"enum": ["On", "1"]}, ["On", "1"], ["on", 1]),
    "key": Sort("base64", bytes, TEXT | {"format": "byte"}, ["YmFy", "1234"], [5, {"a": 1}]),
    "tags": Sort("array", list[str], {"type": "array", "items": TEXT}, [["a", "b c"], []], ["a", {"a": "b"}]),
    "sets": Sort("object", dict[str, int], {"type": "object"}, [{"a": 1}], ["a=1", [1]]),
}
PLAIN = {name: sort for name, sort in SORTS.items() if sort.hint not in {Duration, Quantity}}


def refuse(instance: Any) -> Any:
    """A validator of a whole class, which no single value satisfies."""
    if getattr(instance, "low", 0) > getattr(instance, "high", 0):
        raise ValueError("low is above high")
    return instance


def make_class(library: str, name: str, hints: dict[str, Any]) -> Any:
    if library == "attrs":
        members = {one: attrs.field(type=hint) for one, hint in hints.items()}
        return attrs.make_class(name, members, class_body={"__attrs_post_init__": refuse})
    if library == "dataclasses":
        return dataclasses.make_dataclass(name, hints.items(), namespace={"__post_init__": refuse})
    if library == "msgspec":
        return msgspec.defstruct(name, hints.items(), namespace={"__post_init__": refuse})
    pydantic = pytest.importorskip("pydantic")
    validators = {"whole": pydantic.model_validator(mode="after")(refuse)}
    return pydantic.create_model(name, __validators__=validators, **{one: (hint, ...) for one, hint in hints.items()})


def model_of(library: str, sorts: dict[str, Sort]) -> Any:
    make = functools.partial(make_class, library)
    fields = make("Fields", {name: sort.hint for name, sort in sorts.items()})
    maps = make("Maps", {name: dict[str, sort.hint] for name, sort in sorts.items()})
    spec = make(
        "Spec", {"one": fields, "many": list[fields], "maps": maps, "range": make("Range", {"low": int, "high": int})}
    )
    return make("Widget", {"spec": spec, "status": fields})


def by_checks() -> dict[str, Any]:
    places = ["spec.one.{}", "spec.many[*].{}", "spec.maps.{}[*]", "status.{}"]
    return {
        "checks": [
            CheckOption.of(sort.check, place.format(name), sort.schema.get("enum", ())).check
            for name, sort in SORTS.items()
            for place in places
        ]
    }


def by_schema() -> dict[str, Any]:
    def members(**properties: Any) -> dict[str, Any]:
        return {"type": "object", "properties": properties, "required": [*properties]}

    fields = members(**{name: sort.schema for name, sort in SORTS.items()})
    maps = members(**{name: {"type": "object", "additionalProperties": sort.schema} for name, sort in SORTS.items()})
    spec = members(one=fields, many={"type": "array", "items": fields}, maps=maps)
    version = {"name": "v1", "schema": {"openAPIV3Schema": members(spec=spec, status=fields)}}
    return {"checks": [checks.schema({"spec": {"versions": [version]}})]}


def by_decoder(library: str) -> dict[str, Any]:
    model = model_of(library, PLAIN)
    decode = msgspec.json.Decoder(model).decode if library == "msgspec" else model.model_validate_json
    return {"decode": lambda obj: decode(obj.raw)}


LIBRARIES = ["attrs", "dataclasses", "msgspec", "pydantic"]
JUDGES: dict[str, tuple[Callable[[], dict[str, Any]], dict[str, Sort]]] = {
    "checks": (by_checks, SORTS),
    "schema": (by_schema, SORTS),
    **{f"model={one}": (lambda one=one: {"model": model_of(one, SORTS)}, SORTS) for one in LIBRARIES},
    **{f"decode={one}": (functools.partial(by_decoder, one), PLAIN) for one in ("msgspec", "pydantic")},
}


def at(tree: Any, path: Path) -> Any:
    return functools.reduce(operator.getitem, path, tree)


def spoilt(good: dict[str, Any], faults: dict[Path, Any]) -> dict[str, Any]:
    bad = copy.deepcopy(good)
    for (*parents, last), value in faults.items():
        if value is ABSENT:
            del at(bad, parents)[last]
        else:
            at(bad, parents)[last] = value
    return bad


def generated(
    chance: random.Random, sorts: dict[str, Sort], *, required: bool
) -> Iterator[tuple[Any, dict[Path, Any]]]:
    """Good objects with their faults. Each sort is bad once as a member, in a list and in a map."""

    def fields() -> dict[str, Any]:
        return {name: chance.choice(sort.good) for name, sort in sorts.items()}

    places = [(name, place) for name in sorts for place in range(3)]
    chance.shuffle(places)
    while places:
        maps = {name: {key: chance.choice(sort.good) for key in KEYS} for name, sort in sorts.items()}
        spec = {"one": fields(), "many": [fields(), fields()], "maps": maps, "range": {"low": 1, "high": 2}}
        faults = {}
        for name, place in [places.pop() for _ in range(min(len(places), chance.randint(1, 5)))]:
            member = chance.choice([("spec", "one"), ("spec", "one"), ("status",)])
            path = [
                (*member, name),
                ("spec", "many", chance.randrange(2), name),
                ("spec", "maps", name, chance.choice(KEYS)),
            ]
            faults[path[place]] = chance.choice(sorts[name].bad + [ABSENT] * (required and place < 2))
        yield {"spec": spec, "status": fields()}, faults


def pasted(entry: QuarantinedObject, good: Any) -> Iterator[str]:
    """The commands with the right values in front, as the manual says: a text as it is, anything else as JSON."""
    paths = dict.fromkeys(problem.path for problem in entry.problems)
    values = [value if isinstance(value := at(good, path), str) else json.dumps(value) for path in paths]
    named = dict(zip(fix_commands.variables(entry), values, strict=True))
    for command in entry.fix_commands():
        for name, path in zip(named, paths, strict=True):
            # Where a number may be right too, the shell's message says how to write a text that looks like something else.
            if re.search(rf"{name}:\?[^}}]*looks like JSON", command) and named[name] not in UNMISTAKABLE:
                named[name] = json.dumps(at(good, path))
        yield "".join(f"{name}={shlex.quote(value)}; " for name, value in named.items()) + command


def expected_gap(faults: dict[Path, Any]) -> str:
    """A patch that replaces a non-empty object tests the resourceVersion, which a patch of the spec would have changed."""
    in_spec = any(path[0] == "spec" for path in faults)
    objects = [value for path, value in faults.items() if path[0] == "status" and isinstance(value, dict)]
    # The status is written with a merge patch, which stores no null.
    if in_spec and any(member is not None for one in objects for member in one.values()):
        return "no fix command for the status yet: fix the other fields, and then scan again"
    return ""


async def fix_all(core: Cluster, cases: list[tuple[Any, dict[Path, Any]]], judge: dict[str, Any]) -> None:
    resource, namespace = await core.widgets(), await core.namespace()
    await core.discovered(resource)
    for number, (good, faults) in enumerate(cases):
        bad = spoilt(good, faults)
        await core.create(resource, {"metadata": {"name": f"{number}", "namespace": namespace}, "spec": bad["spec"]})
        await core.patch(resource, f"{number}", {"status": bad["status"]}, namespace=namespace, subresource="status")
    source = ApiListerWatcher(core.client, resource)
    for _ in range(5):  # msgspec names one fault at a time
        if not (found := (await scan(source, **judge)).bad):
            break
        for entry in found:
            faults, reported = cases[int(entry.name)][1], {problem.path for problem in entry.problems}
            assert reported <= faults.keys(), entry.summary
            assert fix_commands.gap(entry) == expected_gap({path: faults[path] for path in reported}), entry.summary
        commands = [command for entry in found for command in pasted(entry, cases[int(entry.name)][0])]
        await core.shell("\n".join(f"( {command} ) || exit" for command in commands))
    for number, (good, faults) in enumerate(cases):
        stored = await core.get(resource, f"{number}", namespace=namespace)
        assert json.dumps({part: stored[part] for part in good}, sort_keys=True) == json.dumps(good, sort_keys=True), (
            faults
        )


@pytest.mark.parametrize("name", JUDGES)
async def test_suggested_kubectl_commands_repair_invalid_fields(core: Cluster, name: str) -> None:
    """When `scan` finds objects with invalid fields, it should suggest kubectl commands to repair them. Running those
    commands with the correct values filled in should fix the fields and change nothing else.
    """
    judge, sorts = JUDGES[name]
    await fix_all(core, [*generated(random.Random(name), sorts, required=name != "checks")], judge())


PIECES = [
    *'\\\\""\'`$!&*#,:{}[]% \té\U0001f600',
    r"\b",
    r"\n",
    r"\u0041",
    '","other":"',
    ", ",
    ": ",
    " #",
    "$(id)",
    "-n",
    "on",
]


@pytest.mark.parametrize("shell", [one for one in ("sh", "bash", "zsh", "ksh") if shutil.which(one)])
async def test_arbitrary_string_is_stored_as_typed(core: Cluster, shell: str) -> None:
    """When `scan` suggests a kubectl command to fix an invalid field and the user fills in an arbitrary string, the
    command should write exactly that string to the field. It may fail only if the string has a control character.
    """
    chance = random.Random(shell)
    resource, namespace = await core.widgets(), await core.namespace()
    await core.discovered(resource)
    places: list[tuple[Path, Any]] = [
        (("spec", "user"), ()),
        (("spec", "users", 0), ()),
        (("spec", "user"), ("integer",)),
    ]
    texts = [r"DOMAIN\bob", 'x","other":"y', "5\n5", "a\n", "a\r"]
    texts += ["".join(chance.choices(PIECES, k=6)) + "x" for _ in range(3)]
    cases = [(text, *place) for text in texts for place in places]
    before = {"spec": {"user": False, "users": [False]}}
    for number in range(len(cases)):
        await core.create(resource, {"metadata": {"name": f"{number}", "namespace": namespace}, **before})

    def check(obj: Any) -> list[Problem]:
        _, path, other = cases[int(obj.name)]
        return [Problem(path, "false", "no text", expected_types=("string", *other))]

    found = (await scan(ApiListerWatcher(core.client, resource), checks=[check])).bad
    script = [
        f"( VALUE={shlex.quote(cases[int(one.name)][0])}; {one.fix_commands()[0]} ) || echo refused {one.name}."
        for one in found
    ]
    printed = await core.shell(shlex.join([shell, "-c", "\n".join(script)]))
    for number, (text, path, _) in enumerate(cases):
        refused = f"refused {number}." in printed
        stored = await core.get(resource, f"{number}", namespace=namespace)
        assert stored["spec"] == (before if refused else spoilt(before, {path: text}))["spec"], text
        assert not (refused and text.isprintable()), text


@pytest.mark.parametrize("client", CLIENTS)
async def test_commands_restore_an_object_with_a_client_model(core: Cluster, client: str) -> None:
    """When invalid fields keep an object from decoding into a Kubernetes client's `V1Pod` class, the library should
    suggest kubectl commands that repair the object once the correct values are filled in.
    """
    chance = random.Random(client)
    container = {"name": "a", "args": ["1"], "tty": True, "ports": [{"containerPort": 80}]}
    container |= {"resources": {"limits": {"cpu": "1", "example.test/gpu": "2"}}}
    good = {
        "spec": {"containers": [container], "hostIPC": False, "priority": 5, "nodeSelector": {"a/b": "true", "c": "d"}},
        "status": {"podIP": "10.0.0.1", "startTime": "2030-01-31T12:00:00Z"},
    }
    first = ("spec", "containers", 0)
    bad: dict[Path, list[Any]] = {
        (*first, "name"): [5],
        (*first, "args"): ["1", {"a": "b"}],
        (*first, "tty"): ["yes", 1],
        (*first, "ports", 0, "containerPort"): ["http", 1.5],
        (*first, "resources", "limits", "example.test/gpu"): [[2], True],
        ("spec", "hostIPC"): ["false"],
        ("spec", "priority"): ["5"],
        ("spec", "nodeSelector", "a/b"): [True],
        ("status", "podIP"): [["10.0.0.1"]],
        ("status", "startTime"): ["today", 0],
    }
    paths = chance.sample([*bad], len(bad))
    cases = [(good, {path: chance.choice(bad[path]) for path in paths[start : start + 2]}) for start in range(0, 10, 2)]
    await fix_all(core, cases, {"model": importlib.import_module(f"{client}.client").V1Pod})


@pytest.mark.parametrize("name", [name for name in JUDGES if "=" in name])
async def test_scan_suggests_no_kubectl_patch_that_would_overwrite_valid_fields(core: Cluster, name: str) -> None:
    """When a user's validator rejects the nested object `spec.range` as a whole, `scan` should report it without
    suggesting a kubectl command to replace it, because that would overwrite its valid fields too.
    """
    judge, sorts = JUDGES[name]
    good, _ = next(generated(random.Random(name), sorts, required=False))
    resource, namespace = await core.widgets(), await core.namespace()
    bad = spoilt(good, {("spec", "range", "low"): 9})
    await core.create(resource, {"metadata": {"name": "a", "namespace": namespace}, "spec": bad["spec"]})
    await core.patch(resource, "a", {"status": bad["status"]}, namespace=namespace, subresource="status")
    (entry,) = (await scan(ApiListerWatcher(core.client, resource), **judge())).bad
    assert ([problem.path for problem in entry.problems], entry.fix_commands()) == ([("spec", "range")], ())
    assert "no fix command for spec.range" in fix_commands.gap(entry)
