"""No output has a part of a random secret, whether it is in an invalid field, beside one, or in a rejected write.

A secret is 12 to 64 random characters: letters and digits, hexadecimal, base64, or printable ASCII. It has at least one
letter, followed by a digit, among its first characters. It stands alone or in one of `FORMS`. A secret that could be a
name or a number, such as a word, is only put into a field called `password`.
"""

import asyncio
import dataclasses
import json
import random
import re
import string
from urllib.parse import quote

import pytest

from informer import ApiError, ApiListerWatcher, Duration, Problem, Resource, checks, scan
from informer._cli.main import execute
from informer._cli.parser import parse
from informer.controller import Manager
from informer.resources import CONFIG_MAPS, EVENTS
from informer.testing import FakeApiServer, faults, match

from .rejections import REJECTIONS
from .secrets import Outlet, logging_into

HOOKS = Resource("example.test", "v1", "hooks", kind="Hook")
LETTERS_AND_DIGITS = string.ascii_letters + string.digits
ALPHABETS = [LETTERS_AND_DIGITS, "0123456789abcdef", LETTERS_AND_DIGITS + "+/", LETTERS_AND_DIGITS + string.punctuation]
FORMS = [
    "$",
    "Bearer $",
    "https://hooks.example.test/services/T0/B0/$",
    "postgres://admin:$@db/shop",
    "host=db user=admin password=$",
    "user: admin\npassword: $\n",
    '{"auth": "$"}',
    "--token $",
    "-----BEGIN KEY-----\n$\n-----END KEY-----",
]
PART_CHARACTERS = 6
UID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")  # may have a part of a hexadecimal secret by chance
SEEDS = range(3)


@dataclasses.dataclass(frozen=True)
class Secret:
    """The secret itself, the field that holds it, and that field's value."""

    text: str
    field: str
    value: str | int


def secrets(seed, count):
    chance = random.Random(seed)
    for _ in range(count):
        if chance.random() < 0.1:
            value = chance.choice([chance.randrange(10**7, 10**9), "".join(chance.choices("qxzjvkw", k=8))])
            yield Secret(str(value), "password", value)
            continue
        start = "".join(chance.choice("abcef") + chance.choice(string.digits) for _ in range(4))
        text = start + "".join(chance.choices(chance.choice(ALPHABETS), k=chance.randint(4, 56)))
        yield Secret(text, "it", chance.choice(FORMS).replace("$", text))


def assert_hidden(planted, outlet):
    output = UID.sub("", "\n".join(outlet.texts))
    for secret in planted:
        parts = [secret.text[n : n + PART_CHARACTERS] for n in range(len(secret.text) - PART_CHARACTERS + 1)]
        leaked = next((part for part in parts if part in output and not part.isdigit()), None)
        leaked = leaked or (secret.text in output and secret.text)
        assert not leaked, (secret, next(text for text in outlet.texts if leaked in text))


# How a validator may quote a field's value, or the secret in it.
QUOTATIONS = [
    lambda secret: f"cannot use {secret.value}",
    lambda secret: f"cannot use {secret.value!r} here",
    lambda secret: f"{json.dumps(secret.value)} is weak",
    lambda secret: f"cannot use {str(secret.value).encode()!r}",
    lambda secret: f"the token {secret.text!r} has expired",
    lambda secret: f"the token {secret.text} has expired",
    lambda secret: f"cannot use { ({secret.field: secret.value}) }",
    lambda secret: f"cannot use https://a.test/?q={quote(secret.text)}",
    lambda secret: f"{'very ' * 75}bad: {secret.value}",
]


@dataclasses.dataclass
class Spec:
    it: Duration | None = None
    password: Duration | None = None


@dataclasses.dataclass
class Hook:
    spec: Spec


def readings(planted):
    """Return the arguments of informers that reject the object named after the index of each secret."""

    def reason(obj):
        number = int(obj.name)
        return QUOTATIONS[number % len(QUOTATIONS)](planted[number])

    def own_field(obj):
        secret = planted[int(obj.name)]
        return [Problem(("spec", secret.field), json.dumps(secret.value), reason(obj))]

    def raising(obj):
        raise ValueError(reason(obj))

    return {
        "built-in check": {"checks": [checks.duration("spec.it"), checks.duration("spec.password")]},
        "model": {"model": Hook},
        "own field": {"checks": [own_field]},
        "sibling": {"checks": [lambda obj: [Problem(("spec", "port"), "80", reason(obj))]]},
        "exception": {"decode": raising},
    }


def plant(server, planted):
    for number, secret in enumerate(planted):
        spec = {"port": 80, secret.field: secret.value}
        server.create(HOOKS, {"metadata": {"name": str(number), "namespace": "shop"}, "spec": spec})


def manager_of(api):
    return Manager("hooks", api=api, leader_election=False, port=None, handle_signals=False)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", readings([]))
async def test_secret_in_an_invalid_object_is_in_no_output(name, seed):
    """When an invalid object has a random secret, no log record, Event, problem, command or report should show a part."""
    planted = [*secrets(seed, 45)]
    reading, outlet = readings(planted)[name], Outlet()
    async with FakeApiServer([HOOKS, EVENTS]) as server, server.api_client() as api:
        plant(server, planted)
        manager = manager_of(api)
        with logging_into(outlet, "informer"):
            await manager.start()
            hooks = manager.factory.informer(HOOKS, **reading)
            await asyncio.sleep(120)
            entries = hooks.lister.withheld()
            await manager.stop()
        report = await scan(ApiListerWatcher(api, HOOKS), **reading)
        events = server.objects(EVENTS)
    assert len(entries) == len(report.bad) == len(events) == len(planted)
    for entry in (*entries, *report.bad):
        outlet.take(entry, entry.summary, entry.problems, entry.fix_commands())
    outlet.take(*(event["message"] for event in events))
    assert_hidden(planted, outlet)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("output", ["table", "json", "yaml"])
@pytest.mark.parametrize("how", ["--check", "--error"])
async def test_secret_is_not_in_the_output_of_scan(how, output, tmp_path, capsys):
    """When `scan` gets a check of fields with random secrets, or an error that quotes one, it should print no part of one."""
    planted = [secret for secret in secrets(output, 45) if secret.field == "it"]
    error = f"failed to list *v1.Hook: time: invalid duration {json.dumps(planted[0].value)}"
    arguments = [how, "duration:spec.it" if how == "--check" else error, "-o", output]
    async with FakeApiServer([HOOKS]) as server:
        plant(server, planted)
        await execute(
            parse(["scan", "hooks", "-A", "--kubeconfig", str(server.kubeconfig(tmp_path / "c")), *arguments])
        )
    outlet = Outlet([*capsys.readouterr()])
    assert f"*** ({len(planted[0].value)} characters)" in outlet.texts[0]
    assert_hidden(planted, outlet)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seed", SEEDS)
async def test_secret_in_a_rejected_write_is_in_no_output(seed):
    """When the server's rejection of a write quotes a random secret, no error, log record or Event should show a part."""
    planted = [secret for secret in secrets(seed, 60) if secret.field == "it"][: 2 * len(REJECTIONS)]
    outlet, errors = Outlet(), []

    async def reconcile(hook, context):
        number = int(hook.name)
        code, message, _ = [*REJECTIONS.values()][number % len(REJECTIONS)]
        text = message(planted[number].value)
        rejection = faults.status_answer(code, "", text, causes=[{"message": text}])
        server.faults.add(match("create", CONFIG_MAPS), rejection)
        try:
            await context.create(CONFIG_MAPS, {"metadata": {"name": hook.name}})
        except ApiError as error:
            errors.append(error)
            raise

    async with FakeApiServer([HOOKS, CONFIG_MAPS, EVENTS]) as server, server.api_client() as api:
        plant(server, planted)
        manager = manager_of(api)
        with logging_into(outlet, "informer"):
            await manager.start()
            manager.controller(manager.factory.informer(HOOKS), reconcile, workers=1)
            await server.wait_until(lambda: len(errors) >= 2 * len(planted))
            await manager.stop()
        events = server.objects(EVENTS)
    # The program's own variables have the secrets, so only the text of each traceback is searched.
    texts = [text for text in outlet.texts if not text.startswith((__name__, "informer."))]
    outlet = Outlet([*texts, *(f"{error} {vars(error)}" for error in errors), *(event["message"] for event in events)])
    assert any("field is immutable" in text for text in texts)
    assert_hidden(planted, outlet)
