"""What the tests of the pages share: the pages, their blocks of code and their tables."""

import re
import sys
from hashlib import sha256
from pathlib import Path
from types import ModuleType
from typing import Any

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
README = "README"
PAGES = [
    README,
    *sorted(str(file.relative_to(DOCS).with_suffix("")) for file in DOCS.rglob("*.md") if "_build" not in file.parts),
]


def page(name: str) -> str:
    """The text of a page, such as `informer` or `howto/typed`."""
    return (ROOT / "README.md" if name == README else DOCS / f"{name}.md").read_text()


def blocks(name: str, language: str = "python") -> list[str]:
    """The code of a page in one language."""
    return re.findall(rf"^```{language}\n(.*?)^```$", page(name), re.MULTILINE | re.DOTALL)


def prose(name: str) -> str:
    """The text of a page without its blocks of code."""
    return re.sub(r"^```.*?^```$", "", page(name), flags=re.MULTILINE | re.DOTALL)


def anchors(name: str) -> set[str]:
    """The fragments that lead to a place in a page on a code host, one for each heading."""
    headings = re.findall(r"^#+ (.*)", prose(name), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def defined(text: str) -> str:
    """What a block of Python is known by: the last function or class that it defines at the top, or else the last name."""
    names = re.findall(r"^(?:async )?(?:def|class) (\w+)", text, re.MULTILINE)
    names = names or re.findall(r"^(\w+) =", text, re.MULTILINE)
    return names[-1] if names else ""


def program(name: str, function: str) -> dict[str, Any]:
    """Run the block of a page that defines a function; its names."""
    (text,) = [text for text in blocks(name) if defined(text) == function]
    return _execute(text, f"{name}.md: {function}")


def load(title: str) -> dict[str, Any]:
    """Run a program such as `howto/create: register` or `examples/collector.py`, and return its names.

    The programs in `tests/docs/described/` follow advice that the manual gives in words.
    """
    if title.endswith(".py"):
        return _execute(((ROOT if title.startswith("tests/") else DOCS) / title).read_text(), title)
    return program(*title.split(": "))


def _execute(text: str, title: str) -> dict[str, Any]:
    module = ModuleType("program_of_a_page")
    sys.modules[module.__name__] = module  # pydantic looks up the names of annotations there
    # The brackets say that it is no file: else Python warns, at each traceback, that the module has no loader.
    exec(compile(text, f"<{title}>", "exec", dont_inherit=True), module.__dict__)
    return module.__dict__


def tables(text: str) -> dict[str, list[list[str]]]:
    """The rows of the first table under each heading, without its head."""
    found: dict[str, list[list[str]]] = {}
    for section in re.split(r"^#+ ", text, flags=re.MULTILINE)[1:]:
        rows = [line for line in section.splitlines() if line.startswith("|")]
        if rows:
            found[section.splitlines()[0]] = [[cell.strip() for cell in row.strip("|").split("|")] for row in rows[2:]]
    return found


def key_hash(key: str) -> str:
    """Return the hash of a Website's key that the recipes of writes.md use in names and labels."""
    return sha256(key.encode()).hexdigest()[:32]
