"""Matching regular expressions without exponential backtracking, as Go does."""

from __future__ import annotations

import re
from itertools import product

import pytest

from informer.checks.patterns import compiled, found

TEXTS = ["".join(letters) for length in range(6) for letters in product("ab.-", repeat=length)]


@pytest.mark.parametrize(
    "pattern",
    [
        r"^([-a-z]+[.]?)+\Z",
        r"^a([-ab]*[ab])?(\.[ab]([-ab]*[ab])?)*\Z",
        r"(a|b\.)+-",
        r"^(a{2}|[^a]){1,2}\Z",
        r"^(?:\w+\.){2,}[^.]*?\Z",
        r"(\W\w)+a",
        r"^(.-)*\Z|^b",
        r"^([\D]b)+a?",
    ],
)
def test_matcher_agrees_with_re(pattern: str) -> None:
    """When the non-backtracking matcher for CRD patterns searches short strings, it should agree with `re.search`."""
    python = re.compile(pattern, re.ASCII)
    step = compiled(python)
    assert step is not None
    for text in TEXTS:
        assert bool(step(text, set(range(len(text) + 1)))) is (python.search(text) is not None), text


def test_matcher_avoids_exponential_backtracking() -> None:
    """When a CRD's validation pattern is prone to catastrophic backtracking, the library's regex matcher should still
    accept a long valid string and reject a long invalid one without hanging.
    """
    name = re.compile(r"^([-a-zA-Z0-9_]+[.]?)+\Z", re.ASCII)
    assert found(name, "a" * 253)
    assert not found(name, "a" * 252 + "/")


@pytest.mark.parametrize("pattern", [r"^a+\Z", r"(?i)(a)+", r"(a\b)+", r"(?i:a)(b)+"])
def test_simple_or_unsupported_pattern_falls_back_to_re(pattern: str) -> None:
    """When a CRD's validation pattern is too simple to need our non-backtracking regex engine, or uses syntax that the
    engine lacks, strings should be matched with Python's `re` instead.
    """
    assert compiled(re.compile(pattern, re.ASCII)) is None
    assert found(re.compile(pattern, re.ASCII), "aaaaaaaaaaaaaaab") is (
        re.search(pattern, "aaaaaaaaaaaaaaab") is not None
    )


@pytest.mark.long
def test_a_repeated_group_handles_a_long_value() -> None:
    """When a 500,000-character string is validated against a regular expression with a repeated group, matching should
    finish promptly. A quadratic algorithm would take many minutes.
    """
    assert found(re.compile(r"^(.|\n)*\Z", re.ASCII), "line\n" * 100_000)
