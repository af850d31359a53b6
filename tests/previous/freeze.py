"""Write down what a release promises, so that tests keep it working: the names in its API reference."""

from __future__ import annotations

import sys
from pathlib import Path

from informer import __version__, resources
from tests.docs.pages import ROOT
from tests.docs.test_pages import reference


def freeze_reference(folder: Path = ROOT / "tests/released") -> None:
    """Write the reference's names and members for tests/released/test_reference.py, unless a file already has them."""
    lines = [" ".join([name, *sorted(offered)]) for name, _, offered in reference()]
    lines += [f"informer.resources.{name}" for name in resources.__all__]
    text = "\n".join(sorted(lines)) + "\n"
    for frozen in folder.glob("reference-*.txt"):
        if frozen.read_text() == text:
            print(f"the reference is unchanged since {frozen}, so nothing was written")
            return
    file = folder / f"reference-{__version__}.txt"
    if file.exists():
        sys.exit(f"{__version__} is already frozen in {file}; set the new version in informer/__init__.py first")
    file.write_text(text)
    print(f"wrote {len(lines)} names to {file}")


if __name__ == "__main__":
    freeze_reference()
