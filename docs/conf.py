"""Sphinx builds these pages without the network, and every warning is an error.

The pages are plain Markdown, so that they read well on a code host. The extensions in _ext/ add what only a site can
show.
"""

import sys
from importlib import metadata
from pathlib import Path

sys.path.insert(0, str(Path(__file__).with_name("_ext")))

project = "kube-informer"
author = "The kube-informer authors"
copyright = author  # noqa: A001 - Sphinx asks for this name
release = metadata.version("kube-informer")

extensions = [
    "myst_parser",
    "sphinx.ext.autodoc",
    "sphinx_copybutton",
    "site_pages",
    "api_details",
    "api_links",
]
myst_enable_extensions = [
    "alert",
    "colon_fence",
    "deflist",
]  # "alert" renders GitHub's `> [!WARNING]` as a box
myst_heading_anchors = 4
source_suffix = dict.fromkeys(
    [".md", ".py", ".crd.yaml", ".objects.yaml"], "markdown"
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
    (
        r"py:class",
        r"(.*\.)?(T|T_co|K|M|Json|Key|State|Reason|Verdict|Body|Default|Requirement)",
    ),
    (r"py:obj", r".*\.T_co"),
    (r"py:exc", r"[A-Z]\w*"),
]
