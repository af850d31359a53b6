"""The pages read well on a code host, and the reference has every public name."""

from __future__ import annotations

import importlib
import re
from types import ModuleType

import pytest

from tests.docs.pages import DOCS, PAGES, README, ROOT, page

WRITTEN_BY_THE_BENCH = {"performance"}
PUBLIC = ["informer", "informer.checks", "informer.controller", "eviction"]
PUBLIC += ["informer.testing", "informer.testing.faults"]


@pytest.mark.parametrize("name", PAGES)
def test_links(name: str) -> None:
    """When a page links to a file, the link should have a text, and the file should be there."""
    here = ROOT if name == README else (DOCS / name).parent
    prose = re.sub(r"^```.*?^```$|`[^`\n]+`", "code", page(name), flags=re.MULTILINE | re.DOTALL)
    for text, target in re.findall(r"\[([^\]]*)\]\(([^)#]+)[^)]*\)", prose):
        assert text, target
        assert target.startswith("https://") or (here / target).exists(), target


def test_addresses() -> None:
    """When the package, a page or an alert names an address, it should be on a site that is known to exist."""
    files = [ROOT / "pyproject.toml", *ROOT.glob("*.md"), *DOCS.rglob("*.md"), *DOCS.glob("observability/*.*")]
    sites = {site for file in files for site in re.findall(r"https://([\w.-]+)", file.read_text())}
    assert sites <= {"keepachangelog.com", "semver.org", "kubernetes.io"}


@pytest.mark.parametrize("name", sorted({*PAGES} - WRITTEN_BY_THE_BENCH))
def test_plain_markdown(name: str) -> None:
    """When a code host shows a page, no directive of Sphinx should stand in it as text."""
    assert not re.findall(r"^(?:```|:::)\{.*|\{[a-z]+\}`.*", page(name), re.MULTILINE)


def test_reference() -> None:
    """When a name is public, the reference should have it, and what the reference has should exist."""
    documented = {
        id(getattr(importlib.import_module(module), name))
        for module, table in re.findall(r"From `(.*)`:\n\n((?:\|.*\n)+)", page("reference"))
        for cell in re.findall(r"^\| (.*?) \|", table, re.MULTILINE)
        for name in re.findall(r"`(\w+)`", cell)
    }
    for package in PUBLIC:
        module = importlib.import_module(package)
        public = {name: getattr(module, name) for name in module.__all__}
        missing = [name for name, value in public.items() if id(value) not in documented]
        assert [name for name in missing if not isinstance(public[name], ModuleType)] == [], package
