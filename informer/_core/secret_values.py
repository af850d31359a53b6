"""Remove the values of an object's secret fields from its problems. A model or a schema says which fields those are."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any

from informer._core.problems import SECRET_REASON, Path, Problem, as_secret, concealed, excerpt, masked_path

# A reason is searched for the beginning of each secret, because the reason may have been truncated inside the secret.
_HEAD_CHARACTERS = 8
_MIN_CHARACTERS = 4  # a shorter secret would match a part of almost any reason
# Such a mask may have replaced one end of a secret such as `pa:ss@word` or `mykey=x`, and left the other.
_MASKED_BY_A_PATTERN = re.compile(r"\*\*\*@|[=/?]\*\*\*")
# If a secret begins with the problem's own value, then only its remainder follows the mask of that value.
_AFTER_A_MASK = re.compile(rf"\*\*\*(?=(.{{{_MIN_CHARACTERS}}}))")
_QUOTES_A_SECRET = "the value is refused (the reason is not shown: it may quote a secret)"  # noqa: S105


def without_secrets(problems: Iterable[Problem], secrets: Iterable[tuple[Path, Any]]) -> list[Problem]:
    """Conceal each problem at or below a secret field, and each reason that quotes one.

    Such a reason is replaced as a whole. A gap in a well-known message would reveal the secret that it had matched.

    Args:
        problems: The problems of one object.
        secrets: The path and the JSON value of each secret field of that object.
    """
    paths = set()
    texts: set[str] = set()
    for path, value in secrets:
        paths.add(masked_path(path))
        texts.update(map(str.strip, _strings(value)))
    heads = {head for text in texts for head in _heads(text)}

    def hidden(problem: Problem) -> Problem:
        is_secret = any(problem.path[: n + 1] in paths for n in range(len(problem.path)))
        if is_secret and problem.value not in {"", "null"}:
            return as_secret(problem)
        if heads and problem.reason != SECRET_REASON and _may_quote(problem.reason, texts, heads):
            return concealed(problem, problem.value, _QUOTES_A_SECRET)
        return problem

    return [*map(hidden, problems)]


def _may_quote(reason: str, secrets: set[str], heads: set[str]) -> bool:
    if any(rest in secret for rest in _AFTER_A_MASK.findall(reason) for secret in secrets):
        return True
    return _MASKED_BY_A_PATTERN.search(reason) is not None or not heads.isdisjoint(_substrings(reason))


def _strings(value: Any) -> Iterator[str]:
    if isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _strings(inner)
    elif value is not None and not isinstance(value, bool):
        yield str(value)


def _heads(secret: str) -> set[str]:
    """Return how a secret begins in a reason: as it is, as a repr or as JSON, and also after decoding it as base64."""
    if len(secret) < _MIN_CHARACTERS:
        return set()
    texts = [secret]
    forms = []
    with suppress(ValueError):
        decoded = base64.b64decode(secret, validate=True)
        texts.append(decoded.decode(errors="replace"))
        forms.append(repr(decoded)[2:-1])
    for text in texts:
        forms += [text, repr(text)[1:-1], json.dumps(text)[1:-1]]
    return {excerpt(form[:_HEAD_CHARACTERS])[:_HEAD_CHARACTERS] for form in forms}


def _substrings(reason: str) -> Iterator[str]:
    for length in range(_MIN_CHARACTERS, _HEAD_CHARACTERS + 1):
        for start in range(len(reason) - length + 1):
            yield reason[start : start + length]
