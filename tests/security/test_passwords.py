"""A password in an invalid object of an ordinary resource reaches no log record, Event, exception or report."""

import asyncio
import base64
import dataclasses
import json
from typing import Annotated, Any, NamedTuple

import attrs
import msgspec
import pytest
from msgspec import Meta

from informer import (
    ApiListerWatcher,
    Duration,
    Problem,
    QuarantinedError,
    Resource,
    blocking,
    checks,
    scan,
)
from informer._cli.main import execute
from informer._cli.parser import parse
from informer._client.http.api_errors import status_error
from informer.controller import Manager
from informer.testing import FakeApiServer
from tests.models.reading import REQUIRED, make

from .secrets import PASSWORD, Outlet, logging_into

pydantic = pytest.importorskip("pydantic")

DATABASES = Resource("example.test", "v1", "databases", kind="Database")
EVENTS = Resource("", "v1", "events", kind="Event")
URL = f"postgres://admin:{PASSWORD}@db.example.test/shop"
LOGIN = {"user": "admin", "password": PASSWORD}


class Case(NamedTuple):
    """An invalid `spec`, the arguments of an informer that rejects it, and what the log must still say."""

    spec: dict[str, Any]
    reading: dict[str, Any]
    logged: str


def model(library, **fields):
    hints = {name: field if isinstance(field, tuple) else (field, REQUIRED) for name, field in fields.items()}
    return {"model": make(library, "Database", spec=(make(library, "Spec", **hints), REQUIRED))}


def schema(**properties):
    root = {"type": "object", "properties": {"spec": {"type": "object", "properties": properties}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": root}}
    spec = {"group": "example.test", "names": {"plural": "databases", "kind": "Database"}, "versions": [version]}
    crd = {"kind": "CustomResourceDefinition", "metadata": {"name": "databases.example.test"}, "spec": spec}
    return {"checks": [checks.schema(crd)]}


def holding(spec):
    return {"model": make("attrs", "Database", spec=(spec, REQUIRED))}


@dataclasses.dataclass
class QuotesItself:
    user: str
    password: str

    def __post_init__(self):
        raise ValueError(f"reserved user in {self}")


class Reserved(pydantic.BaseModel):
    user: str
    password: str

    @pydantic.model_validator(mode="before")
    @classmethod
    def _refuse(cls, value):
        raise ValueError(f"reserved user in {value}")


@attrs.frozen
class WantsString:
    login: Any = attrs.field(validator=attrs.validators.instance_of(str))


@attrs.frozen
class HiddenInAttrs:
    password: str = attrs.field(repr=False, validator=attrs.validators.matches_re("[A-Z]+"))


@dataclasses.dataclass
class HiddenInDataclass:
    pass_words: dict[str, list[int]] = dataclasses.field(repr=False)


@dataclasses.dataclass
class QuotesItsSecret:
    user: str
    password: str = dataclasses.field(repr=False)

    def __post_init__(self):
        raise ValueError(f"{self.user} may not use {self.password}")


@attrs.frozen
class ValidButHidden:
    password: str = attrs.field(repr=False)


@pydantic.dataclasses.dataclass
class HiddenInPydanticDataclass:
    password: str = pydantic.Field(repr=False, max_length=3)


class HiddenExtras(pydantic.BaseModel, extra="allow"):
    __pydantic_extra__: dict[str, Annotated[pydantic.SecretStr, pydantic.Field(max_length=3)]]


@dataclasses.dataclass
class QuotesItsBytes:
    password: bytes = dataclasses.field(repr=False)

    def __post_init__(self):
        raise ValueError(f"cannot use {self.password!r}")


@dataclasses.dataclass
class QuotesARepr:
    password: str = dataclasses.field(repr=False)

    def __post_init__(self):
        raise ValueError(f"cannot use {self.password!r}")


@dataclasses.dataclass
class QuotesAUrl:
    password: str = dataclasses.field(repr=False)

    def __post_init__(self):
        raise ValueError(f"cannot reach https://a.test/{self.password}")


def raising(obj):
    raise ValueError(f"cannot use {obj['spec']}")


def wrapping(obj):
    pydantic.TypeAdapter(int).validate_python(obj["spec"]["url"])


SHORT_SECRET = Annotated[pydantic.SecretStr, pydantic.Field(max_length=3)]
WITH_SECRET = model("pydantic", password=SHORT_SECRET)["model"]
WITH_NAME = model("msgspec", login=str)["model"]
EITHER = {"type": "object", "properties": {name: {"type": "string"} for name in (*LOGIN, "token")}}
EITHER["oneOf"] = [{"required": ["password"]}, {"required": ["token"]}]
ADAPTER = pydantic.TypeAdapter(WITH_SECRET)
DECODER = msgspec.json.Decoder(holding(QuotesARepr)["model"])
FORMAT = {"type": "string", "format": "password"}
NO_REASON = "the reason is not shown: it may quote a secret"
HIDDEN = "spec.password is ***: the value is refused"
MASKED = "spec.url is *** (53 characters)"

CASES = {
    "validator of a dataclass": Case(LOGIN, holding(QuotesItself), "spec is {...}: reserved user in QuotesItself(...)"),
    "validator of a pydantic model": Case(LOGIN, holding(Reserved), "spec is {...}: reserved user in {...}"),
    "validator of attrs": Case({"login": LOGIN}, holding(WantsString), "spec.login is {...}: TypeError: "),
    "oneOf": Case({"login": LOGIN | {"token": "t"}}, schema(login=EITHER), "spec.login is {...}: does not fit exactly"),
    **{
        f"list for an object in {library}": Case({"login": [LOGIN]}, model(library, login=dict[str, str]), "is [...]: ")
        for library in ("attrs", "dataclass", "msgspec", "pydantic")
    },
    "object for a checked scalar": Case(
        {"login": LOGIN}, {"checks": [checks.duration("spec.login")]}, "login is {...}"
    ),
    "object for a decoder's scalar": Case(
        {"login": LOGIN}, {"decode": lambda obj: msgspec.json.decode(obj.raw, type=WITH_NAME)}, "spec.login is {...}"
    ),
    "exception of a check": Case(LOGIN, {"checks": [raising]}, "ValueError: cannot use {...}"),
    "exception of a decoder": Case(LOGIN, {"decode": raising}, "ValueError: cannot use {...}"),
    "pydantic's error in another": Case({"url": URL * 2 + PASSWORD}, {"checks": [wrapping]}, "input_value=***"),
    "SecretStr": Case(LOGIN, {"model": WITH_SECRET}, HIDDEN),
    "SecretStr in a decoder": Case(LOGIN, {"decode": lambda obj: WITH_SECRET.model_validate_json(obj.raw)}, HIDDEN),
    "list of SecretStr": Case(LOGIN, model("pydantic", password=list[pydantic.SecretStr] | None), HIDDEN),
    "Secret of an integer": Case(LOGIN, model("pydantic", password=pydantic.Secret[int]), HIDDEN),
    "repr=False in pydantic": Case(LOGIN, model("pydantic", password=(int, pydantic.Field(repr=False))), HIDDEN),
    "repr=False in a pydantic dataclass": Case(LOGIN, holding(HiddenInPydanticDataclass), HIDDEN),
    "repr=False in attrs": Case(LOGIN, holding(HiddenInAttrs | None), HIDDEN),
    "repr=False above the value": Case(
        {"pass-words": {"a": [PASSWORD]}}, holding(HiddenInDataclass), "spec.pass-words.a[0] is ***"
    ),
    "repr=False and a check": Case(
        LOGIN, holding(ValidButHidden) | {"checks": [checks.duration("spec.password")]}, HIDDEN
    ),
    "repr=False and a validator": Case(LOGIN, holding(QuotesItsSecret), NO_REASON),
    "truncated in a reason": Case({"password": PASSWORD * 200}, holding(QuotesARepr), NO_REASON),
    "escaped in a reason": Case({"password": f"{PASSWORD}\\'\""}, holding(QuotesARepr), NO_REASON),
    "partly masked in a reason": Case({"password": f"pa:ss@{PASSWORD}"}, holding(QuotesARepr), NO_REASON),
    "partly masked in a URL": Case({"password": f"Xk29fjq8Lm {PASSWORD}"}, holding(QuotesAUrl), NO_REASON),
    "decoded in a reason": Case(
        {"password": base64.b64encode(PASSWORD.encode()).decode()}, holding(QuotesItsBytes), NO_REASON
    ),
    "secret extras": Case(LOGIN, holding(HiddenExtras), HIDDEN),
    "SecretStr in an adapter": Case(LOGIN, {"decode": lambda obj: ADAPTER.validate_json(obj.raw)}, HIDDEN),
    "repr=False in msgspec's decoder": Case(LOGIN, {"decode": lambda obj: DECODER.decode(obj.raw)}, NO_REASON),
    "repr=False in a decoder of the spec": Case(
        {"password": PASSWORD}, {"decode": lambda obj: QuotesARepr(**obj["spec"])}, NO_REASON
    ),
    "format: password and a model": Case(LOGIN, schema(password=FORMAT) | model("attrs", password=int), HIDDEN),
    "format: password in allOf": Case(
        LOGIN, schema(password={"type": "string", "maxLength": 3, "allOf": [{"format": "password"}]}), HIDDEN
    ),
    "format: password in a list": Case(LOGIN, schema(password={"type": "array", "items": FORMAT}), HIDDEN),
    "URL as a key": Case({"urls": {URL: "a"}}, model("attrs", urls=dict[str, int]), 'spec.urls["***"] is "a"'),
    "connection string": Case({"dsn": f"host=db password={PASSWORD}"}, model("attrs", dsn=int), "spec.dsn is *** (32"),
    "format: password": Case(LOGIN, schema(password={"type": "string", "format": "password", "maxLength": 3}), HIDDEN),
    "URL with a pattern": Case({"url": URL}, model("msgspec", url=Annotated[str, Meta(pattern="^https")]), MASKED),
    "URL in pydantic": Case({"url": URL}, model("pydantic", url=pydantic.HttpUrl), MASKED),
    "URL for a duration": Case({"url": f"a://:{PASSWORD}@h"}, model("attrs", url=Duration), "spec.url is *** (22"),
    "URL in a list": Case({"urls": [URL]}, model("attrs", urls=list[int]), "spec.urls[0] is *** (53"),
}


def database(spec):
    return {"metadata": {"name": "a", "namespace": "shop"}, "spec": spec}


def leaks(outlet):
    return [text for text in outlet.texts if PASSWORD[:7] in text]  # a reason may quote only its beginning


def take_entry(outlet, entry):
    outlet.take(entry, entry.summary, entry.problems, entry.fix_commands(), str(QuarantinedError(entry)))


async def event_and_log(server, api, reading, outlet):
    """Run an operator until it has recorded an Event. Return its message and the quarantined object."""
    manager = Manager("databases", api=api, leader_election=False, port=None, handle_signals=False)
    with logging_into(outlet, "informer"):
        await manager.start()
        databases = manager.factory.informer(DATABASES, **reading)
        await asyncio.sleep(15)
        (entry,) = databases.lister.withheld()
        await manager.stop()
    (event,) = server.objects(EVENTS)
    return event["message"], entry


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("name", CASES)
async def test_password_in_an_invalid_object_is_never_quoted(name):
    """When an invalid object has a password, the log should name the fault, but nothing should quote the password."""
    spec, reading, logged = CASES[name]
    outlet = Outlet()
    async with FakeApiServer([DATABASES, EVENTS]) as server, server.api_client() as api:
        server.create(DATABASES, database(spec))
        message, entry = await event_and_log(server, api, reading, outlet)
        assert any(logged in text and "is withheld" in text for text in outlet.texts), entry.summary
        report = await scan(ApiListerWatcher(api, DATABASES), **reading)
    outlet.take(message, report)
    for one in (entry, *report.bad):
        take_entry(outlet, one)
    assert leaks(outlet) == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("output", ["table", "json"])
@pytest.mark.parametrize("name", ["oneOf", "SecretStr", "URL in pydantic"])
async def test_command_does_not_print_the_password(name, output, tmp_path, capsys):
    """When `scan` reports an invalid object, its output should have the field but not the password."""
    spec = {"oneOf": {"password": LOGIN}, "SecretStr": LOGIN, "URL in pydantic": {"password": URL}}[name]
    how = ["--model", f"{__name__}:WITH_SECRET"] if name == "SecretStr" else ["--check", "duration:spec.password"]
    async with FakeApiServer([DATABASES]) as server:
        server.create(DATABASES, database(spec))
        kubeconfig = str(server.kubeconfig(tmp_path / "config"))
        code = await execute(parse(["scan", "databases", "-A", "--kubeconfig", kubeconfig, "-o", output, *how]))
    printed = "".join(capsys.readouterr())
    assert (code, "spec.password" in printed, PASSWORD[:7] in printed) == (1, True, False)


def test_blocking_informer_does_not_quote_the_password(tmp_path):
    """When a blocking informer quarantines an object, neither its log nor its entry should have the password."""
    outlet = Outlet()
    with FakeApiServer([DATABASES]) as server, logging_into(outlet, "informer"):
        server.create(DATABASES, database(LOGIN))
        with blocking.connect(kubeconfig=server.kubeconfig(tmp_path / "config")) as api:
            with blocking.InformerFactory(api) as factory:
                databases = factory.informer(DATABASES, model=WITH_SECRET)
                factory.wait_for_sync(timeout=60)
                (entry,) = databases.lister.withheld()
    take_entry(outlet, entry)
    assert (entry.summary.startswith(HIDDEN), leaks(outlet)) == (True, [])


@pytest.mark.parametrize(
    ("spec", "path"), [({"timeout": "10 minutes"}, "spec.timeout"), ({"timeouts": ["10 minutes"]}, "spec.timeouts[*]")]
)
async def test_only_the_log_quotes_an_invalid_scalar(spec, path):
    """When a scalar is invalid, the log should quote it. The Event should describe the field and a fix without it."""
    outlet = Outlet()
    async with FakeApiServer([DATABASES, EVENTS]) as server, server.api_client() as api:
        server.create(DATABASES, database(spec))
        message, _ = await event_and_log(server, api, {"checks": [checks.duration(path)]}, outlet)
    field = path.replace("*", "0")
    assert any(f'{field} is "10 minutes": not a duration' in text for text in outlet.texts)
    reason = "not a duration: unknown unit; units are ns, us, ms, s, m, h"
    assert f"{field} is invalid: {reason} (expected: a duration such as 10m). To fix it, run: kubectl patch" in message
    assert "minutes" not in message


@pytest.mark.parametrize(
    "value",
    [
        *("amqp://user:p/a s@s@host/path", "https://token@host", "user:pass@tcp(host)/shop", "Password=abc"),
        *("https://host/?user=a&access_token=abc&x=1", "a://u:" + "p" * 500 + "@host", "cache:6379,password=abc"),
        *("smtp://me@example.test:pass word@host", "oci://user:pass@registry/web@sha256:12"),
        *("host=db password='a b' user=me", "postgres://admin:Hunter2;key=x@db/shop"),
        *("sqlserver://me:a@db;password=P@ssw0rd", "sqlserver://db:1433;password=P@ssw0rd"),
        *("host=db password = abc user=me", 'Server=db;Password="a b";Encrypt=true'),
        *("Server=tcp:db,1433;Password=P@ssw0rd", "jdbc:mysql://db:3306/shop?password=P@ssw0rd&a=b", ":a@"),
    ],
)
def test_value_or_key_with_credentials_is_hidden(value):
    """When a value or a key has credentials, however malformed or long, a problem should show none of it."""
    problem = Problem(("urls", value), json.dumps(value), "invalid")
    assert (problem.path, problem.value) == (("urls", "***"), f"*** ({len(value)} characters)")


@pytest.mark.parametrize(
    ("reason", "shown"),
    [
        ("'dsn' must match ('user:p@ss@tcp(db:3306)/shop')", "'dsn' must match ('***@tcp(db:3306)/shop')"),
        ('cannot parse "user:pass@db"', 'cannot parse "***@db"'),
        ("cannot parse 'user:pass word@db'", "cannot parse '***@db'"),
        *((text, text) for text in ("'owner': ask me@example.test", '{"owner":"me@example.test"}')),
        *((text, text) for text in ("a.test/web:1 needs a name@digest", "'web:latest' is banned, ask me@example.test")),
    ],
)
def test_connection_string_without_a_scheme_is_masked_in_a_reason(reason, shown):
    """When a reason quotes `user:password@host`, it should mask the credentials and keep the rest."""
    assert Problem(("dsn",), "", reason).reason == shown


@pytest.mark.parametrize(
    ("reason", "shown"),
    [
        ("cannot parse 'jdbc:mysql://me@example.test:a b@db'", "cannot parse 'jdbc:mysql://***@db'"),
        ('must not contain "password=", got "password=abc"', 'must not contain "password=***'),
    ],
)
def test_quotes_in_a_reason_do_not_hide_a_password_from_the_mask(reason, shown):
    """When a reason quotes a JDBC URL, or a parameter's name before its value, it should mask the whole password."""
    assert Problem(("dsn",), "", reason).reason == shown


@pytest.mark.parametrize(
    "template",
    [
        *("password =$", "password= $", "password\t=\t$", "a=1\npassword=$", "(password=$)", "passphrase=$"),
        *("Server=db;Pwd={a $};x=1", "Pwd={a;b}}$}", "Password=a $;x=1", "Pwd=a&$", "pwd=a'$", "pwd='a\\' $'"),
        *("https://host/?auth=$", "api_key=$", "AWS_SECRET_ACCESS_KEY=$", "--" + "long-" * 10 + "password=$"),
        *("amqp://me:$ a;key=$@host", "amqp://me:1;$;key=$@host", "me:$;pwd=$@host", "db:1;pwd=$@$"),
        *("me:$@db", "me:a'$@db", "me:a'\"$@db", 'me:"$@db', ":$@db", "postgres://me:$@sha1:5432/shop"),
        *("postgres//me:$@db", "//me:$@db", "https:///me:$@db", "smb://CORP/me:$@db", "https://proxy/?to=me:$@db"),
        *("b'me:$@db'", "o'brien:$@db", "# dsn\n'me:$@db'", "postgres://me:$://x@db", "password\n=$"),
    ],
)
def test_no_part_of_a_password_is_shown(template):
    """When a password has any separator in it or around it, no value, reason or map key should show a part of it."""
    text = template.replace("$", PASSWORD)
    for reason in (f"cannot use {text}", f"cannot use {text!r}", f"cannot use {json.dumps(text)}"):
        assert PASSWORD not in repr(Problem((text,), json.dumps(text), reason))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "unit",
    [
        "pass",
        "pass ",
        " ",
        "\\t",
        "a:",
        " a:b",
        "'a:",
        "://",
        "://a:",
        "://a@/",
        "@sha256:",
        "a",
        " 'a:",
        "/a:",
        "\\'",
        '"a:',
    ],
)
def test_long_value_is_masked_in_linear_time(unit):
    """When a value repeats a part of a pattern for a megabyte, masking should not take the hours of a quadratic search."""
    text = f"password{unit * (1_000_000 // len(unit))}/@host"
    assert Problem((text,), json.dumps(text), text).reason.startswith(("password", "***"))


@pytest.mark.parametrize(
    "denier",
    ['admission webhook "a.test" denied the request', "ValidatingAdmissionPolicy 'a' with binding 'b' denied request"],
)
def test_denial_of_a_secret_names_only_who_denied_it(denier):
    """When admission control denies a write of a Secret, the error should hide its message, reason and causes."""
    details = {"causes": [{"message": f"weak: {PASSWORD}"}]}
    status = {"kind": "Status", "message": f"{denier}: weak: {PASSWORD}", "reason": PASSWORD, "details": details}
    body = json.dumps(status | {"code": 403}).encode()
    error = status_error("POST", 403, body, {}, sensitive=True)
    outlet = Outlet()
    outlet.take(error)
    assert (leaks(outlet), error.reason) == ([], "Forbidden")
    assert f"{denier}: (not shown: the resource is sensitive)" in str(error)
    assert PASSWORD in str(status_error("POST", 403, body, {}))
