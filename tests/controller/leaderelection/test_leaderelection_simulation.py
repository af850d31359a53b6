"""Elections in which everything goes wrong, many times over: never two leaders, and always a new one in time.

`INFORMER_FAULT_EXAMPLES` asks for more schedules than the ordinary tests can afford, and for other ones each time.
"""

import os
import random
from typing import get_args

import pytest

from .election import Kind, Trouble, play

EXAMPLES = int(os.environ.get("INFORMER_FAULT_EXAMPLES", "0"))


def schedule(seed: int) -> tuple[list[float], list[Trouble]]:
    """Two or three candidates, whose clocks differ by up to an eighth, and what happens to them in five minutes."""
    rng = random.Random(seed)
    rates = [round(rng.uniform(0.94, 1.06), 3) for _ in range(rng.choice([2, 3]))]
    kinds = rng.sample(get_args(Kind.__value__), rng.randint(1, 4))  # a few kinds, more often: they meet
    troubles = [
        Trouble(
            rng.choice(kinds),
            rng.randrange(len(rates)),
            round(rng.uniform(0, 300), 2),
            rng.choice([1, 4, 8, 12, 20, 40]),
        )
        for _ in range(rng.randint(1, 25))
    ]
    return rates, sorted(troubles, key=lambda trouble: trouble.at)


@pytest.mark.long
@pytest.mark.parametrize("part", range(10))
def test_random_faults_never_produce_two_leaders(part: int) -> None:
    """When random faults are injected into a simulated leader election, no two candidates should ever lead or write at
    the same time. Once the faults end, a leader should be elected.
    """
    first = random.SystemRandom().randrange(10**9) if EXAMPLES else part * 1000
    for seed in range(first, first + (EXAMPLES // 10 or 4)):
        rates, troubles = schedule(seed)
        try:
            play(rates, troubles, seed=seed)
        except BaseException as error:
            error.add_note(
                f"To play it again (from tests.controller.leaderelection.election import Trouble, play):\n\nplay({rates}, {troubles}, seed={seed})"
            )
            raise
