"""The scenes must fail a program that is not safe to copy."""

from contextlib import suppress

import pytest
from kubernetes_asyncio.client import ApiException, CoreV1Api

from informer.resources import CONFIG_MAPS
from tests.docs.scenes import Example, Stage, Step, scenes_for


class Careless(Example):
    """Creates an object without looking for an existing one, and hides errors."""

    program = "README: main"  # loaded, but not called
    resources = (CONFIG_MAPS,)

    async def run(self):
        with suppress(ApiException):
            await CoreV1Api(self.api).create_namespaced_config_map("shop", {"metadata": {"generateName": "a-"}})

    def check_safe(self):
        assert len(self.objects(CONFIG_MAPS)) <= 1, "a duplicate"

    def check_done(self):
        assert self.objects(CONFIG_MAPS)


@pytest.mark.parametrize(
    ("title", "complaint"),
    [("restart after create configmaps #1", "a duplicate"), ("create configmaps #1 gets a 503", "has not said why")],
)
async def test_careless_program_fails(title, complaint, tmp_path):
    """When a program repeats a create after a restart, or hides an error, it should fail that scene."""
    scenes = {scene.title: scene for scene in scenes_for(Careless(), [Step("create configmaps", 1)])}
    with pytest.raises(AssertionError, match=complaint):
        await Stage(Careless(), scenes[title], tmp_path / "scene").play()
