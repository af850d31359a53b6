"""A pytest plugin that plays a fixed tenth of each program's scenes: `pytest -p tests.docs.sampling`.

`nox -s faults` plays all scenes. The runs that repeat them for other dependencies
use this sample. If INFORMER_TEST_SCENE is set, it selects the scenes instead, and an empty value selects them all.
"""

import math
import os
import random

import pytest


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
