"""A server-side apply stores all text unchanged, although the API server parses its body as YAML."""

import random

import pytest

from tests.controller.writes.test_apply_text import UNSAFE, all_characters, on_both_verbs
from tests.real.writing import OWNERS, Place, during_a_run

pytestmark = pytest.mark.real


@pytest.fixture
async def round_trip(core):
    """Yield a function that writes a map into a new custom resource, and returns the map that the server has stored."""
    widgets = await core.widgets()
    place = Place(core, await core.namespace())
    await place.create(OWNERS, "owner", spec={})

    async def write(verb, spec):
        await getattr(context, verb)(widgets, {"metadata": {"name": "a"}, "spec": spec})
        stored = await core.get(widgets, "a", namespace=place.name)
        await context.delete(widgets, "a")
        return stored["spec"]

    async with during_a_run(await core.api_client(), OWNERS, place.name) as (context, _):
        yield write


def chunks(text, size):
    return [text[start : start + size] for start in range(0, len(text), size)]


@pytest.mark.exhaustive
@pytest.mark.one_client
async def test_every_character_survives_between_spaces(round_trip):
    """When any Unicode character stands between spaces in a key and a value, `apply` should store both unchanged."""
    for characters in chunks(all_characters(), 50_000):
        texts = [f" {' '.join(some)} " for some in chunks(characters, 100)]  # YAML limits a key to 1,024 characters
        spec = {text: text for text in texts}
        assert await round_trip("apply", spec) == spec


@on_both_verbs
async def test_mixtures_with_quotes_and_backslashes_survive(round_trip, verb):
    """When keys and values mix unusual characters with quotes, backslashes and whitespace, they should be unchanged."""
    rng = random.Random(verb)
    alphabets = [UNSAFE, "\x85\u2028\u2029", "\\\"'", " \t\r\n", [*"\0\xa0\ufeff\N{ROCKET}#:/", "u0085", "---"]]

    def mixture():
        return "".join(rng.choice(rng.choice(alphabets)) for _ in range(rng.randint(1, 12)))

    reported = ["a\x85b", "a \u2028 b", "\x7f", "\uffff", "it\u2019s".encode().decode("latin-1")]
    spec = {mixture(): mixture() for _ in range(2000)} | {text: text for text in reported}
    assert await round_trip(verb, spec) == spec
