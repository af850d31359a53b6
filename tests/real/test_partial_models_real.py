"""Models that declare a random subset of the fields of other projects' CRDs. They need the CRDs, but no API server."""

import json
import logging
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from informer import KubeObject
from informer._models.read.reader import Reader
from informer._models.reasons.spelling import fold, is_typo
from tests.models.reading import THINGS
from tests.real.test_generated_models_real import KINDS, generated, published, value_of, without_rules

pytestmark = [pytest.mark.real, pytest.mark.one_client]

OBJECTS = 10


@pytest.fixture(scope="module")
def schemas() -> list[dict[str, Any]]:
    versions = [version for crd in published() for version in crd["spec"]["versions"] if version["storage"]]
    return [without_rules(version["schema"]["openAPIV3Schema"]) for version in versions]


def with_some_fields(schema: Any, rng: random.Random, depth: int = 0) -> Any:
    """Return a schema in which each object has about half of its properties."""
    result = {
        key: value for key, value in schema.items() if key not in {"oneOf", "anyOf"} or "properties" not in schema
    }
    if "properties" in schema:
        kept = [key for key in schema["properties"] if depth == 0 or rng.random() < 0.5]
        result["properties"] = {key: with_some_fields(schema["properties"][key], rng, depth + 1) for key in kept}
        result["required"] = [key for key in schema.get("required", ()) if key in kept]
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            result[key] = with_some_fields(schema[key], rng, depth + 1)
    return result


@pytest.mark.parametrize("kind", [*KINDS, "typing.TypedDict"])
def test_class_that_omits_crd_fields_causes_no_typo_warning(
    schemas, kind: str, tmp_path: Path, monkeypatch, caplog
) -> None:
    """When custom resources are decoded into a typed class that declares only some of the CRD's fields, the library
    should not mistake the omissions for typos and warn about misspelled attributes.
    """
    for number, schema in enumerate(schemas):
        rng = random.Random(f"{number} {kind}")
        model = generated(with_some_fields(schema, rng), kind, tmp_path / f"partial_{number}.py", monkeypatch)
        for _ in range(OBJECTS):
            # Each object gets a new reader, because a key that an earlier object had would suppress the warning.
            Reader(model, THINGS).read(KubeObject(json.dumps(value_of(schema, rng)).encode(), "a", "shop"))
    assert len(schemas) >= 10
    messages = {record.getMessage() for record in caplog.records if record.levelno == logging.WARNING}
    assert [message for message in messages if "reads the key" in message] == []


def siblings(schema: Any) -> Iterator[frozenset[str]]:
    """Yield the property names of each object in a schema."""
    if isinstance(schema, dict):
        if isinstance(schema.get("properties"), dict):
            yield frozenset(schema["properties"])
        yield from siblings([*schema.values()])
    elif isinstance(schema, list):
        for item in schema:
            yield from siblings(item)


def test_sibling_fields_are_not_taken_for_misspellings(schemas) -> None:
    """When two fields have the same parent in a CRD or a built-in kind, `is_typo` should not take one name for a
    misspelling of the other.
    """
    from kubernetes_asyncio import client

    built_in = [frozenset(cls.attribute_map.values()) for cls in vars(client).values() if hasattr(cls, "attribute_map")]
    pairs = {(one, other) for keys in {*siblings(schemas), *built_in} for one in keys for other in keys if one != other}
    assert len(pairs) > 10_000
    assert [(one, other) for one, other in pairs if is_typo(one, other) or fold(one) == fold(other)] == []
