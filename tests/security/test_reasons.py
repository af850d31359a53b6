"""A reason repeats no hidden string of its object, and keeps the rest of its text."""

import argparse
import base64
import json
import re
from typing import Annotated, Literal
from urllib.parse import quote, quote_plus, urlsplit

import attrs
import msgspec
import pytest

from informer import ApiListerWatcher, FieldCheck, InformerFactory, KubeObject, Problem, Resource, checks, scan
from informer._degraded.validator import Validator
from informer._models.read.reader import Reader
from informer.testing import FakeApiServer
from tests.models.reading import REQUIRED, make

from .secrets import Outlet, logging_into

HOOKS = Resource("example.test", "v1", "hooks", kind="Hook")
TOKEN = "Zq7xK2mP9vR4"
URL = f"https://hooks.example.test/T0/{TOKEN}"
CONFIG = "user: admin\npassword: hunter\nretries: three\n"


def problems_of(content, *found, model=None):
    raw = msgspec.json.encode({"metadata": {"name": "a"}} | content).replace(b"&", rb"\u0026")  # as Go does
    return Validator(found, model and Reader(model, HOOKS))(KubeObject.parse(raw))[1]


def shown(reason, spec, *, field="port", **content):
    """Return what remains of the reason of a check that rejects one field of the spec."""
    problem = Problem(("spec", field), json.dumps(spec.get(field, 80)), reason)
    return problems_of({"spec": spec, **content}, lambda _: [problem])[0].reason


def encoded(text):
    return base64.b64encode(text.encode()).decode()


@pytest.mark.quick_cases(5)
@pytest.mark.parametrize("field", ["it", "port"], ids=["own value", "sibling"])
@pytest.mark.parametrize(
    ("value", "reason", "masked"),
    [
        (URL, f"cannot reach {URL}", "cannot reach ***"),
        (URL, f"cannot reach {URL!r}, try later", "cannot reach '***', try later"),
        (URL, f"the token {TOKEN} has expired", "the token *** has expired"),
        (URL, f"the token {TOKEN.upper()} has expired", "the token *** has expired"),
        (URL, f"path=/T0/{TOKEN} is unknown", "*** is unknown"),
        (URL, f"cannot use {quote(URL, safe='')}", "cannot use ***"),
        (f"Bearer {TOKEN}", f"invalid header b'Bearer {TOKEN}'", "invalid header b'***'"),
        ("db://me:hunter/x", "Port could not be cast to 'hunter'", "Port could not be cast to '***'"),
        ("db://me:48291736@x", "the password 48291736 is weak", "the password *** is weak"),
        ("me:p@$$ w&rd", "cannot use 'p@$$ w&rd'", "cannot use '***'"),
        ("me:пароль123", "cannot use пароль123", "cannot use ***"),
        ("correct horse battery staple", "cannot use correct horse battery staple", "cannot use ***"),
        (CONFIG, f"cannot parse {CONFIG!r}", "cannot parse '***'"),
        (CONFIG, "in line 2:\n  password: hunter\n  ^", "in line 2:\\n  ***\\n  ^"),
        ("a secret text " * 50, "cannot use " + "a secret text " * 50, "cannot use ***... (711 characters)"),
        (
            "a: 1\npassword: sesame # rotate it",
            "in line 2:\n  password: sesame # rot ... \n ^",
            "in line 2:\\n  *** ... \\n ^",
        ),
        (
            "a: 1\ndb.hikari.password: sesame",
            "in line 2:\n  ... kari.password: sesame\n ^",
            "in line 2:\\n  ... ***\\n ^",
        ),
        ("p@ss word!", "cannot use p%40ss%20word%21", "cannot use ***"),
        ("p@ss word!", "cannot use p%40ss+word%21", "cannot use ***"),
        ("p@ss/word!", "cannot use p%40ss/word%21", "cannot use ***"),
        (encoded(URL), f"cannot reach {URL}", "cannot reach ***"),
        (encoded("me:p@$$w0rd!"), "cannot use b'p@$$w0rd!'", "cannot use b'***'"),
    ],
    ids=lambda text: text[:20],
)
def test_repeated_string_or_part_is_masked(field, value, reason, masked):
    """When a reason repeats a hidden string or a part of it, in any spelling, only that should be masked."""
    assert shown(reason, {"it": value}, field=field).replace("https://", "") == masked


@pytest.mark.parametrize("name", ["admin", "Größe"])
@pytest.mark.parametrize("spell", [str, repr, quote_plus])
@pytest.mark.parametrize("login", ["{} hunter", "hunter {}", "host=db user={} with hunter and {} again"])
def test_hidden_string_that_contains_the_rejected_name(login, spell, name):
    """When a reason repeats a hidden string of which its own rejected name is a part, all of it should be masked."""
    login = login.replace("{}", name)
    reason = shown(f"cannot use {spell(login)} here", {"user": name, "login": login}, field="user")
    assert reason.replace("'", "") == "cannot use *** here"


def test_name_stays_in_a_reason_unless_it_is_the_problems_own_value():
    """When a reason names a missing backend, the name should be masked only in the problem whose value it is."""
    spec = {"backend": "canary", "docs": "https://canary.example.test/a"}
    assert shown("there is no backend 'canary'", spec) == "there is no backend 'canary'"
    assert shown("there is no backend 'canary'", spec, field="backend") == "there is no backend '***'"


@pytest.mark.parametrize("field", ["it", "port"], ids=["own value", "sibling"])
@pytest.mark.parametrize("start", ["*...", "**..."])
def test_string_that_begins_like_a_truncated_mask(field, start):
    """When a reason has only the beginning of a string that starts with `*...`, masking should come to an end."""
    value = f"{start} and so on {TOKEN} {URL}"
    reason = shown(f"cannot use {value[:30]}", {"it": value}, field=field)
    assert reason.startswith("cannot use ***")
    assert TOKEN not in reason


@pytest.mark.parametrize(
    "content",
    [
        {"spec": {"login": {"password": "hunter"}}},
        {"spec": {"passwords": {"admin": "hunter"}}},
        {"spec": {"urls": {"db://me:hunter/x": 1}}},
        {"spec": json.loads('{"a":' * 50 + '{"password":"hunter"}' + "}" * 50)},
    ],
    ids=["secret field", "map of passwords", "key", "deeply nested"],
)
def test_hidden_string_is_found_anywhere_in_the_object(content):
    """When a reason quotes a hidden string from any part of the object, it should be masked."""
    assert shown("cannot use 'hunter'", **content) == "cannot use '***'"


@pytest.mark.parametrize("password", ["hunter", "my_pass", "db.pass", "let-me-in", "a1-b2", "482917"])
def test_plain_password_is_masked_without_quotes_too(password):
    """When a reason repeats a short password from a field of that name, without quotes, it should be masked."""
    assert shown(f"cannot log in with {password}", {"password": password}) == "cannot log in with ***"


def noting(place, **notes):
    """Return an object's content with some strings in its status or its annotations, and a function that reads one."""
    if place == "status":
        return {"status": notes}, lambda obj, name: obj["status"][name]
    return {"metadata": {"name": "a", "annotations": notes}}, lambda obj, name: obj["metadata"]["annotations"][name]


@pytest.mark.quick_cases(9)
@pytest.mark.parametrize("place", ["status", "annotation"])
@pytest.mark.parametrize(
    ("note", "reason", "masked"),
    [
        (URL, lambda url: f"{url} is down", "*** is down"),
        ("db://me:hunter/x", lambda url: f"cannot use {url[8:14]!r}", "cannot use '***'"),
        (f"Bearer {TOKEN}", lambda header: f"the token {header[7:]} has expired", "the token *** has expired"),
        (f"Bearer {TOKEN}", lambda header: f"{header} has expired", "*** has expired"),
        (f"Bearer {TOKEN}", lambda header: f"KeyError: {header!r}", "KeyError: '***'"),
        (f"Bearer {TOKEN}", str, "***"),
        ("user: admin, password: hunter", lambda text: f"{text!r} is not JSON", "'***' is not JSON"),
        (f"# the token\n{TOKEN}", lambda text: f"the token {text[-12:]} has expired", "the token *** has expired"),
        (f"# *** keep ***\n{TOKEN}", lambda text: f"{text[-12:]} has expired", "*** has expired"),
    ],
)
def test_string_in_the_status_or_an_annotation_is_hidden_too(place, note, reason, masked):
    """When a reason quotes the status or an annotation, that should be masked, also once the reason is stored beside it."""
    content, read = noting(place, note=note)
    check = lambda obj: [Problem(("spec", "port"), "80", reason(read(obj, "note")))]
    (first,) = problems_of(content, check)
    assert first.reason.replace("https://hooks.example.test/", "") == masked
    assert problems_of(noting(place, note=note, error=str(first))[0], check) == [first]


def test_number_in_the_status_is_hidden_too():
    """When a reason quotes a numeric password in the status, it should be masked."""
    check = lambda obj: [Problem(("spec", "port"), "80", f"cannot log in with {obj['status']['password']}")]
    assert problems_of({"status": {"password": 48291736}}, check)[0].reason == "cannot log in with ***"


def test_one_quoted_string_among_many_stored_reasons():
    """When a status has many copies of reasons and one quoted secret, only the secret should be masked."""

    def check(obj):
        reserved = [Problem(("spec", "ports", n), "80", f"the port of member {n} is reserved") for n in range(90)]
        return [*reserved, Problem(("spec", "port"), "80", f"cannot use {obj['status']['auth']}")]

    status = {"auth": f"Bearer {TOKEN}"}
    first = problems_of({"status": status}, check)
    assert first[-1].reason == "cannot use ***"
    assert problems_of({"status": status | {"errors": [one.reason for one in first]}}, check) == first


def test_stored_reason_among_many_quoted_strings():
    """When the reasons quote many strings of a status that also has a copy of one reason, they should stay the same."""
    reason = "{} needs TLS, or the flag --insecure"
    check = lambda obj: [Problem(("spec", n), "1", reason.format(url)) for n, url in enumerate(obj["status"]["urls"])]
    status = {"urls": [f"http://m{n}.example.test:2379" for n in range(50)]}
    first = problems_of({"status": status}, check)
    assert {problem.reason for problem in first} == {reason.format("***")}
    assert problems_of({"status": status | {"message": f"invalid: {first[0]}"}}, check) == first


@pytest.mark.parametrize("example", ["https://example.test/hook", "10.0.0.0/8"])
def test_reason_that_is_stored_in_a_parsed_annotation(example):
    """When a reason is stored as JSON in an annotation that the check parses, the next reason should be the same."""
    reason = f"the hook must be an address, such as {example}"

    def check(obj):
        assert json.loads(obj["metadata"]["annotations"]["state"])["webhook"] == "Pending"
        return [Problem(("spec", "hook"), "80", reason)]

    content, _ = noting("annotation", state=json.dumps({"error": reason, "webhook": "Pending"}))
    assert problems_of(content, check)[0].reason == reason


@pytest.mark.parametrize("password", ["k9$Lm!2x&Qp", "пароль123", 48291736])
def test_stored_reason_does_not_reveal_a_password_in_an_annotation(password):
    """When a reason quotes a password from an annotation's JSON, storing that reason should not change the next one."""

    def check(obj):
        quoted = json.loads(obj["metadata"]["annotations"]["db"])["password"]
        return [Problem(("spec", "port"), "80", f"'{quoted}' is too weak, see https://wiki.example.test/logins")]

    db = json.dumps({"url": "https://db.example.test", "password": password}, ensure_ascii=False)
    content, _ = noting("annotation", db=db)
    (first,) = problems_of(content, check)
    assert first.reason == "'***' is too weak, see https://wiki.example.test/logins"
    assert problems_of(content | {"status": {"error": first.reason}}, check) == [first]


def test_decoder_that_caches_its_results():
    """When a decoder caches by resourceVersion, the result of a trial should not pass for that of the real object."""
    cache = {}

    def decode(obj):
        key = (obj.uid, obj.resource_version)
        if key not in cache:
            url = obj["metadata"]["annotations"]["hook"]
            if url.startswith("http:"):
                raise ValueError(f"{url} is not encrypted")
            cache[key] = {"hook": url}
        return cache[key]

    metadata = {"name": "a", "resourceVersion": "1", "annotations": {"hook": "http://db.example.test/x"}}
    obj, validator = KubeObject.parse(msgspec.json.encode({"metadata": metadata})), Validator([], decode)
    for _ in range(2):
        (problem,) = validator(obj)[1]
        assert problem.reason.startswith("ValueError: *** is not encrypted")


def test_check_that_exits_in_a_trial():
    """When argparse exits because it cannot parse the changed annotation, the original problem should be masked."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--url")

    def check(obj):
        url = parser.parse_args(obj["metadata"]["annotations"]["flags"].split()).url
        return [Problem(("spec", "port"), "80", f"{url} is not https")]

    content, _ = noting("annotation", flags="--url http://db.example.test/x")
    assert problems_of(content, check)[0].reason == "*** is not https"


def test_reason_that_is_stored_in_a_field_with_a_secret_name():
    """When a reason is stored in `status.credentials.message`, the next reason should be the same."""
    problem = Problem(("spec", "port"), "80", "the port is reserved, see https://wiki.example.test/ports")
    assert problems_of({"status": {"credentials": {"message": problem.reason}}}, lambda _: [problem]) == [problem]


def test_number_in_an_annotation_with_a_secret_name():
    """When a reason quotes a number from the JSON of an annotation that is called credentials, it should be masked."""
    content, read = noting("annotation", credentials=json.dumps({"pin": "48291736", "url": URL}))
    check = lambda obj: [Problem(("spec", "port"), "80", f"{json.loads(read(obj, 'credentials'))['pin']!r} is weak")]
    assert problems_of(content, check)[0].reason == "'***' is weak"


def test_part_of_a_token_beside_a_stored_reason():
    """When one annotation has both a stored reason and a token whose beginning is quoted, that should be masked."""
    reason = "the port is reserved, see https://wiki.example.test/ports"

    def check(obj):
        token = json.loads(obj["metadata"]["annotations"]["state"])["token"]
        return [Problem(("spec", "port"), "80", f"{reason} or use {token[:9]}")]

    content, _ = noting("annotation", state=json.dumps({"error": reason, "token": TOKEN}))
    assert TOKEN[:9] not in problems_of(content, check)[0].reason


@pytest.mark.parametrize("field", ["url", "port"], ids=["own value", "sibling"])
def test_advice_of_a_check_is_masked_too(field):
    """When the `no_command` of a problem repeats a hidden string, that should be masked."""
    spec = {"url": URL, "port": 80}
    check = lambda _: [Problem(("spec", field), json.dumps(spec[field]), "revoked", no_command=f"replace {URL} today")]
    assert problems_of({"spec": spec}, check)[0].no_command == "replace *** today"


def test_trial_is_no_refusal():
    """When an object is validated again to recognize a stored reason, it should count as refused only once."""
    reason = "the port is reserved for the ingress"
    validator = Validator([lambda _: [Problem(("spec", "port"), "80", reason)]], None)
    validator(KubeObject.parse(msgspec.json.encode({"metadata": {"name": "a"}, "status": {"error": reason}})))
    assert validator.refusals.total() == 1


def test_expected_value_and_rule_for_a_map_are_masked_too():
    """When `expected` or the rule of a `FieldCheck` repeats another field, it should be masked there as well."""
    own = Problem(("spec", "port"), "80", "invalid", f"the port of {URL}")
    rule = FieldCheck("spec.hook", lambda raw: f"cannot reach {json.loads(raw)['url']}", "a hook")
    first, second = problems_of({"spec": {"hook": {"url": URL}}}, lambda _: [own], rule)
    assert (first.expected, second.reason) == ("the port of ***", "cannot reach ***")


@pytest.mark.parametrize(
    ("reason", "masked"),
    [
        (f"cannot reach {URL}", "cannot reach https://hooks.example.test/***"),
        ("cannot reach postgres://me:hunter@db/shop", "cannot reach postgres://***@db/shop"),
        ("cannot use 'user:pass word@db'", "cannot use '***@db'"),
        ("cannot use pwd = x", "cannot use pwd =***"),
        ("cannot use auth=x", "cannot use auth=***"),
    ],
)
def test_credentials_from_outside_the_object_are_masked(reason, masked):
    """When a validator has built a URL or a connection string, the credentials in its reason should be masked."""
    assert shown(reason, {}) == masked


@pytest.mark.quick_cases(23)
@pytest.mark.parametrize(
    "other",
    [
        {
            "description": "The port of the server, which must be greater than 1024. Use Fast or Safe mode. It can't change."
        },
        {"description": "the port must be greater than 1024"},
        {"note": "the port must be greater than 1024 because of the firewall", "title": "the port"},
        {"url": "https://example.test:1024/port/greater", "image": "quay.io/fast/size:safe", "args": ["--size=80"]},
        {"mode": "Fsat", "args": "--mode=Fsat", "file": "data:text/plain;base64,aGk="},
    ],
    ids=["description", "same description", "note", "URLs", "copy of a plain value"],
)
@pytest.mark.parametrize(
    "reason",
    [
        "the port must be greater than 1024",
        "Input should be 'Fast' or 'Safe'",
        "'Fsat' is not a valid Mode",
        "URL scheme should be 'http' or 'https'",
        "must begin with https://",
        "String should match pattern 'https://example.test:1024/'",
        "KeyError: 'size' (raised at port.py:1024)",
        "not base64",
        "it can't be the server's port",
    ],
)
def test_words_that_an_object_happens_to_share_stay(reason, other):
    """When an object's hidden strings share ordinary words with a reason, the reason should be unchanged."""
    assert shown(reason, other) == reason


@pytest.mark.parametrize("library", ["msgspec", "pydantic"])
def test_messages_of_a_class_library_stay(library):
    """When a hidden value resembles a pattern or the allowed values of its field, the reason should still name them."""
    pattern = "^https://hooks.example.test/T1/"
    rule = (
        msgspec.Meta(pattern=pattern) if library == "msgspec" else pytest.importorskip(library).Field(pattern=pattern)
    )
    spec = make(library, "Spec", url=(Annotated[str, rule], REQUIRED), mode=(Literal["Fast", "Safe"], REQUIRED))
    model = make(library, "Hook", spec=(spec, REQUIRED))
    url, mode = map(str, problems_of({"spec": {"url": URL, "mode": "Fast or Safe"}}, model=model))
    assert re.fullmatch(rf"spec.url is \*\*\* \(42 characters\): [^*]+ '{re.escape(pattern)}' .*", url)
    assert mode.startswith("spec.mode is *** (12 characters): ")
    assert mode.endswith("(expected: one of Fast, Safe)")


def test_allowed_value_stays_although_a_password_equals_it():
    """When a password equals an allowed value that a reason lists, no gap in the reason should reveal that."""
    reason = "Input should be 'postgres' or 'mysql'"
    problem = Problem(("spec", "engine"), '"pg"', reason, "one of postgres, mysql", expected_is_constant=True)
    assert problems_of({"spec": {"engine": "pg", "password": "postgres"}}, lambda _: [problem]) == [problem]


def test_declared_secret_does_not_erase_the_reason_of_a_hidden_value():
    """When a model has a secret field, the reason of another field's hidden value should still name the rule."""

    @attrs.frozen
    class Spec:
        host: str = attrs.field(validator=attrs.validators.matches_re("[a-z]+"))
        login: str = attrs.field(repr=False)

    model = make("attrs", "Hook", spec=(Spec, REQUIRED))
    (problem,) = problems_of({"spec": {"host": "db:5432", "login": TOKEN}}, model=model)
    assert problem.reason == "'host' must match regex '[a-z]+' ('***' doesn't)"


@attrs.frozen
class SpecWithSecret:
    login: str = attrs.field(repr=False)


def beside_a_declared_secret(secret, value, reason):
    """Return what remains of the reason for another field's value."""
    check = lambda _: [Problem(("spec", "other"), json.dumps(value), reason)]
    model = make("attrs", "Hook", spec=(SpecWithSecret, REQUIRED))
    return problems_of({"spec": {"other": value, "login": secret}}, check, model=model)[0].reason


@pytest.mark.parametrize("stored", [str, encoded], ids=["plain", "base64"])
@pytest.mark.parametrize("rest", ["/hunter", ":hunter", " hunter", ":hunter" + " and more" * 200])
def test_declared_secret_that_begins_with_the_invalid_value(stored, rest):
    """When a reason quotes a declared secret that begins with the problem's own value, its remainder should not show."""
    user = "me@example.test"
    assert "hunter" not in beside_a_declared_secret(stored(user + rest), user, f"the login {user}{rest} is too weak")


@pytest.mark.parametrize("encode", [quote, quote_plus])
def test_declared_secret_in_a_url(encode):
    """When a reason has a declared secret in a URL's encoding, it should not show."""
    secret = "my/ horse battery"
    assert "horse" not in beside_a_declared_secret(secret, 80, f"cannot reach db?p={encode(secret)}&token=t")


@pytest.mark.parametrize("reason", ["host={} is not allowed", "cannot resolve https://{}", "{} is not allowed"])
def test_mask_of_the_invalid_value_is_no_sign_of_a_declared_secret(reason):
    """When a model has a secret field that a reason does not quote, the reason should lose only its own value."""
    host = "db.example.test:5432"
    assert beside_a_declared_secret("this is not my passphrase", host, reason.format(host)) == reason.format("***")


def test_part_that_a_parser_quotes_is_masked():
    """When `urlsplit` quotes a password as an invalid port, the reason should keep its file and line, but not that."""
    (problem,) = problems_of({"spec": {"url": "db://me:hunter/x@db"}}, lambda obj: urlsplit(obj["spec"]["url"]).port)
    assert re.search(r"Port could not be cast to integer value as '\*\*\*' \(raised at parse.py:\d+\)$", problem.reason)


@pytest.mark.parametrize("check", [checks.duration, checks.quantity, checks.timestamp])
def test_librarys_reason_quotes_nothing(check):
    """When a built-in check rejects two strings for the same cause, it should give the same reason for both."""
    one, other = (problems_of({"spec": {"it": text}}, check("spec.it"))[0].reason for text in ("1hunter", "2 swords!"))
    assert one == other


@pytest.mark.quick_cases(16)
@pytest.mark.parametrize("place", ["status", "annotation"])
@pytest.mark.parametrize(
    "copy",
    [
        pytest.param(str, id="all"),
        pytest.param(lambda one: str(one)[:70], id="cut"),
        pytest.param(lambda one: one.reason, id="reason"),
        pytest.param(lambda one: one.reason[:60], id="beginning"),
        pytest.param(lambda one: one.reason[-30:], id="end"),
        pytest.param(lambda one: one.expected, id="expected"),
    ],
)
@pytest.mark.parametrize(
    "reason",
    [
        "E1234:replicas",
        "the name must match [a-z]{1,5}, not 'x'",
        f"cannot reach {URL} with x509v3ext",
        "the port is reserved, see https://wiki.example.test/ports for the ranges that each team may use",
    ],
)
def test_stored_reason_does_not_change_the_next(place, copy, reason):
    """When an operator stores a reason in the object, the next reason should be the same, so that its writes end."""
    check = lambda _: [Problem(("spec", "port"), "80", reason, "a port between 1024 and 65535")]
    content = {"spec": {"url": URL}}
    (first,) = problems_of(content, check)
    if place == "status":
        content["status"] = {"conditions": [{"type": "Ready", "message": copy(first)}]}
    else:
        content["metadata"] = {"name": "a", "annotations": {"error": copy(first)}}
    assert problems_of(content, check) == [first]


@pytest.mark.parametrize("stored", [slice(1), slice(2)], ids=["first", "both"])
def test_stored_reasons_do_not_mask_each_other(stored):
    """When an operator stores similar reasons of two fields, even capitalized, the next reasons should be the same."""
    problems = [Problem(("spec", name), "1", f"{name} is not listed in 'spec.backends'") for name in ("web", "api")]
    status = {"errors": [problem.reason.capitalize() for problem in problems[stored]]}
    assert problems_of({"spec": {}, "status": status}, lambda _: problems) == problems


async def test_log_advises_an_editor_for_a_hidden_key():
    """When the key of an invalid field is a webhook's URL, the log should mask it, and end with `kubectl edit`."""
    outlet = Outlet()
    check = checks.duration("spec.urls[*]")
    async with FakeApiServer([HOOKS]) as server, server.api_client() as api:
        server.create(HOOKS, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"urls": {URL: "1"}}})
        with logging_into(outlet, "informer"):
            async with InformerFactory(api) as factory:
                await factory.informer(HOOKS, checks=[check]).wait_for_sync()
        (entry,) = (await scan(ApiListerWatcher(api, HOOKS), checks=[check])).bad
    advice = 'To fix it, correct spec.urls["***"] with: kubectl edit hooks.v1.example.test a -n shop'
    assert any('spec.urls["***"] is "1": not a duration' in text and text.endswith(advice) for text in outlet.texts)
    assert not any(TOKEN in text for text in outlet.texts)
    assert (entry.fix_commands(), entry.to_dict()["spec"]["urls"]) == ((), {URL: "1"})
