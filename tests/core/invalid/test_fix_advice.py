"""The fix command that a person is shown, beside the one that a script gets."""

import json
import random
import shlex
from typing import Any

import pytest

from informer import KubeObject, Problem, Resource, checks
from informer._core.invalid import fix_commands
from informer.checks._by_name import CheckOption
from tests.core.invalid.test_fix_commands import DRAIN, Shell, entry, new_values, shell

__all__ = ["shell"]

EDIT = "kubectl edit nodepools.v1beta1.hypershift.openshift.io pool-a -n clusters"


def problems(check: checks.Check, spec: Any) -> list[Problem]:
    return [*check(KubeObject(json.dumps({"metadata": {"name": "x"}, "spec": spec}).encode(), "x"))]


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    ("check", "spec", "typed", "sent"),
    [
        (checks.of_type("spec.a", "enum", allow=["On", "1"]), {"a": "on"}, "1", "1"),
        (checks.of_type("spec.a[*]", "enum", allow=["On", "a b"]), {"a": ["on"]}, "On", "On"),
        (checks.duration("spec.a", allow=["Never"]), {"a": "1"}, "Never", "Never"),
    ],
)
def test_invalid_duration_or_enum_gets_a_simple_kubectl_patch(
    shell: Shell, check: checks.Check, spec: Any, typed: str, sent: object
) -> None:
    """When an object has an invalid duration or enum value, the library should suggest fixing it with a simple `kubectl
    patch` command that needs no shell pipeline.
    """
    invalid = entry(*problems(check, spec))
    (shown,) = fix_commands.advice(invalid).commands
    assert fix_commands.advice(invalid).sentence() == f"To fix it, run: {shown}"
    assert ("sed" in shown, "--patch" in shown) == (False, False)
    assert shell.paste(shown)[0] is None
    for command in (shown, *invalid.fix_commands()):
        assert new_values(shell.paste(f"VALUE={shlex.quote(typed)}; {command}")[0]) == [sent]


@pytest.mark.parametrize(
    ("check", "spec", "field"),
    [
        (checks.of_type("spec.a", "string"), {"a": 5}, "spec.a"),
        (checks.of_type("spec.a", "integer"), {"a": "3"}, "spec.a"),
        (checks.of_type("spec.a", "array"), {"a": "b"}, "spec.a"),
        (checks.int_or_string("spec.a"), {"a": True}, "spec.a"),
        (checks.of_type("spec.a", "enum", allow=["On", 'say "on"']), {"a": "on"}, "spec.a"),
        (checks.duration("spec.a", allow=["a\\b"]), {"a": "1"}, "spec.a"),
        (checks.of_type("spec.a[*]", "integer"), {"a": ["3"]}, "spec.a[0]"),
        (checks.of_type("spec.a[*]", "string"), {"a": [1] * 5}, "spec.a[0], spec.a[1], spec.a[2] and 2 more"),
        (CheckOption.of("required", "spec.a").check, {}, "spec.a"),
    ],
)
def test_kubectl_edit_is_suggested_if_a_patch_command_would_be_complicated(
    check: checks.Check, spec: Any, field: str
) -> None:
    """When an invalid field needs a value that is awkward to quote in a shell, such as an arbitrary string or an array,
    the library should suggest fixing it with `kubectl edit` instead of `kubectl patch`.
    """
    invalid = entry(*problems(check, spec))
    assert fix_commands.advice(invalid).sentence() == f"To fix it, correct {field} with: {EDIT}"
    assert [command.split()[1] for command in invalid.fix_commands()] == ["patch"]


def test_status_is_edited_through_the_subresource() -> None:
    """When the library suggests `kubectl edit` to repair an invalid status field, the command should include
    `--subresource=status`. For custom resources, which may lack that subresource, the command should fall back to
    editing without the flag.
    """
    status = Problem(("status", "host"), "5", "no", expected_types=("string",))
    assert fix_commands.advice(entry(DRAIN, status)).commands == (EDIT, f"{EDIT} --subresource=status || {EDIT}")
    pod = entry(status, resource=Resource.parse("pods.v1"))
    assert fix_commands.advice(pod).commands == ("kubectl edit pods pool-a -n clusters --subresource=status",)


@pytest.mark.parametrize(("path", "reason"), [((), "no fix command: why"), (("a",), "no fix command for a: why")])
@pytest.mark.parametrize("key", ["a/b", "not a name"])
def test_unpatchable_error_gets_an_explanation_instead_of_kubectl_edit(
    path: tuple[str, ...], reason: str, key: str
) -> None:
    """When an object's only validation error carries a reason why no command can fix it, the repair advice for the user
    should give that reason instead of a kubectl command.
    """
    invalid = entry(Problem(path, "5", "no", no_command="why"), key=key)
    assert (fix_commands.advice(invalid).sentence(), fix_commands.gap(invalid)) == ("", reason)


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(("typed", "sent"), [('["http"]', ["http"]), ('{"a":1}', {"a": 1}), ("3", 3), ("http", "http")])
def test_suggested_patch_sends_json_as_is_and_other_input_as_a_string(shell: Shell, typed: str, sent: object) -> None:
    """When the library suggests a `kubectl patch` command for a missing field of unknown type, the user should be able
    to fill in either JSON, such as `["http"]`, or a bare string, such as `http`.
    """
    (command,) = entry(*problems(CheckOption.of("required", "spec.a").check, {})).fix_commands()
    assert new_values(shell.paste(f"VALUE={shlex.quote(typed)}; {command}")[0]) == [sent]


@pytest.mark.long
def test_malformed_value_cannot_inject_a_field_into_a_suggested_patch(shell: Shell) -> None:
    """When the library suggests a `kubectl patch` that sets an array field from the shell variable `$VALUE`, a
    malformed value such as `1,"b":2` should make the patch unparsable instead of injecting a second field.
    """
    chance = random.Random(1)
    pieces = [*'[]{},:"\\ \n', "0", "1", "-", ".5", "e3", '"a"', '"b":', "true", "null", "[1]", '{"a":[]}', "#", "x"]
    texts = ["010", "1,000", '1,"b":2', '[1],"b":[2]', "[010]", " ", "\n", "1\n2", '{\n  "a": [1, "]"]\n}\n', " 5"]
    texts += ["".join(chance.choices(pieces, k=chance.randint(1, 4))) for _ in range(100)]
    (command,) = entry(Problem(("spec", "a"), '"x"', "no", expected_types=("array",))).fix_commands()
    for text in texts:
        patch = shell.paste(f"VALUE={shlex.quote(text)}; {command}")[0][-1]
        try:
            value = json.loads(text)
        except ValueError:
            with pytest.raises(json.JSONDecodeError):
                json.loads(patch)
        else:
            assert json.loads(patch) == {"spec": {"a": value}}, text


def stored_for(shell: Shell, path: str, typed: str) -> object:
    """Return the value that the script's command for a missing field sends."""
    parent: Any = {}
    for name in reversed(path.split(".")[:-1]):
        parent = {name: parent}
    missing = CheckOption.of("required", path).check(KubeObject(json.dumps(parent).encode(), "x"))
    (command,) = entry(*missing).fix_commands()
    (value,) = new_values(shell.paste(f"VALUE={shlex.quote(typed)}; {command}")[0])
    return value


@pytest.mark.quick_cases(1)
def test_suggested_patch_quotes_a_number_that_would_lose_digits(shell: Shell) -> None:
    """When the library suggests a `kubectl patch` command that fills a missing field from a shell variable, the value
    `1.30` should be sent as a string, because as a number it would become 1.3.
    """
    for typed in ["1.30", "1.0", "0.0", "1e3", "-0", "9" * 19, "0.0000001", "1.0000000000000001", "0." + "1" * 18]:
        assert stored_for(shell, "spec.version", typed) == typed
    for typed in ["5", "0", "-1.3", "0.000001", "1766769344000000000", "1.23456789012345", '["a.b"]', '"1.3"', "true"]:
        assert stored_for(shell, "spec.version", typed) == json.loads(typed)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "path", ["metadata.labels.a", "spec.template.metadata.annotations.a", "spec.selector.matchLabels.a"]
)
def test_label_or_annotation_is_sent_as_a_string(shell: Shell, path: str) -> None:
    """When the library suggests a `kubectl patch` that fills a missing label or annotation from the shell variable
    `$VALUE`, the command should send even `4711` or `true` as a string.
    """
    for typed in ["4711", "true", "null", '{"a": "b"}']:
        assert stored_for(shell, path, typed) == typed
    assert stored_for(shell, path, '"4711"') == "4711"
