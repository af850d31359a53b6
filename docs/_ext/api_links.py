"""Link the public names in the text and in signatures to the reference."""

import builtins
import importlib
from typing import Any

from api_names import PUBLIC, find
from docutils import nodes
from sphinx import addnodes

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
        entry = find(name, node["refdoc"])
    if entry is None:
        return None
    return env.get_domain("py").resolve_xref(
        env, node["refdoc"], app.builder, "obj", entry.name, node, contnode
    )


def _target(code: nodes.literal, page: str) -> str | None:
    """The public name that a piece of code such as `Lister`, `checks.duration` or `context.apply(…)` stands for."""
    text = code.astext().partition("(")[0]
    row = code.parent.parent.parent
    in_table = page.startswith("reference") and isinstance(row, nodes.row)
    if in_table and row.index(code.parent.parent) == 2:
        text = f"{row[0].astext()}.{text}"
    is_clear = (
        in_table or "." in text or (text[:1].isupper() and text not in _COMMON_WORDS)
    )
    if is_clear and (entry := find(text, page)):
        return entry.name
    owner, _, member = text.rpartition(".")
    entry = find(_INSTANCES.get(owner, owner), page)
    return f"{entry.name}.{member}" if entry and member in entry.members else None


def _link_names(app: Any, doctree: nodes.document) -> None:
    """Make each public name in a page's text a link into the reference."""
    page = app.env.docname
    for code in list(doctree.findall(nodes.literal)):
        if isinstance(code.parent, nodes.paragraph) and (target := _target(code, page)):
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


def setup(app: Any) -> None:
    app.connect("doctree-read", _link_names)
    app.connect("missing-reference", _resolve)
