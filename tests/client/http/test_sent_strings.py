"""A rejection or a warning does not repeat the hidden strings of its request."""

import json

import pytest

from informer import ApiError
from informer._client.http.single_request import Reply
from informer._core.work_budget import NOT_SEARCHED
from informer.resources import CONFIG_MAPS
from informer.testing import FakeApiServer, faults, match
from tests.security.rejections import DENIED
from tests.sending import request

TOKEN = "Zq7xK2mP9vR4tB8n"
LONG_NAME = "web-5d8f7c9b6d-of-a-rather-long-name"
IMAGE = "registry.example.test/team/web:5d8f7c9b6d"


def rejected(message, sent, *, code=422, name="web", reason="Invalid", sensitive=False):
    cause = {"field": "spec", "reason": "FieldValueInvalid", "message": message}
    status = {"kind": "Status", "message": message, "reason": reason, "details": {"causes": [cause]}}
    reply = Reply(code, {}, json.dumps(status).encode())
    with pytest.raises(ApiError) as caught:
        reply.checked("PATCH", path=f"/apis/a.test/v1/widgets/{name}", sent=sent, sensitive=sensitive)
    return caught.value


def shown(message, sent, **options):
    error = rejected(message, sent, **options)
    assert error.message == f"PATCH: {error.causes[0]['message']}"
    return error.causes[0]["message"]


@pytest.mark.parametrize(
    "sent",
    [
        {"spec": {"password": "sunflower"}},
        {"spec": {"users": [{"tokens": ["sunflower"]}]}},
        b'{"spec": {"password": "sunflower"}}',
        [{"op": "add", "path": "/spec/password", "value": "sunflower"}],
        [{"op": "remove", "path": "/a"}, {"op": "add", "path": "/spec/tokens/-", "value": "sunflower"}],
        [{"op": "replace", "path": "", "value": {"spec": {"password": "sunflower"}}}],
    ],
)
def test_string_is_found_in_each_kind_of_body(sent):
    """When a rule repeats a secret field of an object, an apply or a JSON Patch, the error should mask it."""
    assert shown("sunflower is weak", sent) == "*** is weak"


@pytest.mark.parametrize(
    ("value", "repeated"),
    [
        (TOKEN, TOKEN),
        (f"{TOKEN}\n", TOKEN),
        ('say "hunter"\nagain', r"say \"hunter\"\nagain"),
        ("a=1&b=hunter", r"a=1\u0026b=hunter"),
        ("größer als hunter", "größer als hunter"),
        ('user hunter has {"a": "b"}', 'user hunter has {"a": "b"}'),
        (f"hunter at https://a.test/{TOKEN}", f"hunter at https://a.test/{TOKEN}"),
    ],
)
def test_hidden_string_is_masked_however_it_is_spelled(value, repeated):
    """When a hidden string is repeated with escapes, or another rule has masked a part of it, all of it should be masked."""
    assert shown(f"got {repeated} again", {"spec": {"a": value}}) == "got *** again"


@pytest.mark.parametrize(
    ("text", "sent"),
    [
        (IMAGE, {"spec": {"containers": [{"image": IMAGE}]}}),
        (LONG_NAME, {"metadata": {"name": LONG_NAME}}),
        (LONG_NAME, {"spec": {"serviceAccountName": LONG_NAME}}),
        (f"a.test/{LONG_NAME}", {"metadata": {"finalizers": [f"a.test/{LONG_NAME}"]}}),
        ("the quota is used up", {"status": {"conditions": [{"message": "the quota is used up"}]}}),
        ("10 minutes", {"spec": {"timeout": "10 minutes"}}),
        ("latest", {"spec": {"password": "test"}}),
        ("is not", {"spec": {"operator": "is not"}}),
        ("spec.password", {"spec": {"password": "password"}}),
        ("spec.password", [{"op": "add", "path": "/spec/password", "value": "password"}]),
    ],
)
def test_explanation_stays(text, sent):
    """When a rejection repeats an image, a name, a condition or a plain value, or matches by chance, it should stay."""
    assert shown(f"{text} is not allowed", sent) == f"{text} is not allowed"


def test_message_outside_a_condition_is_hidden():
    """When a field is called `message` but belongs to no condition, its text should be masked like any other."""
    assert shown("hello to hunter is rude", {"spec": {"message": "hello to hunter"}}) == "*** is rude"


@pytest.mark.parametrize(("name", "password"), [("sunflower", "sunflower"), ("sunflower-db", "***")])
def test_name_of_the_object_has_no_gap(name, password):
    """When a password equals the object's name or a part of it, the name should stay whole, even for a patch without it."""
    message = f'Widget "{name}" is invalid: %s is weak'
    assert shown(message % "sunflower", {"spec": {"password": "sunflower"}}, name=name) == message % password


def test_plain_string_of_a_sensitive_resource_is_masked():
    """When a rule of a sensitive resource repeats plain strings, only those of the metadata should stay."""
    sent = {"metadata": {"labels": {"tier": "gold"}}, "spec": {"name": "sunflower"}}
    assert shown("sunflower is weak for gold", sent, sensitive=True) == "*** is weak for gold"


@pytest.mark.parametrize("code", [400, 403, 409, 429, 500])
def test_webhook_may_choose_any_code_and_reason(code):
    """When a webhook repeats a hidden string with any status code, also as its reason, no attribute should have it."""
    error = rejected(DENIED + TOKEN, {"spec": {"a": TOKEN}}, code=code, reason=f"{TOKEN} is weak")
    assert (error.message, error.reason) == (f"PATCH: {DENIED}***", "*** is weak")
    assert TOKEN not in repr(vars(error))


def test_response_that_is_no_status_is_searched_too():
    """When a proxy's page repeats a hidden string of the request, the error should mask it."""
    with pytest.raises(ApiError, match=r"PUT: blocked \*\*\* again"):
        Reply(403, {}, f"blocked {TOKEN} again".encode()).checked("PUT", sent={"a": TOKEN})


def test_conflict_keeps_its_wording():
    """When an object has a copy of a conflict's message, the next conflict should still be recognizable."""
    message = "Precondition failed: UID in precondition"
    assert shown(message, {"status": {"error": message}}, code=409) == message


@pytest.mark.parametrize("target", ["secrets", 'secrets "db"'])
def test_missing_permission_names_the_whole_user(target):
    """When RBAC rejects a Secret whose password is a part of the user's name, the name should have no gap."""
    user = "system:serviceaccount:ops:postgres-operator"
    message = f'{target} is forbidden: User "{user}" cannot create resource "secrets" in API group ""'
    error = rejected(message, {"stringData": {"password": "postgres"}}, code=403, sensitive=True)
    assert error.message == f"PATCH: {message}"


def test_large_request_keeps_a_short_explanation():
    """When a request has 50,000 strings and the message is short, only the repeated string should be masked."""
    sent = {"data": {f"key-{number}": f"a=b,{number}." for number in range(50_000)}}
    assert shown("a=b,777. is weak", sent) == "*** is weak"


def test_message_is_hidden_whole_beyond_the_budget():
    """When both the request and the message are huge, the error should hide each text, but keep the fields and reasons."""
    values = [f"hunter={number};" for number in range(20_000)]
    error = rejected(" ".join(values), {"spec": {"values": values}})
    assert (error.message, error.reason) == (f"PATCH: {NOT_SEARCHED}", "Invalid")
    assert error.causes == ({"field": "spec", "reason": "FieldValueInvalid", "message": NOT_SEARCHED},)


async def test_request_passes_its_body_to_the_error_and_the_warning(caplog):
    """When the response to a request repeats its hidden string, both the error and the logged warning should mask it."""
    status = {"kind": "Status", "message": f"{TOKEN} is weak"}
    async with FakeApiServer([CONFIG_MAPS]) as server, server.api_client() as api:
        server.faults.add(match("create"), faults.Answer(422, status, headers={"Warning": f'299 - "{TOKEN} is old"'}))
        with pytest.raises(ApiError, match=r": \*\*\* is weak"):
            await request(api, "POST", CONFIG_MAPS.path("default"), body={"data": {"a": TOKEN}}, timeout=5)
    assert [line.partition("warns: ")[2] for line in caplog.messages] == ["*** is old"]
