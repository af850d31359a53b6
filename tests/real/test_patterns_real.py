"""The patterns of `checks.schema`, compared with the API server on generated patterns and values."""

import random

import pytest

from informer.checks._patterns import compiled
from tests.checks.pattern_cases import COMMON_ATOMS, GO_ATOMS, random_pattern, random_text
from tests.real.clusters import Cluster
from tests.real.test_schema_real import verdict

pytestmark = [pytest.mark.real, pytest.mark.one_client]

ALPHABET = "aaabbAB1.-]{ \n\vKs\N{KELVIN SIGN}\N{GREEK SMALL LETTER MU}"


async def test_patterns_agree_with_the_server(core: Cluster) -> None:
    """When random strings are validated against random patterns, the matcher should reject the same strings as the API
    server.
    """
    rng = random.Random(0)
    unanchored = [random_pattern(rng, COMMON_ATOMS + GO_ATOMS, depth=rng.randint(0, 2)) for _ in range(300)]
    patterns = {f"p{number}": rng.choice([one, f"^(?:{one})$"]) for number, one in enumerate(unanchored)}
    properties = {name: {"type": "string", "pattern": pattern} for name, pattern in patterns.items()}
    resource = await core.widgets(schema={"type": "object", "properties": properties})
    namespace = await core.namespace()
    for _ in range(40):
        values = {name: random_text(rng, ALPHABET) for name in patterns}
        rejected = await verdict(core, resource, namespace, values)
        disagreements = [
            (patterns[name], value)
            for name, value in values.items()
            if compiled(patterns[name]).is_in(value) == (f"spec.{name}" in rejected)
        ]
        assert not disagreements
