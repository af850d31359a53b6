"""The main figures as bars, in an SVG file."""

from collections.abc import Iterator, Sequence
from typing import Any, Literal
from xml.sax.saxutils import escape

from tests.bench.report import delay, shortfall

type Bar = tuple[str, float, Literal["ours", "peer"], str]

_WIDTH, _LABELS, _LINE = 760, 190, 24
_HEAD = """<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" role="img" aria-labelledby="t" \
font-family="system-ui, sans-serif" font-size="13">
  <title id="t">CPU time and memory of an informer, compared with client-go</title>
  <style>
    text {{ fill: #808790; dominant-baseline: middle; }}
    .title {{ font-weight: 600; }}
    .label {{ text-anchor: end; }}
    .ours {{ fill: #4d8a57; }}
    .peer {{ fill: #7a8290; }}
  </style>
"""
# The rows of the table that are compared, and what each is called here.
_COMPARED: Sequence[tuple[str, str, Literal["ours", "peer"]]] = (
    ("custom resources: informer, two checks", "custom resources", "ours"),
    ("custom resources: client-go, dynamic", "client-go, dynamic", "peer"),
    ("pods: informer", "pods", "ours"),
    ("pods: client-go, typed, protobuf", "client-go, typed, protobuf", "peer"),
)


def draw(results: dict[str, Any]) -> str:
    """The chart of what was measured: the main rows, on the real server if there was one."""
    lines, y = [], 0
    for title, unit, bars in _groups(results):
        longest = max(value for _, value, *_ in bars)
        y += _LINE * 3 // 2
        lines.append(f'  <text class="title" x="{_LABELS}" y="{y}">{escape(title)}</text>')
        for label, value, kind, note in bars:
            y += _LINE
            length = round((_WIDTH - _LABELS - 270) * value / longest, 1)
            number = f"{value:,.0f}" if value >= 10 else f"{value:.1f}"
            lines += [
                f'  <text class="label" x="{_LABELS - 8}" y="{y}">{escape(label)}</text>',
                f'  <rect class="{kind}" x="{_LABELS}" y="{y - 8}" width="{length}" height="16"/>',
                f'  <text x="{_LABELS + length + 6}" y="{y}">{number} {unit}{note}</text>',
            ]
    return "\n".join([_HEAD.format(width=_WIDTH, height=y + _LINE).rstrip(), *lines, "</svg>", ""])


def _groups(results: dict[str, Any]) -> Iterator[tuple[str, str, Sequence[Bar]]]:
    part = results.get("real") or results["table"]
    rows = {row["row"]: row for row in part["rows"] if "objects" in row}
    compared = [(rows[name], label, kind) for name, label, kind in _COMPARED if name in rows]
    yield "CPU per listed object", "µs", [(label, row["objects"]["cpu_us"], kind, "") for row, label, kind in compared]
    for rate, _ in part["bursts"]:
        bars: list[Bar] = []
        for row, label, kind in compared:
            costs = row[f"{rate}"]
            bars.append(
                (
                    label,
                    costs["cpu_us"],
                    kind,
                    shortfall(costs, rate) + (f", latency {delay(costs)} ms" if delay(costs) else ""),
                )
            )
        yield f"CPU per event at {rate:,} per second (latency: median / 99th percentile)", "µs", bars
        server_bars = [
            (label, row[f"{rate}"]["server_cpu_us"], kind, "")
            for row, label, kind in compared
            if row[f"{rate}"].get("server_cpu_us")
        ]
        if server_bars:
            yield f"API server's CPU per event at {rate:,} per second", "µs", server_bars
    yield (
        "Memory per object",
        "kB",
        [(label, row["objects"]["resident"] / 1e3, kind, "") for row, label, kind in compared],
    )
