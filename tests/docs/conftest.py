import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docs.pages import DOCS


@pytest.fixture
def kubeconfig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where `informer.connect` looks."""
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    return tmp_path / "kubeconfig"


@pytest.fixture
def _examples(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """`import tutorial` works, as for somebody who has written it."""
    monkeypatch.syspath_prepend(DOCS / "examples")
    yield
    sys.modules.pop("tutorial", None)
