"""`nox -s freeze` writes a file only for a reference that has changed."""

from __future__ import annotations

import pytest

from informer import __version__
from tests.previous.freeze import freeze_reference


def test_only_a_changed_reference_is_written(tmp_path):
    """When the reference is frozen, it should be written only if no earlier release's file has the same contents."""
    earlier, current = tmp_path / "reference-0.0.1.txt", tmp_path / f"reference-{__version__}.txt"
    earlier.write_text("informer.Resource\n")
    freeze_reference(tmp_path)
    assert "eviction.Requeue DONE NOW after" in current.read_text()
    current.replace(earlier)
    freeze_reference(tmp_path)
    assert list(tmp_path.iterdir()) == [earlier]


def test_frozen_version_is_never_overwritten(tmp_path):
    """When the reference has changed since this version was frozen, it should fail and keep that file."""
    current = tmp_path / f"reference-{__version__}.txt"
    current.write_text("informer.Resource\n")
    with pytest.raises(SystemExit, match="already frozen"):
        freeze_reference(tmp_path)
    assert current.read_text() == "informer.Resource\n"
