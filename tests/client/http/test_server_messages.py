"""The error of a rejected write keeps the server's explanation, without the objects and hidden strings in it."""

import json
import logging

import pytest

from informer._client.http.server_warnings import log_warnings
from informer._client.http.single_request import Reply
from informer._core.errors import ApiError
from informer._core.work_budget import NOT_SEARCHED
from tests.security.rejections import DENIED, REJECTIONS, compact

SECRET = "https://hooks.example.test/T0/hunter"


def error_of(code, body, *, sensitive=False):
    with pytest.raises(ApiError) as caught:
        Reply(code, {}, body).checked("POST", sensitive=sensitive)
    return caught.value


def rejected(message, code=422, *, field="", **options):
    status = {"kind": "Status", "message": message, "details": {"causes": [{"field": field, "message": message}]}}
    return error_of(code, json.dumps(status).encode(), **options)


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    "secret", [SECRET, "hunter \"}]}' \\ ]\n  hunter", "hunter " * 100_000], ids=["URL", "brackets", "large"]
)
@pytest.mark.parametrize("name", REJECTIONS)
def test_rejection_keeps_only_its_explanation(name, secret):
    """When the server quotes an object or a hidden string, the error should have the rest of the message."""
    code, message, shown = REJECTIONS[name]
    error = rejected(message(secret), code)
    assert error.message == "POST: " + shown.replace("{n}", str(len(secret)))
    assert "hunter" not in repr(vars(error)) + repr(vars(rejected(message(secret), code, sensitive=True)))


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        (
            'spec.password: Invalid value: "hunter": too short',
            "spec.password: Invalid value: *** (6 characters): too short",
        ),
        (
            "spec.tokens[0]: Invalid value: 48291736: too large",
            "spec.tokens[0]: Invalid value: *** (8 characters): too large",
        ),
        ('a: Invalid value: "me:hunter": unknown: me:hunter', "a: Invalid value: *** (9 characters): unknown: ***"),
        (
            'a.token: Invalid value: "token": a.token is short',
            "a.token: Invalid value: *** (5 characters): a.token is short",
        ),
        ('invalid port ":hunter" after host', "invalid port *** (7 characters) after host"),
        ('a: Invalid value: "password: hunter', "a: Invalid value: *** (17 characters)"),
        (f"spec.urls.{SECRET}: Required value", "spec.urls.***: Required value"),
        (f'unknown field "spec.{SECRET}"', 'unknown field "spec.***"'),
        (
            f'conflict with "a": .spec.hooks[url="{SECRET}"].name',
            'conflict with "a": .spec.hooks[url=*** (36 characters)].name',
        ),
        (DENIED + "https://a.test/Zq7xK2mP9vR4 is down", DENIED + "https://a.test/*** is down"),
    ],
)
def test_secret_field_key_or_token_is_masked(message, shown):
    """When the server names a secret field's value, a URL as a key, or a URL with a token, it should be masked."""
    error = rejected(message)
    assert error.message == f"POST: {shown}"
    assert "hunter" not in repr(vars(error))


@pytest.mark.parametrize(
    "message",
    [
        'spec.mode: Unsupported value: "Fsat": supported values: "Fast", "Safe"',
        "metadata.name: Invalid value: \"My_Web\": regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?'",
        'metadata.name: Invalid value: "web-5d8f7c9b6d-of-a-rather-long-name_": not a subdomain',
        'spec.replicas: Invalid value: -1: must be greater than or equal to 0, spec.a: Invalid value: "": empty',
        "spec.args: Invalid value: []: must not be empty",
        "spec.password: Invalid value: \"string\": failed rule: self in {'a': 1} || self in ['a.test/']",
        'spec: Invalid value: "object": a is {not} allowed: use [b]',
        "spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals' are forbidden",
        DENIED + '[repos] allowed repos are ["a.test/", "b.test/"]',
        DENIED + '[labels] you must provide labels: {"owner"}',
        DENIED + 'Violations details: {"[denied by no-privilege]":["container app is privileged"]}',
        'is attempting to grant RBAC permissions not currently held: {APIGroups:[""], Verbs:["get" "list"]}',
        DENIED + '{"code":403,"error":{"message":"over quota"}}',
        'failed calling webhook "a.test": Post "https://a.b.svc:443/validate-v1alpha1-web?timeout=10s": EOF',
        'an error on the server ("{\\"error\\":\\"no route\\"}") has prevented the request from succeeding',
        'Apply failed with 1 conflict: conflict with "kubectl": .spec.containers[name="web"].env[name="DB_URL"].value',
        "json: cannot unmarshal array into Go struct field ObjectMeta.labels of type map[string]string",
        'pods "web-5d8f7c9b6d-x2x9z" not found',
    ],
)
def test_explanation_stays(message):
    """When a message has only allowed values, patterns, rules, names or an error in JSON, it should be unchanged."""
    error = rejected(message)
    assert (error.message, error.causes[0]["message"]) == (f"POST: {message}", message)


@pytest.mark.parametrize("key", ["me:hunter@db", "host=db password=hunter", "jdbc:mysql://db/x?password=hunter"])
@pytest.mark.parametrize("path", ["spec.urls.$", "spec.urls[$]"])
def test_connection_string_as_a_key_is_masked(key, path):
    """When the server rejects a field whose key is a connection string, neither message nor cause should have that key."""
    field, shown = path.replace("$", key), path.replace("$", "***")
    error = rejected(f"{field}: Required value", field=field)
    assert (error.message, error.causes[0]["field"]) == (f"POST: {shown}: Required value", shown)


def test_long_page_of_a_proxy_loses_its_end():
    """When a proxy's long error page ends with the request's cookies, the error should show only its beginning."""
    message = error_of(403, b"Forbidden " + b"<p>text</p>" * 200 + b"Cookie: hunter").message
    assert (message.startswith("POST: Forbidden <p>"), "hunter" in message) == (True, False)


def test_proxys_error_in_json_stays():
    """When a proxy responds with its own JSON, the error should quote it."""
    body = '{"error":{"code":502,"upstream":"no healthy host"}}'
    assert error_of(502, body.encode()).message == f"POST: {body}"


def test_long_message_loses_its_middle():
    """When a message is long, the error should keep its beginning and the cause at its end."""
    message = rejected(f"Job is invalid: {'a: Required value, ' * 50_000}spec.template: field is immutable").message
    assert message.startswith("POST: Job is invalid: a: Required value")
    assert message.endswith("spec.template: field is immutable")
    assert len(message) < 1100


def test_warning_follows_the_same_rule(caplog):
    """When a server's warning quotes a hidden string, the log should show only its length."""
    warning = compact(f'spec.url: Invalid value: "{SECRET}": deprecated')
    with caplog.at_level(logging.WARNING):
        log_warnings(object(), "POST", "/api/v1/pods", {"Warning": f"299 - {warning}"}, sensitive=False)
    assert caplog.messages[0].endswith("spec.url: Invalid value: *** (36 characters): deprecated")


@pytest.mark.long
@pytest.mark.parametrize(
    "unit",
    [
        '"',
        "'",
        "{",
        "{ ",
        '{"',
        "map[",
        "a.",
        " value: ",
        ' value: "',
        " value: {",
        "\n@@ -",
        "[a=",
        ".a://",
        "://",
        "parse 1",
        '(at "',
        "error parsing regexp: a`",
    ],
)
def test_long_message_is_redacted_in_linear_time(unit):
    """When a message repeats a part of a pattern for 300 kB, it should not take the hours of a quadratic search."""
    assert rejected(f"bad: {unit * (300_000 // len(unit))}").message.startswith("POST: bad:")


def invalid_keys(keys):
    """Return the error for a ConfigMap with these invalid keys."""
    causes = [{"field": f"data[{key}]", "message": f"Invalid value: {json.dumps(key)}: not a key"} for key in keys]
    message = ", ".join(f"{cause['field']}: {cause['message']}" for cause in causes)
    status = {"kind": "Status", "message": f'ConfigMap "a" is invalid: [{message}]', "details": {"causes": causes}}
    return error_of(422, json.dumps(status).encode())


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("escaped_quote", ["\\'", '\\"'])
def test_unclosed_string_extends_to_the_end(escaped_quote):
    """When an object has a string that is never closed, a bracket in that string should not end the object."""
    message = rejected(f'data[{{"a":{escaped_quote * 200_000}}} hunter]: Required value').message
    assert message == "POST: data[{...}"


def test_apostrophe_in_a_closed_string_keeps_the_explanation():
    """When a rejected object has an apostrophe or an escaped quote in a string, the explanation after it should stay."""
    message = rejected("""spec: Invalid value: {"a":"it's","b":"\\"}"}: it isn't allowed""").message
    assert message == "POST: spec: Invalid value: {...}: it isn't allowed"


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("count", "end"), [(1000, '"k_999": not a key]'), (1001, '"k_999" (and more)')])
def test_message_ends_after_its_limit_of_values(count, end):
    """When a message has more than 1,000 rejected values, it should end with the last one that was read, and say so."""
    error = invalid_keys(f"k_{number}" for number in range(count))
    assert error.message.startswith('POST: ConfigMap "a" is invalid: [data[k_0]: Invalid value: "k_0": not a key')
    assert error.message.endswith(end)
    assert len(error.causes) == 1000


def test_cause_after_the_largest_object_stays():
    """When the server quotes an object of 1.5 MiB, the cause after it should stay."""
    message = rejected(f'spec: Invalid value: {{"a":"{"hunter " * 225_000}"}}: field is immutable').message
    assert message == "POST: spec: Invalid value: {...}: field is immutable"


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "message",
    [
        "got map[a:[1] b:{filler}]",
        'spec: Invalid value: "{filler}": bad',
        '{{"message": "{filler}", "spec": {{"a": 1}}}}',
        "{spaces} db://me:hunter{letters}@db",
    ],
    ids=["map", "string", "object", "URL"],
)
@pytest.mark.parametrize("sensitive", [False, True])
def test_end_of_a_huge_message_reveals_nothing(message, sensitive):
    """When the limit of 2 MiB cuts off the text that marks something as hidden, it should still be hidden."""
    text = message.format(filler="hunter " * 310_000, spaces=" " * ((2 << 20) - 50), letters="x" * 100)
    assert "hunter" not in repr(vars(rejected(text, sensitive=sensitive)))


@pytest.mark.long
def test_causes_end_after_their_limit_of_characters():
    """When the causes have more than 2 MiB together, the error should keep only the first ones."""
    causes = [{"message": "x" * (1 << 20)}] * 10
    status = {"kind": "Status", "message": "bad", "details": {"causes": causes}}
    assert len(error_of(422, json.dumps(status).encode()).causes) == 3


def test_too_many_hidden_keys_hide_the_whole_message():
    """When the search for rejected keys would exceed its budget, the error should show neither messages nor such keys."""
    few, many = (invalid_keys(f"https://hunter.test/{number}" for number in range(count)) for count in (100, 5000))
    assert "data[***]" in few.message
    assert (many.message, many.status) == (f"POST: {NOT_SEARCHED}", 422)
    assert "hunter" not in repr((vars(few), vars(many)))


@pytest.mark.parametrize(
    ("value", "shown"),
    [("sunflower", "*** (9 characters)"), ("1d", '"1d"'), ("10 minutes", '"10 minutes"'), ("", '""')],
)
def test_name_that_is_too_short_shows_only_its_length(value, shown):
    """When a string fails `minLength` and could be a password, the error should show only its length."""
    explanation = "spec.psk in body should be at least 12 chars long"
    error = rejected(f'spec.psk: Invalid value: "{value}": {explanation}')
    assert error.message == f"POST: spec.psk: Invalid value: {shown}: {explanation}"
    assert "sunflower" not in repr(vars(error))


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        ('unexpected character (at "hunter") in a', "unexpected character (at ***) in a"),
        ('bad bits after slash: "hunter" in a', "bad bits after slash: *** in a"),
        ('ParseAddr("me:hunter"): too short', "ParseAddr(*** (9 characters)): too short"),
        ('ParseAddr("10.0.0"): too short', 'ParseAddr("10.0.0"): too short'),
        (
            "error parsing regexp: missing closing ]: `[a`hunter` in a",
            "error parsing regexp: missing closing ]: *** in a",
        ),
    ],
)
def test_input_of_a_rules_parser_is_masked(message, shown):
    """When `ip()`, `cidr()` or `matches()` quotes the rest of a string, the error should keep only the explanation."""
    assert rejected(message).message == f"POST: {shown}"
