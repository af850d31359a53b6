"""Sphinx builds these pages without the network, and every warning is an error.

The pages are plain Markdown, so that they read well on a code host. What only a site can show is added here: the sidebar, and the details of
each name of the reference.
"""

from __future__ import annotations

import importlib
import inspect
import re
from importlib import metadata
from pathlib import Path
from typing import Any

from sphinx.ext.napoleon import Config, GoogleDocstring

project = "kube-informer"
author = "The kube-informer authors"
copyright = author  # noqa: A001 - Sphinx asks for this name
release = metadata.version("kube-informer")

extensions = ["myst_parser", "sphinx.ext.autodoc"]
myst_enable_extensions = ["colon_fence", "deflist"]
myst_heading_anchors = 3
exclude_patterns = ["_build"]
default_role = "code"  # docstrings write `name`, as Markdown does

html_theme = "furo"
html_title = f"kube-informer {release}"

autodoc_member_order = "bysource"
autodoc_typehints = "signature"
autodoc_class_signature = "mixed"

nitpicky = True
suppress_warnings = ["ref.python"]  # CallsApi is public in both packages
# Names of the standard library and of other projects: linking them would need their inventories, hence the network.
nitpick_ignore_regex = [
    (r"py:class", r"tuple\[.*"),  # napoleon splits tuple[X, ...] at its comma
    (r"py:.*", r"(asyncio|builtins|collections|contextlib|datetime|decimal|enum|logging|os|pathlib|types|typing)\..*"),
    (r"py:.*", r"(aiohttp|attrs|attr|kubernetes_asyncio|msgspec|prometheus_client)\..*"),
    (r"py:class", r"(Any|Self|ApiClient|CollectorRegistry|TracebackType|Path|datetime|timedelta|optional)"),
    (r"py:class", r"(.*\.)?(T|T_co|K|M|Json|Key|State|Reason|Verdict)"),
    (r"py:obj", r".*\.T_co"),
    (r"py:exc", r"[A-Z]\w*"),
    # What public classes are made from, and users never make themselves.
    (r"py:class", r"(.*\.)?(Cache|PerNamespace|Content|Entry|Probed|Projection|History|Served|Writer)"),
    (r"py:class", r"(.*\.)?(ConnectedClient|Gate|RunWriter)"),
    (r"py:.*", r"([a-z_]+\.)*_[\w.]+"),
]

_TABLE = re.compile(r"From `(.*)`:\n\n((?:\|.*\n)+)")


def _names(table: str) -> list[str]:
    """The names in the first column, of which a row can have several."""
    return [name for cell in re.findall(r"^\| (.*?) \|", table, re.MULTILINE) for name in re.findall(r"`(\w+)`", cell)]


def _documented() -> dict[int, str]:
    """Every public object, and its name in the reference."""
    names: dict[int, str] = {}
    for module, table in _TABLE.findall(Path(__file__).with_name("reference.md").read_text()):
        for name in _names(table):
            names.setdefault(id(getattr(importlib.import_module(module), name)), f"{module}.{name}")
    return names


PUBLIC = _documented()


def _resolve(app: Any, env: Any, node: Any, contnode: Any) -> Any:
    """Annotations name the module where a class is written; lead to the public name instead."""
    module, _, name = node.get("reftarget", "").rpartition(".")
    try:
        target = PUBLIC.get(id(getattr(importlib.import_module(module), name)))
    except (ImportError, AttributeError, ValueError):  # a bare name is one that is imported for annotations only
        target = next((full for full in PUBLIC.values() if full.endswith(f".{name}")), None)
    if target is None:
        return None
    domain = env.get_domain("py")
    return domain.resolve_xref(env, node["refdoc"], app.builder, "obj", target, node, contnode)


def _read_google_style(app: Any, what: str, name: str, obj: Any, options: Any, lines: list[str]) -> None:
    """The sections of a docstring. As an extension, napoleon would take `this: that` in an attribute's text for a type."""
    lines[:] = _without_fences(lines)
    if what not in {"attribute", "data", "property"}:
        lines[:] = GoogleDocstring(lines, Config(napoleon_use_ivar=True), app, what, name, obj, options).lines()


def _without_fences(lines: list[str]) -> list[str]:
    """Programs in docstrings are fenced, as in Markdown."""
    found: list[str] = []
    inside = False
    for line in lines:
        if line.startswith("```"):
            inside = not inside
            found += [".. code-block:: python", ""] if inside else [""]
        else:
            found.append(f"   {line}" if inside and line else line)
    return found


def _add_to_page(_app: Any, name: str, source: list[str]) -> None:
    """Add what a code host would show as raw directives. A link out of docs/ becomes the path of its file."""
    source[0] = re.sub(r"\[([^]]*)\]\((?:\.\./)+(tests/.*?)\)", r"\1 (`\2`)", source[0])
    if name == "index":
        source[0] += "".join(_sidebar(section) for section in source[0].split("\n## ")[1:])
    elif name == "reference":
        source[0] = _TABLE.sub(_details, source[0])


def _sidebar(section: str) -> str:
    """The pages that a section of the index links to, in its order."""
    pages = "\n".join(re.findall(r"\]\((.*?)\.md\)", section))
    return f"\n```{{toctree}}\n:hidden:\n:caption: {section.splitlines()[0]}\n\n{pages}\n```\n"


def _details(table: re.Match[str]) -> str:
    """A table of the reference, and below it what autodoc says of each name."""
    lines = []
    for name in _names(table[2]):
        value = getattr(importlib.import_module(table[1]), name)
        if PUBLIC[id(value)] == f"{table[1]}.{name}":  # or else an earlier table has it
            kind, option = ("class", "members") if inspect.isclass(value) else ("data", "no-value")
            kind, option = ("function", "no-index-entry") if inspect.isfunction(value) else (kind, option)
            lines += [f".. auto{kind}:: {table[1]}.{name}", f"   :{option}:", ""]
    return table[0] + "\n```{eval-rst}\n" + "\n".join(lines) + "```\n"


def setup(app: Any) -> None:
    app.connect("source-read", _add_to_page)
    app.connect("missing-reference", _resolve)
    app.connect("autodoc-process-docstring", _read_google_style)
