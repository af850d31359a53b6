"""Random regular expressions, for comparisons with Python's `re` and with the API server."""

import random
from collections.abc import Sequence

COMMON_ATOMS = ["a", "b", "-", ".", r"\.", r"\n", r"\x41", "[ab]", "[^a]", "[]a-]", r"[\w.]", r"[^\D]", r"\W", r"\s"]
"""Atoms that mean the same in Go and in Python."""
GO_ATOMS = [
    *("$", r"\z", r"\B", "(?i)", "(?m)", "(?s)", "(?-i)", r"\Q.a\E", "a{,2}", "a{01}", r"\101", r"\x{17f}", "k", "µ"),
    *("[[:alpha:]]", "[^[:^upper:]1]", "[[:space:][:punct:]]", r"[\S]", r"[\d-a]", "[a[]", "[A-b]", "}", "]"),
]
REPETITIONS = ["", "", "", "*", "+", "?", "*?", "{2}", "{0}", "{1,}", "{2,}", "{0,2}", "{1,3}?"]
GROUPS = ["(", "(?:", "(?i:", "(?s:", "(?m:"]


def random_pattern(rng: random.Random, atoms: Sequence[str], depth: int = 2) -> str:
    def part() -> str:
        if rng.random() < 0.15:
            return rng.choice(["^", r"\A", r"\b"])
        if depth and rng.random() < 0.3:
            return f"{rng.choice(GROUPS)}{random_pattern(rng, atoms, depth - 1)}){rng.choice(REPETITIONS)}"
        atom = rng.choice(atoms)
        return atom if atom.startswith("(?") else atom + rng.choice(REPETITIONS)

    return "|".join("".join(part() for _ in range(rng.randint(1, 3))) for _ in range(rng.choice((1, 1, 2))))


def random_text(rng: random.Random, alphabet: str) -> str:
    return "".join(rng.choices(alphabet, k=rng.randint(0, 4)))
