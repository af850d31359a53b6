"""`checks.schema` beside the jsonschema library, for the keywords that Kubernetes has taken over unchanged."""

from random import Random

import jsonschema
import pytest

from informer import checks
from tests.checks import generated_schemas as generated
from tests.checks.schema_cases import crd
from tests.checks.test_crd_schema import obj


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_check_agrees_with_jsonschema(seed: int) -> None:
    """When a random value is validated against a random schema, it should break as many rules in the same fields."""
    random = Random(seed)
    verdicts = []
    for _ in range(100):
        schema = generated.schema(random)
        check, judge = checks.schema(crd(schema)), jsonschema.Draft4Validator(schema)
        for _ in range(10):
            value = generated.value(random, schema)
            # jsonschema reports a missing field at its parent.
            ours = [one.path[1:] if one.value else one.path[1:-1] for one in check(obj(value))]
            theirs = [tuple(error.absolute_path) for error in judge.iter_errors(value)]
            assert sorted(ours, key=str) == sorted(theirs, key=str), (schema, value)
            verdicts.append(not ours)
    assert 200 < sum(verdicts) < 800
