"""The benchmark of operators."""

from __future__ import annotations

import json

from tests.bench.operators.__main__ import document
from tests.docs.pages import DOCS, page


def test_the_page_shows_what_was_measured():
    """When the page has figures of operators, they should be those of the stored results."""
    results = json.loads((DOCS / "performance-operators.json").read_text())
    assert "config-map" in results
    assert document(results) in page("performance")
