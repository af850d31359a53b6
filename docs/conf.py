"""Sphinx builds these pages without the network, and every warning is an error.

The pages are plain Markdown, so that they read well on a code host. What only a site can show is added here: the sidebar, and the details of
each name of the reference.
"""

from __future__ import annotations

import builtins
import enum
import importlib
import inspect
import re
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from docutils import nodes
from sphinx import addnodes
from sphinx.ext.napoleon import Config, GoogleDocstring
from sphinx.util import logging

project = "kube-informer"
author = "The kube-informer authors"
copyright = author  # noqa: A001 - Sphinx asks for this name
release = metadata.version("kube-informer")

extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx_copybutton"]
myst_enable_extensions = [
    "alert",
    "colon_fence",
    "deflist",
]  # "alert" renders GitHub's `> [!WARNING]` as a box
myst_heading_anchors = 3
source_suffix = dict.fromkeys(
    [".md", ".py", ".crd.yaml"], "markdown"
)  # each example becomes a page
include_patterns = ["**.md", "examples/*"]
exclude_patterns = ["_build"]
default_role = "code"  # docstrings write `name`, as Markdown does

html_theme = "furo"
html_title = f"kube-informer {release}"
html_static_path = html_css_files = ["site.css"]
copybutton_exclude = ".linenos, .gp, .go"  # copy the commands of a console block without prompts and output
python_use_unqualified_type_names = True
maximum_signature_line_length = 80

autodoc_member_order = "bysource"
autodoc_typehints = "signature"
autodoc_class_signature = "mixed"
autodoc_type_aliases = {
    "Body": "Body",
    "PodLike": "PodLike",
}  # written out, they are unions of private protocols
toc_object_entries_show_parents = "hide"

nitpicky = True
suppress_warnings = ["ref.python"]  # CallsApi is public in both packages
# Names of the standard library and of other projects: linking them would need their inventories, hence the network.
nitpick_ignore_regex = [
    (
        r"py:.*",
        r"(asyncio|builtins|collections|contextlib|datetime|decimal|enum|logging|os|pathlib|types|typing)\..*",
    ),
    (
        r"py:.*",
        r"(aiohttp|attrs|attr|kubernetes_asyncio|msgspec|prometheus_client)\..*",
    ),
    (
        r"py:class",
        r"(AbstractAsyncContextManager|Any|Self|ApiClient|CollectorRegistry|TracebackType|Path|datetime|timedelta|optional)",
    ),
    (r"py:class", r"(.*\.)?(T|T_co|K|M|Json|Key|State|Reason|Verdict|Body|_Default)"),
    (r"py:obj", r".*\.T_co"),
    (r"py:exc", r"[A-Z]\w*"),
]

_log = logging.getLogger(__name__)
_DOCS = Path(__file__).parent
_CHANGELOG = _DOCS.parent / "CHANGELOG.md"
_TABLE = re.compile(r"From `(.*)`:\n\n((?:\|.*\n)+)")
# How the pages call instances, as in `context.apply`.
_INSTANCES = {
    "context": "Context",
    "manager": "Manager",
    "factory": "InformerFactory",
    "informer": "SharedInformer",
    "lister": "Lister",
    "health": "Health",
    "server": "FakeApiServer",
    "drainer": "Drainer",
    "throttle": "EvictionThrottle",
}
# In the guides, these mostly mean what Kubernetes or Python calls so.
_COMMON_WORDS = {"Event", "Path", "Deleted", "Updated", "Wait", "Pass", "End"}

# The library creates these for its users, so their constructors are internal.
_CREATED_BY_THE_LIBRARY = {
    *("Index", "KubeObject", "Lister"),
    *("Context", "Controller", "Singleton"),
    *("Deadline", "Permit"),
    *("Exchange", "Faults", "Rule"),
}
# How a signature is made readable, as patterns and their replacements.
_SIGNATURE_EDITS = {
    r"<(?:function|built-in \w+) (\w+)(?: of [^>]*)?>": r"\1",
    r"<function \S*<lambda>>|<factory>|\bNOTHING\b": "...",
    r"TypeAliasForwardRef\('(\w+)'\)": r"\1",
    r", digest: int = 0| \| [~\w.]*PerNamespace\[[^]]*]| \| [~\w.]*\bContent\b": "",
    r"[~\w.]*\bConnectedClient\b": "ApiClient",
    r"[~\w.]*\bProbed\b": "SharedInformer",
}


class Entry(NamedTuple):
    """A name of the reference, and the members that it offers."""

    name: str
    value: Any
    members: list[str]


def _entries(module: str, table: str) -> Iterator[Entry]:
    for row in table.splitlines()[2:]:
        names, _, members = (
            re.findall(r"`(\w+)`", cell) for cell in row.split("|")[1:-1]
        )
        yield from (
            Entry(
                f"{module}.{name}",
                getattr(importlib.import_module(module), name),
                members,
            )
            for name in names
        )


_PAGES = sorted(_DOCS.glob("reference/*.md"), reverse=True)
_ENTRIES = [
    entry
    for page in _PAGES
    for table in _TABLE.findall(page.read_text())
    for entry in _entries(*table)
]
# By the object: one that two packages export is documented once.
PUBLIC = {id(entry.value): entry for entry in reversed(_ENTRIES)}


def _resolve(app: Any, env: Any, node: Any, contnode: Any) -> Any:
    """Annotations name the module where a class is written; lead to the public name instead."""
    module, _, name = node.get("reftarget", "").rpartition(".")
    if node.get("in_text"):  # an attribute that the docstring of its class describes
        name, module = module, ""
    try:
        entry = PUBLIC.get(id(getattr(importlib.import_module(module), name)))
    except (
        ImportError,
        AttributeError,
        ValueError,
    ):  # a bare name is one that is imported for annotations only
        entry = _find(name)
    if entry is None:
        return None
    return env.get_domain("py").resolve_xref(
        env, node["refdoc"], app.builder, "obj", entry.name, node, contnode
    )


def _find(name: str) -> Entry | None:
    return next(
        (
            PUBLIC[id(entry.value)]
            for entry in _ENTRIES
            if f".{entry.name}".endswith(f".{name}")
        ),
        None,
    )


def _target(code: nodes.literal, *, in_reference: bool) -> str | None:
    """The public name that a piece of code such as `Lister`, `checks.duration` or `context.apply(…)` stands for."""
    text = code.astext().partition("(")[0]
    row = code.parent.parent.parent
    in_table = in_reference and isinstance(row, nodes.row)
    if in_table and row.index(code.parent.parent) == 2:
        text = f"{row[0].astext()}.{text}"
    is_clear = (
        in_table or "." in text or (text[:1].isupper() and text not in _COMMON_WORDS)
    )
    if is_clear and (entry := _find(text)):
        return entry.name
    owner, _, member = text.rpartition(".")
    entry = _find(_INSTANCES.get(owner, owner))
    return f"{entry.name}.{member}" if entry and member in entry.members else None


def _link_names(app: Any, doctree: nodes.document) -> None:
    """Make each public name in a page's text a link into the reference."""
    page = app.env.docname
    for code in list(doctree.findall(nodes.literal)):
        if isinstance(code.parent, nodes.paragraph) and (
            target := _target(code, in_reference=page.startswith("reference"))
        ):
            link = addnodes.pending_xref(
                "",
                refdomain="py",
                reftype="obj",
                reftarget=target,
                refdoc=page,
                in_text=True,
            )
            code.replace_self(link)
            link += code
    for link in doctree.findall(addnodes.pending_xref):
        if link["reftarget"] in vars(
            builtins
        ):  # else `object` would lead to `Context.object`
            link["reftarget"] = f"builtins.{link['reftarget']}"


def _read_google_style(
    app: Any, what: str, name: str, obj: Any, options: Any, lines: list[str]
) -> None:
    """Format the sections of a docstring.

    An attribute's docstring is read like a function's, because napoleon would take `this: that` in it for a type.
    """
    lines[:] = _without_fences(lines)
    read_as = what if what in {"class", "exception"} else "function"
    lines[:] = GoogleDocstring(
        lines, Config(napoleon_use_ivar=True), app, read_as, name, obj, options
    ).lines()
    if what in {"class", "exception"}:
        lines[:] = _without_internal_attributes(lines, PUBLIC[id(obj)].members)


def _without_internal_attributes(lines: list[str], members: list[str]) -> list[str]:
    """Remove the descriptions of attributes that the class's row in the reference does not list."""
    fields = re.compile(r"^:ivar (\w+):.*(?:\n +.*)*\n?", re.MULTILINE)
    return fields.sub(
        lambda field: field[0] if field[1] in members else "", "\n".join(lines)
    ).split("\n")


def _edit_signature(
    _app: Any,
    what: str,
    _name: str,
    obj: Any,
    _options: Any,
    arguments: str | None,
    returns: str | None,
) -> tuple[str, str] | None:
    """Show what a caller writes and receives, without internal names and the reprs of default values."""
    if what in {"class", "exception"} and not _has_public_constructor(obj):
        return "", ""
    if not arguments:
        return None
    returns = returns or ""
    if inspect.isasyncgenfunction(
        getattr(obj, "__wrapped__", None)
    ):  # @asynccontextmanager
        returns = re.sub(
            r"^[~\w.]*Async(Iterator|Generator)", "AbstractAsyncContextManager", returns
        )
    if inspect.isgeneratorfunction(
        getattr(obj, "__wrapped__", None)
    ):  # @contextmanager
        returns = re.sub(
            r"^[~\w.]*(Iterator|Generator)",
            "~contextlib.AbstractContextManager",
            returns,
        )
    for pattern, replacement in _SIGNATURE_EDITS.items():
        arguments = re.sub(pattern, replacement, arguments)
        returns = re.sub(pattern, replacement, returns)
    return arguments, returns


def _has_public_constructor(cls: type) -> bool:
    is_abstract = Protocol in cls.__bases__ or issubclass(cls, enum.Enum)
    return not is_abstract and cls.__name__ not in _CREATED_BY_THE_LIBRARY


def _check_description(
    _app: Any, _domain: str, _kind: str, content: addnodes.desc_content
) -> None:
    """Warn about a description that was not rendered properly. `nitpicky` finds the internal names in signatures."""
    description = content.parent
    signature = description[0]
    if raw := re.search(r"~\w+\.|<\w[^\n]*>|\bNOTHING\b", signature.astext()):
        _log.warning("%s is shown with a raw %r", signature["fullname"], raw[0])
    for term in content.findall(nodes.term):
        if term.astext() in {"Args:", "Attributes:", "Raises:", "Returns:", "Yields:"}:
            _log.warning(
                "%s is shown with a raw %r", signature["fullname"], term.astext()
            )
    if not signature[
        "class"
    ]:  # the heading above it is already in the table of contents
        description["no-contents-entry"] = True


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


def _add_to_page(app: Any, name: str, source: list[str]) -> None:
    """Add what a code host would show as raw directives. A link out of docs/ becomes the path of its file."""
    text = source[0]
    if name == "changelog":
        app.env.note_dependency(_CHANGELOG)
        text = _CHANGELOG.read_text().replace("](docs/", "](")
    elif name.startswith("examples/"):
        text = _example(Path(app.env.doc2path(name)))
    elif name.startswith("reference/"):
        text += "".join(
            _details(entry)
            for table in _TABLE.findall(text)
            for entry in _entries(*table)
        )
    text = re.sub(r"\[([^]]*)\]\((?:\.\./)+(tests/.*?)\)", r"\1 (`\2`)", text)
    source[0] = text + "".join(
        _toctree(caption, pages) for caption, pages in sidebar(name).items()
    )


def _example(file: Path) -> str:
    """Return a page that shows a program. Its title is the text of the link to it in examples.md."""
    (title,) = re.findall(
        rf"\[([^]]*)\]\(examples/{file.name}\)", (_DOCS / "examples.md").read_text()
    )
    download = f"Download {{download}}`{file.name}`."
    return f"# {title[0].upper()}{title[1:]}\n\n{download}\n\n```{file.suffix[1:]}\n{file.read_text()}```\n"


def sidebar(page: str) -> dict[str, list[str]]:
    """Return the pages that the sidebar shows under a page, by caption.

    Each section of index.md is a caption. A list whose introduction links to a guide is folded under that guide
    instead. The pages in reference/ and examples/ are folded under the page that has the folder's name.
    """
    if page in {"reference", "examples"}:
        return {
            "": re.findall(rf"\]\(({page}/\w+)\.", (_DOCS / f"{page}.md").read_text())
        }
    lists = re.findall(
        r"^(.+)\n\n((?:- .*\n)+)", (_DOCS / "index.md").read_text(), re.MULTILINE
    )
    pages = {
        introduction: re.findall(r"^- .*?\((.*?)\.md\)", items, re.MULTILINE)
        for introduction, items in lists
    }
    if page == "index":
        return {
            line.removeprefix("## "): names
            for line, names in pages.items()
            if line.startswith("## ")
        }
    folded = [
        name
        for line, names in pages.items()
        if f"]({page}.md)" in line
        for name in names
    ]
    return {"": folded} if folded else {}


def _toctree(caption: str, pages: list[str]) -> str:
    options = f":caption: {caption}\n" if caption else ""
    return (
        f"\n```{{toctree}}\n:hidden:\n{options}\n"
        + "".join(f"/{page}\n" for page in pages)
        + "```\n"
    )


def _details(entry: Entry) -> str:
    """Return the section of a name: a heading, and what autodoc says."""
    if PUBLIC[id(entry.value)].name != entry.name:
        return ""
    if inspect.isclass(entry.value):
        own = [member for member in entry.members if hasattr(entry.value, member)]
        directive = f"autoclass:: {entry.name}" + (
            f"\n   :members: {', '.join(own)}" if own else ""
        )
    elif inspect.isfunction(entry.value):
        directive = f"autofunction:: {entry.name}"
    else:
        directive = f"autodata:: {entry.name}\n   :no-value:"
    return f"\n## {entry.name.rpartition('.')[2]}\n\n```{{eval-rst}}\n.. {directive}\n```\n"


def setup(app: Any) -> None:
    app.connect("source-read", _add_to_page)
    app.connect("doctree-read", _link_names)
    app.connect("missing-reference", _resolve)
    app.connect("autodoc-process-docstring", _read_google_style)
    app.connect("autodoc-process-signature", _edit_signature)
    app.connect("object-description-transform", _check_description)
