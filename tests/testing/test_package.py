import subprocess
import sys
from pathlib import Path

import pytest

import informer.testing
from tests.processes import CHILD_SECONDS


@pytest.mark.long
@pytest.mark.parametrize(
    ("statement", "absent"),
    [
        ("import informer", ["informer.testing", "aiohttp", "kubernetes_asyncio"]),
        ("import informer.testing", ["aiohttp", "kubernetes_asyncio", "informer.testing._server"]),
        ("import informer.testing._virtual", ["aiohttp", "kubernetes_asyncio", "informer.testing._cluster"]),
        ("from informer.testing import FakeListerWatcher", ["kubernetes_asyncio"]),
        ("from informer.testing import FakeApiServer", ["kubernetes_asyncio"]),
    ],
)
def test_import_loads_no_unneeded_module(statement: str, absent: list[str]):
    """When a program only runs `import informer` or `import informer.testing`, the import should not load aiohttp or
    kubernetes_asyncio.
    """
    code = f"{statement}; import sys; print([name for name in {absent!r} if name in sys.modules])"
    root = Path(informer.testing.__file__).parents[2]
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, cwd=root, timeout=CHILD_SECONDS
    )
    assert done.stdout.strip() == "[]"


@pytest.mark.parametrize("name", informer.testing.__all__)
def test_every_public_name_exists_and_is_documented(name: str):
    """When a name is in `informer.testing.__all__`, it should exist and have a docstring, unless it is a type alias."""
    assert name == "SubresourceHandler" or getattr(informer.testing, name).__doc__
    assert getattr(informer.testing, name) is not None


def test_unknown_name_raises_attribute_error():
    """When code accesses a name that `informer.testing` does not define, the package should raise AttributeError."""
    with pytest.raises(AttributeError, match="nope"):
        informer.testing.nope  # noqa: B018  # the access is what is tested
