"""Random structural schemas, and values that nearly fit them."""

from random import Random
from typing import Any

NAMES = ("a", "b", "c")
SCALARS: dict[str, list[Any]] = {
    "string": ["", "a", "ab", "abc", "1"],
    "integer": [-2, 0, 1, 2, 3, 6],
    "number": [-0.5, 1, 1.5, 4],
    "boolean": [True, False],
}
_NUMERIC = {"minimum": [0, 2], "maximum": [1, 3]}
_CONSTRAINTS: dict[str, dict[str, list[Any]]] = {
    "string": {"minLength": [1, 2], "maxLength": [0, 2], "pattern": ["^a", "b$", "[0-9]+"], "enum": [["a", "1"]]},
    "integer": {**_NUMERIC, "multipleOf": [2, 3], "enum": [[0, 1, 6]]},
    "number": {**_NUMERIC, "enum": [[1.0, 1.5]]},
    "boolean": {"enum": [[True]]},
    "array": {"minItems": [1, 2], "maxItems": [1, 2], "enum": [[[], [1], ["a"]]]},
    "object": {"minProperties": [1, 2], "maxProperties": [1, 2], "required": [["a"], ["b", "c"]]},
}


def constraints(random: Random, kind: str, depth: int) -> dict[str, Any]:
    """Return keywords that restrict a value of a type, and that mean the same in JSON Schema."""
    made = {word: random.choice(values) for word, values in _CONSTRAINTS[kind].items() if random.random() < 0.25}
    made |= {f"exclusive{word.title()}": random.random() < 0.5 for word in _NUMERIC if word in made}
    for word in ("allOf", "anyOf", "oneOf", "not"):
        if depth and random.random() < 0.1:
            branches = [constraints(random, kind, depth - 1) for _ in range(random.randint(1, 3))]
            made[word] = branches[0] if word == "not" else branches
    return made


def schema(random: Random, depth: int = 3) -> dict[str, Any]:
    """Return a schema without Kubernetes' extensions."""
    kind = random.choice([*SCALARS, *["array", "object"] * depth])
    made = {"type": kind, **constraints(random, kind, 2)}
    if kind == "array":
        made["items"] = schema(random, depth - 1)
    elif kind == "object" and random.random() < 0.3:
        made["additionalProperties"] = schema(random, depth - 1)
    elif kind == "object":
        made["properties"] = {name: schema(random, depth - 1) for name in NAMES}
    return made


def value(random: Random, part: dict[str, Any]) -> Any:
    """Return a value that the API server would not prune: it has no null and no unknown field."""
    kind = random.choice([*SCALARS]) if random.random() < 0.1 else part["type"]
    if kind == "array":
        return [value(random, part["items"]) for _ in range(random.randint(0, 3))]
    if kind == "object":
        members = part.get("properties") or dict.fromkeys(NAMES, part["additionalProperties"])
        return {name: value(random, member) for name, member in members.items() if random.random() < 0.7}
    return random.choice(SCALARS[kind])
