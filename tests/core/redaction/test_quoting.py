"""Which values and keys a problem shows."""

import json

import pytest
from attrs import evolve

from informer import Problem
from informer._core.invalid.problems import MORE_PROBLEMS

AMOUNTS = ["1", "1d", "1d12h30m", "10 minutes", "1 hour and 30 minutes", "500 m", "1,5Gi", "10\u00a0Gi", "-5%", "10 µs"]
TIMES = [
    *("9/2/2020 8:04:22 PM", "2030-01-31 12:00:00+01:00", "20300131T120000Z", "Mon, 02 Jan 2006 15:04:05 MST"),
    *("P1DT12H30M", "*/5 * * * *", "0 0 ? * *", "@daily", "0 9 * * MON-FRI"),
]
NAMES = [
    *("sunflower", "Never\n", "4sunflowers", "482917", "4111-1111-1111-1111", "@family", "app-1.2.3+build5"),
    "IfNotPresnt",
    "PreferNoSchedul",
    "My_Web",
    "/var/data",
    "example.test/v1alpha1",
    "c6i.12xlarge",
    "größe",
]
OTHERS = ["", "10240MiB", "100GBytes", ":8080", "10.0.0.1/33", "1.30"]
SLIPS = ["'10m'", '"10m"', " 5s", "${TIMEOUT}", "$(TIMEOUT)s", "$TIMEOUT", "{{ .Values.ttl }}", "<no value>"]
HIDDEN = [
    *("Bearer abc123", "Basic YTpi", "https://hooks.example.test/T0/B0/abc", "hooks.example.test/T0/Zq7xK2mP9vR4"),
    *("user: me\npassword: hunter2\n", '{"password": "x"}', "password: 48291736", "me:hunter2", "-phunter2"),
    *("Zq7xK2mP9vR4", "3f2a9c1b", "Password1", "xKqPzRtVbNmLwQ", "ghp_" + "a" * 36, "correct horse battery staple"),
    *("33af7f04-272d-4aa7-9793-e1d2b2be87e3", "aHVudGVyMg==", "${PASSWORD:-hunter2}", "p@$$w0rd", "a" * 33),
]


def shown(value, *path):
    return Problem(("spec", *(path or ["field"])), json.dumps(value), "invalid", expected_is_plain=bool(path)).value


@pytest.mark.quick_cases(10)
@pytest.mark.parametrize("value", [*AMOUNTS, *TIMES, *OTHERS, *SLIPS, 48291736, -1.2345678901e100, True, None])
def test_amount_or_time_is_quoted(value):
    """When a value is an amount, a time, an address or an unfilled template, any problem should quote it."""
    assert shown(value) == json.dumps(value)


@pytest.mark.quick_cases(20)
@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("types", [(), ("string",), ("object",), ("array",), ("integer", "string")], ids=str)
def test_name_in_free_text_is_shown_by_its_length(name, types):
    """When a field may hold free text or a reference to it, a problem should hide a name, also in its own words."""
    problem = Problem(("psk",), json.dumps(name), f"{name!r} is weak", f"not {name.upper()!r}", expected_types=types)
    assert problem.value == evolve(problem, no_command="no").value == f"*** ({len(name)} characters)"
    assert problem.reason in {"'***' is weak", r"'***\n' is weak"}
    assert "***" in problem.expected or not name.isascii()  # the upper case of `ß` is `SS`


@pytest.mark.quick_cases(23)
@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize(
    "details",
    [
        {"expected_is_plain": True},
        {"expected_types": ("integer",)},
        {"expected_types": ("number", "boolean")},
        {"expected": "an integer or a duration such as 10m"},
        {"expected": "one of Gold, Iron"},
        {"reason": "must be one of Gold, Iron"},
        {"reason": "ValueError: 'Glod' is not a valid Tier"},
        {"reason": "CattrsError: Glod not in literal typing.Literal['Gold', 'Iron']"},
    ],
    ids=str,
)
def test_name_is_quoted_if_the_problem_rules_out_free_text(name, details):
    """When a problem says that its field holds an enum, a number, a boolean or a duration, it should quote a name."""
    assert Problem(("spec", "tier"), json.dumps(name), **{"reason": "invalid"} | details).value == json.dumps(name)


@pytest.mark.parametrize("reason", ["must not be one of the common passwords", "must contain one of !?#"])
def test_rule_for_passwords_is_not_taken_for_an_enum(reason):
    """When a reason says `one of` but lists no valid values, the problem should still hide a name."""
    assert Problem(("spec", "psk"), '"sunflower"', reason).value == "*** (9 characters)"


@pytest.mark.parametrize(
    ("name", "reason", "masked"),
    [
        (
            "test",
            "test is not the latest, nor are tests, nor is Test.",
            "*** is not the latest, nor are tests, nor is ***.",
        ),
        ("\nsunflower", repr("\nsunflower"), r"'\n***'"),
        ("problems", MORE_PROBLEMS, "and more problems"),
    ],
)
def test_hidden_name_is_masked_as_a_word(name, reason, masked):
    """When a reason has its hidden name, it should mask that word, but no part of a word and no text of the library."""
    assert Problem(("spec", "psk"), json.dumps(name), reason).reason == masked


def test_long_word_in_a_url_is_judged_in_linear_time():
    """When a word in a reason's URL can be split into syllables in many ways, masking should not try them all."""
    assert Problem((), "", f"cannot use https://a.test/{'Aaéé' * 100}1").reason == "cannot use https://a.test/***"


@pytest.mark.parametrize("value", HIDDEN)
def test_any_other_string_is_shown_by_its_length(value):
    """When a string is none of those, a problem and its copies should show only its length."""
    problem = Problem(("spec", "field"), json.dumps(value), "invalid")
    assert problem.value == evolve(problem, reason="worse").value == f"*** ({len(value)} characters)"
    assert Problem(("spec", "field"), value, "invalid").value in {problem.value, "{...}"}  # a check has omitted `dumps`


@pytest.mark.parametrize(
    "path",
    [
        *([name] for name in ("password", "adminPassword", "DB_PASS", "pwd", "token", "clientSecret", "api-key")),
        *(["passwords", 0], ["token", 1], ["passwords", "alice"], ["credentials", "user"]),
    ],
    ids=str,
)
@pytest.mark.parametrize("value", ["hunter", 48291736])
def test_plain_value_of_a_secret_field_is_hidden(path, value):
    """When a field is called `password` or the like, a problem should hide even a plain word or a number."""
    assert shown(value, *path) == f"*** ({len(str(value))} characters)"


@pytest.mark.parametrize(
    "path",
    [["tokenTTL"], ["maxTokens"], ["secretName"], ["bypass"], ["key"], ["secret", "name"], ["secrets", 0, "name"]],
    ids=str,
)
def test_field_that_is_only_about_a_secret_is_quoted(path):
    """When a field's name merely mentions a secret, a problem should quote its plain value."""
    assert shown("1d", *path) == '"1d"'


@pytest.mark.parametrize("value", ["", None, False])
def test_empty_password_is_quoted(value):
    """When a password is empty, null or a boolean, a problem should show that, because it is the fault."""
    assert shown(value, "password") == json.dumps(value)


@pytest.mark.parametrize(
    "key", ["oauth2ProxyImage", "log4j2.properties", "system:masters", "@type", "example.test/gpu", "me@example.test"]
)
def test_key_that_is_a_name_keeps_its_path(key):
    """When the key of a map is a name, however unusual, a problem should show it and allow a fix command."""
    problem = Problem(("spec", key), '"1"', "invalid")
    assert (problem.path, problem.no_command) == (("spec", key), "")


@pytest.mark.parametrize("key", ["https://hooks.example.test/abc", "hooks.example.test/T0/abc", "me:pw@db", "a?b=c"])
def test_key_that_is_a_url_is_masked(key):
    """When the key of a map is a URL or a connection string, a problem should mask it."""
    assert Problem(("spec", "urls", key), '"1"', "invalid").path_text == 'spec.urls["***"]'
