"""The figures as tables in Markdown, for a terminal and for the documentation alike."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

_SERVERS = {"real": "On a real API server", "table": "On the generated server"}


def put_into(page: str, tables: str, name: str = "figures") -> str:
    """Return a page with these tables between its two comments about them."""
    before, begin, rest = page.partition(f"<!-- {name} -->\n")
    _, end, after = rest.partition(f"<!-- end of the {name} -->")
    if not end:
        raise ValueError(f"the page has no place for the {name}")
    return f"{before}{begin}\n{tables.strip()}\n\n{end}{after}"


def document(results: dict[str, Any]) -> str:
    """A table for each server, and one of the large lists."""
    lines: list[str] = []
    for name, title in _SERVERS.items():
        if part := results.get(name):
            rates = [rate for rate, _ in part["bursts"]]
            heads = ["listed object, µs", "bytes kept"]
            heads += [head for rate in rates for head in (f"event at {rate:,}/s, µs", "delay, ms")]
            lines += _table(title, heads, [(row, _costs(row, rates)) for row in part["rows"]])
            lines += [f"Medians of {part['runs']} runs with {part['objects']:,} objects. {_where(part['machine'])}", ""]
    if parts := [results[name] for name in ("large", "many", "cluster") if name in results]:
        heads = ["objects", "CPU, s", "kept, MB", "peak above that, MB", "in a relist, MB", "longest turn, ms"]
        rows = [(row, _large(row, part["objects"])) for part in parts for row in part["rows"]]
        lines += [
            *_table("Large lists", heads, rows),
            f"Medians of {parts[-1]['runs']} runs on the generated server. {_where(parts[-1]['machine'])}",
            "",
        ]
    return "\n".join(lines)


def _table(title: str, heads: Sequence[str], rows: Iterable[tuple[dict[str, Any], Iterator[str]]]) -> list[str]:
    lines = [f"## {title}", "", _line(["", *heads]), _line(["---", *["--:"] * len(heads)])]
    for row, cells in rows:
        shown = [f"left out: {row['left_out']}", *[""] * (len(heads) - 1)] if "left_out" in row else cells
        lines.append(_line([row["row"], *shown]))
    return [*lines, ""]


def _costs(row: dict[str, Any], rates: Iterable[int]) -> Iterator[str]:
    yield from (_cpu(row["objects"]), _number(row["objects"]["resident"]))
    for rate in rates:
        yield _cpu(row[f"{rate}"]) + shortfall(row[f"{rate}"], rate)
        yield delay(row[f"{rate}"])


def _cpu(costs: dict[str, float]) -> str:
    return _number(costs["cpu_us"]) + (f" ({costs['x_peer']:.2f} ×)" if "x_peer" in costs else "")


def shortfall(costs: dict[str, float], rate: int) -> str:
    """The rate that was reached, where it is not the one asked for."""
    return f" at {costs['rate']:,.0f}/s" if costs.get("rate", rate) < 0.95 * rate else ""


def delay(costs: dict[str, float]) -> str:
    """Its median and its 99th percentile, where they were measured."""
    return " / ".join(_number(costs[key], int(costs[key] < 10)) for key in ("median_ms", "p99_ms") if key in costs)


def _large(row: dict[str, Any], objects: int) -> Iterator[str]:
    first, again, millions = row["objects"], row.get("relist"), objects / 1e6
    yield from (f"{objects:,}", _number(first["cpu_us"] * millions, 1), _number(first["resident"] * millions))
    yield _number((first["peak"] - first["resident"]) * millions)
    yield _number(again and again["peak"] * millions)
    yield _number(max(first["turn_ms"], (again or first)["turn_ms"]))


def _where(machine: dict[str, Any]) -> str:
    return (
        f"{machine['processor']}, {machine['cores']} cores, load average {machine['load_before']} to {machine['load_after']};"
        f" Python {machine['python']}, {machine['versions']}; {machine['date']}."
    )


def _number(value: float | None, digits: int = 0) -> str:
    return "" if value is None else f"{value:,.{digits}f}"


def _line(cells: Iterable[object]) -> str:
    return f"| {' | '.join(f'{cell}' for cell in cells)} |"
