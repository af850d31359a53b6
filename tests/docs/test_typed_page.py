"""What the pages on typed objects say about shared instances, null and absent lists, and validators."""

from dataclasses import dataclass

import attrs
import pytest

from informer import InformerFactory
from informer._models.read.reader import UnfitError
from informer.testing import FakeApiServer
from tests.controller.operating import WEBSITES
from tests.docs.pages import page
from tests.models.reading import problems, read


def test_null_and_absent_lists_are_read_as_documented() -> None:
    """When a null or absent list field is decoded into an attrs class, the result should match the table in
    docs/models.md. For example, null becomes `[]` for a `list[str]` attribute.
    """
    rows = [line for line in page("models").splitlines() if line.startswith("| `zones:")]
    assert len(rows) == 3
    for row in rows:
        declaration, *results = (cell.strip("`").replace("\\|", "|") for cell in row.strip("| ").split(" | "))
        names = {"attrs": attrs}
        exec(compile(f"@attrs.define\nclass Spec:\n    {declaration}", "<row>", "exec", dont_inherit=True), names)
        for value, result in zip(({"zones": None}, {}), results, strict=True):
            if result == "The object is invalid.":
                with pytest.raises(UnfitError):
                    read(names["Spec"], value)
            else:
                assert repr(read(names["Spec"], value).zones) == result


@attrs.define
class Site:
    spec: dict[str, int]


async def test_lister_shares_its_instances() -> None:
    """When a caller mutates a typed object returned by a lister, the next read should see the mutation, because cached
    objects are not copied.
    """
    async with FakeApiServer([WEBSITES]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"size": 1}})
        lister = factory.informer(WEBSITES, model=Site).lister
        await factory.wait_for_sync(timeout=10)
        lister["shop/a"].spec["size"] = 2
        assert lister["shop/a"].spec == {"size": 2}


@dataclass
class Volume:
    persistent: bool = False
    storage: str = ""

    def __post_init__(self):
        if self.persistent and not self.storage:
            raise ValueError("storage is required")


def test_validator_of_two_fields_blames_the_one_whose_default_is_valid() -> None:
    """When `persistent` requires `storage`, which is missing, the error should name `persistent`, as documented."""
    (problem,) = problems(Volume, {"persistent": True})
    assert problem.path == ("persistent",)
