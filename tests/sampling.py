"""A pytest plugin that runs a fixed sample of the slow tests: `pytest -p tests.sampling`.

`.ci/run` uses it, and a release runs everything. Of the tests that are marked `long` or `real`, the sample has:

- a fifth of each test's cases, such as its seeds, clients and servers, and at least one;
- a tenth of each program's scenes, unless INFORMER_TEST_SCENE selects them;
- every case of the tests in `GATES`;
- every case of a test that is marked `quick_cases` and needs no real server;
- but no case that is marked `exhaustive`, even there.
"""

import hashlib
import math
import os
import random
from collections import defaultdict

import pytest

GATES = ("tests/released/", "tests/security/", "tests/real/test_upgrade_real.py")
"""The tests of compatibility and of secrets, where each case is a promise of its own."""


def is_sampled(item):
    if item.nodeid.startswith(GATES):
        return False
    is_long = item.get_closest_marker("long") and not item.get_closest_marker("quick_cases")
    return bool(is_long or item.get_closest_marker("real"))


def may_be_skipped(item):
    """Return whether a case needs something optional, such as the official client or the API server of 1.20."""
    needs_old_server = item.get_closest_marker("old_server") is not None
    return needs_old_server or any(mark.args[0] for mark in item.iter_markers("skipif"))


def rank(item):
    """Put the cases that can run first, and otherwise order them as if at random, but alike in every process."""
    return may_be_skipped(item), hashlib.sha256(item.nodeid.encode()).digest()


@pytest.hookimpl(trylast=True)  # after tests/real/conftest.py has set its marker, and after `-m` and `-k`
def pytest_collection_modifyitems(config, items):
    left_out = set()
    cases_by_test = defaultdict(list)
    for item in items:
        if item.get_closest_marker("exhaustive"):
            left_out.add(item)
        elif is_sampled(item):
            cases_by_test[item.nodeid.partition("[")[0]].append(item)
    for cases in cases_by_test.values():
        left_out.update(sorted(cases, key=rank)[math.ceil(len(cases) / 5) :])
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]


@pytest.fixture(autouse=True)
def _sample_scenes(request: pytest.FixtureRequest) -> None:
    if request.node.originalname != "test_scenes" or "INFORMER_TEST_SCENE" in os.environ:
        return
    from tests.docs.scenes import scenes_for

    def sample(*arguments):
        scenes = list(scenes_for(*arguments))
        # Scenes come in regular groups, so taking every tenth could select the same fault each time.
        return random.Random(request.cls.__name__).sample(scenes, math.ceil(len(scenes) / 10))

    request.getfixturevalue("monkeypatch").setattr("tests.docs.scenes.scenes_for", sample)
