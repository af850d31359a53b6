import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml
from attrs import frozen
from hypothesis import given, settings
from hypothesis import strategies as st

from informer import checks
from informer._core.invalid import fix_commands
from informer._core.invalid.problems import Path as FieldPath
from informer._core.invalid.problems import Problem
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from tests import patches
from tests.processes import CHILD_SECONDS

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")
NOW = datetime(2026, 11, 29, tzinfo=UTC)
DURATION, QUANTITY, INT_OR_STRING = (
    check("spec").expected for check in (checks.duration, checks.quantity, checks.int_or_string)
)
DRAIN = Problem(("spec", "nodeDrainTimeout"), '"1"', "missing unit", DURATION)


def entry(
    *problems: Problem, resource: Resource = NODEPOOLS, key: str = "clusters/pool-a", version: str = "7"
) -> QuarantinedObject:
    meta = KubeObject(b'{"metadata":{"name":"x"}}', "x").metadata
    return QuarantinedObject(resource, key, "u1", version, problems, NOW, NOW, 1, meta)


def payload(command: str) -> object:
    words = shlex.split(command)
    return patches.read(words[words.index("-p") + 1])


def test_command_patches_only_the_invalid_field():
    """When an object has an invalid duration, `fix_commands()` should return a kubectl patch for only that field, which
    takes the new value from `$VALUE`.
    """
    (command,) = entry(DRAIN).fix_commands()
    assert command == (
        "kubectl patch nodepools.v1beta1.hypershift.openshift.io pool-a -n clusters --type=merge"
        """ -p '{"spec":{"nodeDrainTimeout":"'"${VALUE:?a duration such as 10m}"'"}}'"""
    )


@pytest.mark.parametrize(
    ("resource", "key", "start"),
    [
        (
            Resource.parse("pods.v1"),
            "team-a/web-0",
            ["kubectl", "patch", "pods", "web-0", "-n", "team-a", "--type=merge"],
        ),
        (Resource.parse("nodes.v1"), "n1", ["kubectl", "patch", "nodes", "n1", "--type=merge"]),
        (
            Resource("example.test", "v1", "gadgets", namespaced=False),
            "g",
            ["kubectl", "patch", "gadgets.v1.example.test", "g", "--type=merge"],
        ),
        (
            Resource("example.test", "v1", "widgets"),
            "a/b",
            ["kubectl", "patch", "widgets.v1.example.test", "b", "-n", "a", "--type=merge"],
        ),
    ],
)
def test_command_addresses_the_object_as_kubectl_does(resource, key, start):
    """When `fix_commands()` suggests a patch for an invalid object, it should name the object in kubectl's syntax, such
    as `pods web-0 -n team-a` or `nodes n1`.
    """
    (command,) = entry(DRAIN, resource=resource, key=key).fix_commands()
    assert shlex.split(command)[: len(start)] == start


def test_one_command_for_the_spec_and_one_for_the_status():
    """When an object has invalid fields in both its spec and its status, the library should suggest two `kubectl patch`
    commands to fix them: one for the spec and one with `--subresource=status`.
    """
    status = Problem(("status", "lastSeen"), "0", "no string", "time")
    first, second = entry(status, DRAIN, Problem(("spec", "size"), '""', "empty", QUANTITY)).fix_commands()
    assert payload(first) == {"spec": {"nodeDrainTimeout": "$VALUE2", "size": "$VALUE3"}}
    assert "--subresource=status" not in shlex.split(first)
    assert "--subresource=status" in shlex.split(second)
    assert payload(second) == {"status": {"lastSeen": "$VALUE1"}}
    assert len(entry(status).fix_commands()) == 1


def test_status_command_that_tests_the_version_waits_for_the_spec():
    """When the command for the spec would change the resourceVersion that the command for the status tests, only the
    first should be offered, with a note. A person should get `kubectl edit`.
    """
    status = Problem(("status", "lastSeen"), '{"seconds":1}', "no string", "time")
    both = entry(status, DRAIN)
    assert [payload(command) for command in both.fix_commands()] == [{"spec": {"nodeDrainTimeout": "$VALUE2"}}]
    assert "scan again" in fix_commands.gap(both)
    assert [command.split()[1] for command in fix_commands.advice(both).commands] == ["edit", "edit"]
    assert payload(entry(status).fix_commands()[0])[0] == VERSION


def guarded(path: str, value: object, new: object, op: str = "replace") -> list[dict[str, object]]:
    return [{"op": "test", "path": path, "value": value}, {"op": op, "path": path, "value": new}]


ANY = "$VALUE"
VERSION = {"op": "test", "path": "/metadata/resourceVersion", "value": "7"}


@pytest.mark.parametrize(
    ("problem", "patch"),
    [
        (Problem(("spec", "groups", 1, "tenant"), "0", "no", "str"), guarded("/spec/groups/1/tenant", 0, ANY)),
        (Problem(("spec", "ports", 1), "null", "no", "int"), guarded("/spec/ports/1", None, ANY)),
        (Problem(("spec", "limits", "example.test/gpu"), '"two"', "no", "q"), guarded("/spec/limits/example.test~1gpu", "two", ANY)),
        (Problem(("spec", "a~b"), "false", "no"), guarded("/spec/a~0b", False, ANY)),
        (Problem(("spec", "groups"), '{"name":"g0"}', "no", "array"), [VERSION, {"op": "replace", "path": "/spec/groups", "value": ANY}]),
        (Problem(("spec", "x/y"), "9007199254740993", "no"), guarded("/spec/x~1y", 9007199254740993, ANY)),
        (Problem(("spec", "x/y"), "", "missing"), [{"op": "add", "path": "/spec/x~1y", "value": ANY}]),
        (Problem(("spec", "x", 1, "y"), "", "missing"), [VERSION, {"op": "add", "path": "/spec/x/1/y", "value": ANY}]),
        (Problem(("spec", "x", 1), "", "?"), [VERSION, {"op": "replace", "path": "/spec/x/1", "value": ANY}]),
        (Problem(("spec", "x", 1), '"' + "y" * 500 + '"', "long"), [VERSION, {"op": "replace", "path": "/spec/x/1", "value": ANY}]),
        (Problem(("spec", "x", 1), "1" * 50, "big"), [VERSION, {"op": "replace", "path": "/spec/x/1", "value": ANY}]),
        (Problem(("spec", "x", 1), "1e400", "big"), [VERSION, {"op": "replace", "path": "/spec/x/1", "value": ANY}]),
        (Problem(("spec", "x", 1), '{"a":[null]}', "no"), [VERSION, {"op": "replace", "path": "/spec/x/1", "value": ANY}]),
        (Problem(("spec", "x", 1), "NaN", "odd"), [VERSION, {"op": "replace", "path": "/spec/x/1", "value": ANY}]),
        (Problem(("spec", "x", 1), '"\U0001f600"', "emoji"), [VERSION, {"op": "replace", "path": "/spec/x/1", "value": ANY}]),
        (Problem(("spec", "x", 1), '"\ud800"', "odd"), [VERSION, {"op": "replace", "path": "/spec/x/1", "value": ANY}]),
    ],
)  # fmt: skip
def test_json_patch_replaces_an_unsafe_merge_patch(problem, patch):
    """When a merge patch cannot safely repair an invalid field, such as one list item, the library should suggest
    `kubectl patch --type=json`. Before overwriting a value, the patch should test that value or the resourceVersion.
    """
    (command,) = entry(problem).fix_commands()
    assert "--type=json" in shlex.split(command)
    assert payload(command) == patch


NO_TEXT = [
    "int",
    "int | null",
    "int >= 0",
    "float <= 1.5",
    "int that's a multiple of 2",
    "array of length >= 1",
    "int | float",
    "bool",
    "object",
    "integer",
    "boolean",
    "number",
    "array",
    "an object",
    "a list or an object",
    "a number up to 10",
    "a number from -1",
    "a multiple of 0.5",
    "at most 5 items",
    "at least 1 members",
]


@pytest.mark.quick_cases(14)
@pytest.mark.parametrize("value", [3, True, {"a": 1}, [1], 1.5, None], ids=repr)
@pytest.mark.parametrize("expected", NO_TEXT)
@pytest.mark.parametrize("path", [("spec", "replicas"), ("spec", "list", 0)], ids=["merge", "json"])
def test_non_string_value_is_not_quoted(path: FieldPath, expected: str, value: object):
    """When the library suggests a `kubectl patch` that sets a number, object or list field from the shell variable
    `$VALUE`, the patch should contain that value without quotes.
    """
    (command,) = entry(Problem(path, '"3"', "no", expected)).fix_commands()
    patch = json.loads(patches.fill(shlex.split(command)[-1], json.dumps(value)))
    assert (patch["spec"]["replicas"] if isinstance(patch, dict) else patch[-1]["value"]) == value


@pytest.mark.quick_cases(17)
@pytest.mark.parametrize(
    ("expected", "either"),
    [("str", False), ("string", False), (DURATION, False), (QUANTITY, False), ('one of "A", "B"', False),
     ("at most 5 characters", False), ("str | null", True), ("int | str", True), (INT_OR_STRING, True), ("", True),
     ("object name", True), ("int, or so", True), ('int","x":"y', True), ("an int>", True), ("number: 1", True)],
)  # fmt: skip
@pytest.mark.parametrize("path", [("spec", "size"), ("spec", "list", 0)], ids=["merge", "json"])
def test_string_value_is_quoted(path: FieldPath, expected: str, either: bool):
    """When the library suggests a `kubectl patch` that sets a string field from the shell variable `$VALUE`, the patch
    should contain that value as a quoted JSON string.
    """
    (command,) = entry(Problem(path, "0", "no", expected)).fix_commands()
    patch = json.loads(patches.fill(shlex.split(command)[-1], '"a"' if either else "a"))
    assert (patch["spec"]["size"] if isinstance(patch, dict) else patch[-1]["value"]) == "a"
    assert ("looks like JSON" in command) is either


def test_field_name_with_an_emoji_uses_a_merge_patch():
    """When the library suggests a `kubectl patch` command to repair a field whose name contains an emoji, it should use
    a merge patch, because kubectl cannot read that name in a JSON patch.
    """
    (command,) = entry(
        Problem(("spec", "limits", "\U0001f600"), "1", "odd"), Problem(("spec", "a/b"), "1", "odd")
    ).fix_commands()
    assert "--type=merge" in command
    assert payload(command) == {"spec": {"limits": {"\U0001f600": "$VALUE1"}, "a/b": "$VALUE2"}}


def test_patch_tests_the_exact_digits_of_a_number():
    """When the library generates a JSON patch to replace an invalid number such as 1.000000009e+09, the patch's `test`
    operation should spell the number exactly as it is stored.
    """
    (command,) = entry(Problem(("spec", "l", 0), "1.000000009e+09", "no")).fix_commands()
    assert '"value":1.000000009e+09}' in command


def test_in_one_json_patch_all_tests_come_before_all_changes():
    """When the library suggests a `kubectl patch --type=json` command to fix several invalid fields of an object, all
    `test` operations in the patch should come before the first `replace`.
    """
    (command,) = entry(DRAIN, Problem(("spec", "groups", 0), "0", "no")).fix_commands()
    assert [(op["op"], op["path"]) for op in payload(command)] == [
        ("test", "/spec/nodeDrainTimeout"),
        ("test", "/spec/groups/0"),
        ("replace", "/spec/nodeDrainTimeout"),
        ("replace", "/spec/groups/0"),
    ]


def test_field_inside_a_replaced_value_is_not_patched():
    """When both `spec.a` and `spec.a.b` are invalid, the suggested kubectl patch should set only `spec.a`."""
    (command,) = entry(
        Problem(("spec", "a", "b"), "1", "no"),
        Problem(("spec", "a"), '"x"', "no", "an object"),
        Problem(("spec", "a"), '"x"', "again"),
    ).fix_commands()
    assert payload(command) == {"spec": {"a": ANY}}


@pytest.mark.parametrize(
    ("problems", "key", "version", "says"),
    [
        ([Problem((), "", "ValueError")], "a/b", "7", "1 of 1 problems: the decoder does not tell"),
        ([DRAIN], "a/b\nc", "7", "no API server takes this name"),
        ([DRAIN], "a/--kubeconfig=x", "7", "no API server takes this name"),
        ([DRAIN], "a/b/c", "7", "no API server takes this name"),
        ([DRAIN], "a/\x00", "7", "no API server takes this name"),
        ([DRAIN], "a/b%20", "7", "no API server takes this name"),
        ([DRAIN], "a/é", "7", "no API server takes this name"),
        ([Problem(("spec", "x", 1), "NaN", "odd")], "a/b", "", "no patch can carry"),
        ([Problem(("spec", "\U0001f600", 1), "1", "odd")], "a/b", "7", "no patch can carry"),
        ([Problem(("spec", "\U0001f600"), "{}", "odd")], "a/b", "7", "no patch can carry"),
    ],
)
def test_reason_is_given_if_no_repair_command_can_be_generated(problems, key, version, says):
    """When the library cannot generate a `kubectl patch` to repair an invalid object, for example because validation
    did not name a field, it should offer no command and explain why.
    """
    bad = entry(*problems, key=key, version=version)
    assert bad.fix_commands() == ()
    assert says in fix_commands.gap(bad)


def test_problems_without_a_path_are_counted_but_not_patched():
    """When an object has two validation errors and only one names a field, the library should suggest one `kubectl
    patch`, and explain that it has no repair for "1 of 2 problems".
    """
    bad = entry(DRAIN, Problem((), "", "ValueError"))
    assert len(bad.fix_commands()) == 1
    assert "1 of 2 problems" in fix_commands.gap(bad)
    assert fix_commands.gap(entry(DRAIN)) == ""


def test_patch_for_a_secret_tests_the_resource_version_not_the_old_value():
    """When the library generates a JSON patch to repair an invalid Secret, the patch should test the resourceVersion
    instead of the old value, so that the value is not revealed.
    """
    bad = entry(Problem(("data", "a.b"), '"planted"', "no", DURATION), resource=Resource.parse("secrets.v1"))
    assert payload(bad.fix_commands()[0]) == [
        VERSION,
        {"op": "add", "path": "/data/a.b", "value": "$VALUE"},
    ]


@frozen
class Shell:
    """A real shell in which `kubectl` writes down its arguments."""

    program: str
    folder: Path

    def paste(self, text: str) -> tuple[list[str] | None, str]:
        """What kubectl was called with, None if it was not called, and what the shell printed."""
        out = self.folder / "argv"
        out.unlink(missing_ok=True)
        environment = {"PATH": f"{self.folder}:/usr/bin:/bin", "OUT": str(out)}
        done = subprocess.run(
            [self.program, "-c", text],
            env=environment,
            capture_output=True,
            check=False,
            cwd=self.folder,
            timeout=CHILD_SECONDS,
        )
        called = out.read_bytes().decode().split("\0")[:-1] if out.exists() else None
        assert {path.name for path in self.folder.iterdir()} <= {"argv", "kubectl"}
        assert (done.returncode == 0) is (called is not None)
        return called, (done.stdout + done.stderr).decode()


@pytest.fixture(scope="module", params=["sh", "bash"])
def shell(request, tmp_path_factory):
    program = shutil.which(request.param) or pytest.skip(f"no {request.param} here")
    folder = tmp_path_factory.mktemp("bin")
    stub = folder / "kubectl"
    stub.write_text('#!/bin/sh\nprintf "%s\\0" "$@" > "$OUT"\n')
    stub.chmod(0o755)
    return Shell(program, folder)


NASTY = [
    "$(touch pwned)",
    "`touch pwned`",
    "'",
    '"\'"',
    "a\nb",
    "\x00",
    "\ud800",
    "\U0001f600",
    "!!",
    "\\",
    "; touch pwned",
    "}; touch pwned; ${X:?",
    '}"; touch pwned; "',
    "${HOME}",
    "${VALUE:?x}",
    "\x7f",
    "\u2028",
    "é",
]
nasty = st.sampled_from(NASTY) | st.text(st.characters(codec=None, exclude_categories=()), max_size=6)


def asked_for(command: str) -> list[str]:
    """The names of the values that a reader has to fill in, from the pieces that a shell expands: those in double quotes."""
    return [*dict.fromkeys(re.findall(r"""(?:'"|--patch="|' ")\$\{(VALUE[0-9]*):\?[^'"]""", command))]


def new_values(arguments: list[str]) -> list[object]:
    """What the patch changes to what."""
    patch = json.loads(arguments[-1])
    if isinstance(patch, list):
        return [change["value"] for change in patch if change["op"] != "test"]

    def leaves(tree: object) -> Iterator[object]:
        for value in tree.values() if isinstance(tree, dict) else ():
            yield from leaves(value) if isinstance(value, dict) else [value]

    return list(leaves(patch))


def assert_asks_first(shell: Shell, command: str) -> None:
    """Pasted as it is, a command changes nothing and says what is missing; with values, it patches just those in."""
    assert command.isascii()
    assert command.isprintable()
    called, printed = shell.paste(command)
    assert called is None
    names = asked_for(command)
    assert names
    assert f"{names[0]}: " in printed
    called, printed = shell.paste("".join(f"{name}='{number}0'; " for number, name in enumerate(names, 1)) + command)
    assert printed == ""
    assert called is not None
    assert called[:4] == ["patch", "nodepools.v1beta1.hypershift.openshift.io", "pool-a", "-n"]
    assert sorted(int(value) for value in new_values(called)) == [10 * n for n in range(1, len(names) + 1)]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("text", NASTY, ids=ascii)
def test_hostile_strings_cannot_escape_shell_quoting(shell: Shell, text: str):
    """When an invalid field's name, value or description contains shell syntax, pasting the suggested kubectl command
    into a real shell should not execute that syntax.
    """
    for path in (("spec", text), ("spec", "l", 0), ("spec", "plain")):
        for command in entry(Problem(path, json.dumps(text), "no", text)).fix_commands():
            assert_asks_first(shell, command)


@pytest.mark.long
@settings(max_examples=40, deadline=None)
@given(
    st.lists(
        st.tuples(st.lists(nasty | st.integers(0, 9), min_size=1, max_size=3), nasty, nasty | st.sampled_from(NO_TEXT)),
        min_size=1,
        max_size=3,
    )
)
def test_command_runs_only_once_its_variables_are_set(shell: Shell, problems: list[tuple[list[str | int], str, str]]):
    """When the library suggests a command that sets an invalid field to `$VALUE`, and a user pastes it without setting
    that variable, the shell should report the missing variable and patch nothing.
    """
    made = [Problem(("spec", *path), json.dumps(value), "no", expected) for path, value, expected in problems]
    for command in entry(*made).fix_commands():
        assert_asks_first(shell, command)


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("types", "typed", "sent"),
    [
        *((("string",), text, text) for text in (r"DOMAIN\bob", 'x","other":"y', '"quoted"', "5", " * ", "\\")),
        *((("integer", "string"), text, text) for text in (r"DOMAIN\bob", "a, b", "on", "010", '"x","other":"y"')),
        (("integer", "string"), "-5", -5),
        (("integer", "string"), r'"5\""', '5"'),
        (("object", "string"), "5", "5"),
        (("object", "string"), '{"a": [1]}', {"a": [1]}),
        ((), "1.5e3", 1500),
    ],
)
def test_repair_command_preserves_quotes_and_backslashes_in_a_string(shell: Shell, types, typed: str, sent: object):
    """When the library suggests a `kubectl patch` command that sets a string field from the shell variable `$VALUE`,
    quotes and backslashes in that variable should be preserved in the patched value.
    """
    (command,) = entry(Problem(("spec", "user"), "0", "no", expected_types=types)).fix_commands()
    patch = json.loads(shell.paste(f"VALUE={shlex.quote(typed)}; {command}")[0][-1])
    assert patch in ({"spec": {"user": sent}}, guarded("/spec/user", 0, sent))
    assert "VALUE=5" not in command


@pytest.mark.parametrize("types", [("string",), ("integer", "string")])
def test_suggested_patch_fails_safely_if_sed_is_not_installed(shell: Shell, types):
    """When the library suggests a `kubectl patch` command that needs sed, and sed is not installed, the command should
    fail safely with an unparsable patch instead of setting the field to an empty value.
    """
    (command,) = entry(Problem(("spec", "user"), "0", "no", expected_types=types)).fix_commands()
    called, _ = shell.paste(f"PATH={shlex.quote(str(shell.folder))}; VALUE=bob; {command}")
    with pytest.raises(yaml.YAMLError):
        yaml.safe_load(called[-1])


def test_two_commands_do_not_share_a_value(shell: Shell):
    """When an object has invalid fields in both spec and status, the library should suggest two `kubectl patch`
    commands that read their replacement values from different shell variables.
    """
    bad = entry(DRAIN, Problem(("status", "lastSeen"), "0", "no string", "time"))
    first, second = ("VALUE1=10m; " + command for command in bad.fix_commands())
    assert shell.paste(first)[0] is not None
    called, printed = shell.paste(second)
    assert called is None
    assert "VALUE2: time" in printed


@pytest.mark.long
@given(st.lists(st.text(max_size=5) | st.integers(0, 99), max_size=5))
def test_field_path_survives_a_round_trip_through_a_json_pointer(path: list[str | int]):
    """When a field path such as `["spec", "a/b", 0]` is converted to a JSON pointer (RFC 6901), splitting and
    unescaping the pointer should give back the same segments.
    """
    parts = fix_commands.pointer(path).split("/")[1:]
    assert [part.replace("~1", "/").replace("~0", "~") for part in parts] == [str(part) for part in path]


def at(tree: object, path: FieldPath) -> object:
    for part in path:
        tree = tree[part]
    return tree


@pytest.mark.parametrize("expected", ["", "the format int32", "a list of words", "int"])
@pytest.mark.parametrize(("types", "sent"), [(("integer",), 3), (("string",), "3"), (("integer", "string"), 3)])
def test_expected_types_determine_quoting(expected: str, types, sent: object):
    """When the library suggests a `kubectl patch` command and the user fills in the value 3, the patch should contain
    `3` if the field accepts integers, and `"3"` if it accepts only strings.
    """
    (command,) = entry(Problem(("spec", "size"), "0", "no", expected, expected_types=types)).fix_commands()
    assert new_values([patches.fill(shlex.split(command)[-1], "3")]) == [sent]
    assert ("--type=json" in command) is (len(types) > 1)  # in which kubectl takes a text without quotes


def test_repair_command_omits_an_unpatchable_field_and_says_why():
    """When an object fails validation on two fields and only one can be fixed by a patch, the library should suggest a
    `kubectl patch` for that field and explain why the other has none.
    """
    bad = entry(Problem(("spec",), "[]", "no", no_command="it is a list"), DRAIN)
    assert [payload(command) for command in bad.fix_commands()] == [{"spec": {"nodeDrainTimeout": "$VALUE"}}]
    assert fix_commands.gap(bad) == "no fix command for spec: it is a list"
