"""`python -m tests.bench.page`: write the tables of docs/performance.md and its chart from the JSON files beside it."""

import json
from pathlib import Path
from typing import Any

from tests.bench import chart, commands, drain, report
from tests.bench.operators import __main__ as operators
from tests.bench.operators import startup

DOCS = Path(__file__).parents[2] / "docs"


def files() -> dict[Path, str]:
    """Return the content that the page and the chart should have."""
    results = _stored("results")
    tables = report.page_tables(results)
    tables["operators"] = operators.document(_stored("operators"))
    tables["drains"] = drain.comparison(_stored("drains")["scenes"])
    tables |= commands.page_tables(_stored("commands"))
    if (DOCS / "performance-startup.json").exists():
        tables["start-up"] = startup.document(_stored("startup"))
    page = (DOCS / "performance.md").read_text()
    for name, table in tables.items():
        page = report.put_into(page, table, name)
    return {DOCS / "performance.md": page, DOCS / "performance.svg": chart.draw(results)}


def _stored(name: str) -> Any:
    return json.loads((DOCS / f"performance-{name}.json").read_text())


if __name__ == "__main__":
    for path, content in files().items():
        path.write_text(content)
