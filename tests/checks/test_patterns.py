"""Matching regular expressions as Go does. tests/real compares Go's own syntax with the API server."""

import random
import re

import pytest

from informer.checks._patterns import compiled
from tests.checks.pattern_cases import COMMON_ATOMS, random_pattern, random_text


@pytest.mark.long
def test_matcher_agrees_with_re() -> None:
    """When a pattern means the same in Go and in Python, the matcher should agree with `re.search`."""
    rng = random.Random(0)
    for _ in range(300):
        pattern = random_pattern(rng, COMMON_ATOMS)
        for ours, theirs in ((pattern, pattern), (f"^(?:{pattern})$", rf"^(?:{pattern})\Z")):
            for text in (random_text(rng, "aabbA1.- \n") for _ in range(20)):
                assert compiled(ours).is_in(text) is bool(re.search(theirs, text, re.ASCII)), (ours, text)


@pytest.mark.parametrize(
    ("pattern", "text", "matches"),
    [
        ("^a$", "a\n", False),
        ("a$", "ba", True),
        (r"^[$]$", "$", True),
        (r"^\$$", "$", True),
        (r"^\d+$", "12", True),
        (r"^\d+$", "٣", False),
        (r"^[\s\d]+$", "1 2\f", True),
        (r"^[\s\d]+$", "\v", False),
        (r"^[\S]$", "\v", True),
        (r"^[]a]$", "]", True),
        (r"^[^]a]$", "]", False),
        (r"^[a[]$", "[", True),
        (r"^(?:a|b)\z", "b", True),
        ("(?m)^a$", "a\nb", True),
        (r"(?m)^a\z", "a\nb", False),
        ("^a{,3}$", "aa", False),
        ("^a{,3}$", "a{,3}", True),
        ("^[[:alpha:]][[:^alpha:]]$", "a1", True),
        (r"^\Q.*\E+$", ".**", True),
        (r"^\101\x{42}\B(?P<name>C)$", "ABC", True),
        ("^a(?i)b$", "aB", True),
        ("^(a(?i))b$", "aB", False),
        ("(?i)^k$", "\N{KELVIN SIGN}", True),
        ("(?i)^[^k]$", "K", False),
        ("(?i)^i$", "\N{LATIN SMALL LETTER DOTLESS I}", False),
    ],
)
def test_patterns_keep_their_go_meaning(pattern: str, text: str, matches: bool) -> None:
    """When a pattern behaves differently in Go and Python, as `$` does before a final newline, it should follow Go."""
    assert compiled(pattern).is_in(text) is matches


@pytest.mark.quick_cases(14)
@pytest.mark.parametrize(
    "pattern",
    [
        *(r"\pL", "(", ")", "[a", "[b-a]", "[[:word :]]", "*", "a**", "a{1001}", "a{2,1}", "(?=a)", r"(a)\1", "\\"),
        *(r"\x{110000}", "((a{1000}){1000}){1000}", pytest.param("(" * 5000 + ")" * 5000, id="deep")),
    ],
)
def test_unsupported_pattern_is_rejected(pattern: str) -> None:
    """When a pattern is invalid in Go, too large or has a Unicode class, compiling it should raise ValueError."""
    with pytest.raises(ValueError, match="at offset|too large|not in range"):
        compiled(pattern)


def test_matcher_avoids_exponential_backtracking() -> None:
    """When a pattern is prone to catastrophic backtracking, the matcher should accept a long valid string and reject a
    long invalid one without hanging.
    """
    name = compiled(r"^([-a-zA-Z0-9_]+[.]?)+$")
    assert name.is_in("a" * 253)
    assert not name.is_in("a" * 252 + "/")
