"""Write down what a release promises, so that tests keep it working: its API reference, and its pages' addresses."""

from __future__ import annotations

import sys

from informer import __version__, resources
from tests.docs.pages import PAGES, README, ROOT, anchors
from tests.docs.test_pages import reference


def freeze_reference() -> None:
    """Write each name of the reference with its members, for tests/released/test_reference.py."""
    file = ROOT / "tests/released" / f"reference-{__version__}.txt"
    if file.exists():
        sys.exit(f"{__version__} is already frozen in {file}; set the new version in informer/__init__.py first")
    lines = [" ".join([name, *sorted(offered)]) for name, _, offered in reference()]
    lines += [f"informer.resources.{name}" for name in resources.__all__]
    file.write_text("\n".join(sorted(lines)) + "\n")
    print(f"wrote {len(lines)} names to {file}")


def freeze_addresses() -> None:
    """Add the new pages and anchors to those that tests/docs/test_pages.py requires."""
    file = ROOT / "tests/docs/released_addresses.txt"
    released = {name: set(fragments) for name, *fragments in map(str.split, file.read_text().splitlines())}
    for name in set(PAGES) - {README}:
        released.setdefault(name, set()).update(anchors(name))
    file.write_text("".join(" ".join([name, *sorted(released[name])]) + "\n" for name in sorted(released)))
    print(f"wrote the addresses of {len(released)} pages to {file}")


if __name__ == "__main__":
    freeze_reference()
    freeze_addresses()
