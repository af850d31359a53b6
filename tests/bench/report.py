"""Formats the parts of `performance-results.json` as Markdown tables, for the terminal and for the manual."""

import platform
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from tests.bench.rows import IN_THREAD, ONE_POD_RUNS, PAIRS, busy, switching

Results = dict[str, Any]

_COLUMNS = (
    "Custom resources",
    "client-go, dynamic",
    "Pods",
    "client-go, protobuf",
    "Bare aiohttp reader",
)  # of `PAIRS`
_NOT_MEASURED = "not measured"


def put_into(page: str, tables: str, name: str) -> str:
    """Return the page with these tables between the two comments that carry their name."""
    before, begin, rest = page.partition(f"<!-- {name} -->\n")
    _, end, after = rest.partition(f"<!-- end of the {name} -->")
    if not end:
        raise ValueError(f"the page has no place for the {name}")
    return f"{before}{begin}\n{tables.strip()}\n\n{end}{after}"


def page_tables(results: Results) -> dict[str, str]:
    """Return the manual's tables for which there are results, by the name of their place on the page."""
    tables = {name: write(results[part]) for name, (part, write) in _PAGE_TABLES.items() if part in results}
    if parts := [results[name] for name in ("large", "many", "cluster") if name in results]:
        tables["large lists"] = _large_lists(parts)
    return tables


def document(results: Results) -> str:
    """Return all tables, including the one of the generated server, which the manual does not show."""
    tables = [*page_tables(results).values()]
    if "table" in results:
        tables.append(_generated_server(results["table"]))
    return "\n\n".join(tables)


def table(heads: Sequence[str], rows: Iterable[Sequence[str]], method: str) -> str:
    """Return a table whose first column has labels and whose others have figures, followed by its method."""
    lines = [heads, ["---", *["--:"] * (len(heads) - 1)], *rows]
    return "\n".join([*(f"| {' | '.join(cells)} |" for cells in lines), "", method])


def describe_runs(runs: int) -> str:
    """Return the words with which the method of a table begins."""
    return "One run" if runs == 1 else f"Medians of {runs} runs"


def processor() -> str:
    """Return the name of this machine's processor."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    return next((line.partition(": ")[2] for line in lines if line.startswith("model name")), platform.machine())


def shortfall(costs: dict[str, float], rate: int) -> str:
    """Return the rate that was reached, if it is lower than the one requested."""
    return f" at {costs['rate']:,.0f}/s" if costs.get("rate", rate) < 0.95 * rate else ""


def delay(costs: dict[str, float]) -> str:
    """Return the median and the 99th percentile of the latency, if they were measured."""
    return " / ".join(_number(costs[key]) for key in ("median_ms", "p99_ms") if key in costs)


def _client_go(part: Results) -> str:
    found = {row["row"]: row for row in part["rows"]}

    def line(label: str, span: str, cell: Callable[[dict[str, float]], str]) -> list[str]:
        costs = [found.get(row.name, {}).get(span) for row in PAIRS]
        return [label, *((one and cell(one)) or _NOT_MEASURED for one in costs)]

    rates = [rate for rate, _ in part["bursts"]]
    lines = [
        line("Memory per object, kB", "objects", lambda costs: f"{costs['resident'] / 1e3:.1f}"),
        line("CPU time per listed object, µs", "objects", _cpu),
        *(line(f"CPU time per event at {rate:,}/s, µs", f"{rate}", _cpu) for rate in rates),
        *(line(f"Latency at {rate:,}/s, ms", f"{rate}", delay) for rate in rates),
        line(f"Rate reached of {rates[-1]:,}/s", f"{rates[-1]}", lambda costs: _number(costs.get("rate"))),
    ]
    if any("server_cpu_us" in row.get(f"{rates[-1]}", {}) for row in part["rows"]):
        label = f"API server's CPU time per event at {rates[-1]:,}/s, µs"
        lines.append(line(label, f"{rates[-1]}", lambda costs: _number(costs.get("server_cpu_us"))))
    return table(["", *_COLUMNS], lines, _method(part, f" with {part['objects']:,} objects"))


def _generated_server(part: Results) -> str:
    rates = [rate for rate, _ in part["bursts"]]
    heads = ["On the generated server", "Listed object, µs", "Bytes kept"]
    heads += [head for rate in rates for head in (f"Event at {rate:,}/s, µs", "Latency, ms")]

    def cells(row: Results) -> Iterator[str]:
        yield from (_cpu(row["objects"]), _number(row["objects"]["resident"]))
        for rate in rates:
            yield _cpu(row[f"{rate}"]) + shortfall(row[f"{rate}"], rate)
            yield delay(row[f"{rate}"])

    lines = [_line(row, heads, cells(row)) for row in part["rows"]]
    return table(heads, lines, _method(part, f" with {part['objects']:,} objects"))


def _large_lists(parts: Sequence[Results]) -> str:
    heads = ["", "Objects", "CPU time, s", "Memory, MB", "Extra at the peak, MB", "Longest pause, ms"]

    def cells(row: Results, objects: int) -> Iterator[str]:
        first, millions = row["objects"], objects / 1e6
        relist = row.get("relist", {"peak": 0, "turn_ms": 0})
        yield from (f"{objects:,}", f"{first['cpu_us'] * millions:.1f}", f"{first['resident'] * millions:,.0f}")
        yield f"{max(first['peak'] - first['resident'], relist['peak']) * millions:,.0f}"
        yield f"{max(first['turn_ms'], relist['turn_ms']):,.0f}" if "turn_ms" in first else ""  # Go has no event loop

    lines = [_line(row, heads, cells(row, part["objects"])) for part in parts for row in part["rows"]]
    return table(heads, lines, _method(parts[-1]))


def _models(part: Results) -> str:
    heads = ["Model", "`model=`, µs", "Peer, µs", "`model=`, kB", "Peer, kB"]
    lines = []
    for row in part["rows"]:
        ours, peer = row["ours"], row["peer"]
        times = [f"{ours['cpu_us']:,.1f} ({ours['x_peer']:.2f} ×)", f"{peer['cpu_us']:,.1f}"]
        lines.append([row["row"], *times, f"{ours['bytes'] / 1e3:.1f}", f"{peer['bytes'] / 1e3:.1f}"])
    return table(heads, lines, f"The fastest of many rounds; {_release(part['machine'])}.")


def _blocking(part: Results) -> str:
    found, alone = ({row["row"]: row for row in part[key]} for key in ("rows", "one_pod"))
    idle_rows, busy_rows = [found[row.name] for row in IN_THREAD], [found[busy(row).name] for row in IN_THREAD]
    switching_rows = [found[switching(row).name] for row in IN_THREAD]
    alone_rows = [alone[row.name] for row in IN_THREAD]

    def line(label: str, rows: Sequence[Results], key: str, digits: int, span: str = "objects") -> list[str]:
        return [label, *(f"{row[span][key]:,.{digits}f}" if span in row else _NOT_MEASURED for row in rows)]

    [(rate, _)] = part["bursts"]
    lines = []
    for label, key, digits, span in (
        ("Time to sync and handle all adds, s", "added_seconds", 2, "objects"),
        (f"Median latency at {rate}/s, ms", "median_ms", 1, f"{rate}"),
    ):
        lines += [
            line(label, idle_rows, key, digits, span),
            line("… with a busy main thread", busy_rows, key, digits, span),
            line("… and a switch interval of 1 ms", switching_rows, key, digits, span),
        ]
    lines += [
        line(f"Memory with {part['objects']:,} pods, MB", idle_rows, "process_megabytes", 0),
        line("Time to sync one pod, s", alone_rows, "sync_seconds", 2),
        line("Memory with one pod, MB", alone_rows, "process_megabytes", 0),
        line("CPU time with one pod, s", alone_rows, "process_cpu_seconds", 2),
    ]
    heads = ["", *(row.name for row in IN_THREAD)]
    machine = "{processor}, load average {load_before} at the start".format(**part["machine"])
    conditions = f", and medians of {ONE_POD_RUNS} with one pod; {machine}; kubernetes {part['kubernetes']}"
    return table(heads, lines, _method(part, conditions))


_PAGE_TABLES: dict[str, tuple[str, Callable[[Results], str]]] = {
    "informers": ("real", _client_go),
    "models": ("models", _models),
    "blocking informers": ("blocking", _blocking),
}


def _line(row: Results, heads: Sequence[str], cells: Iterator[str]) -> list[str]:
    if "left_out" in row:
        return [row["row"], f"left out: {row['left_out']}", *[""] * (len(heads) - 2)]
    return [row["row"], *cells]


def _method(part: Results, conditions: str = "") -> str:
    return f"{describe_runs(part['runs'])}{conditions}; {_release(part['machine'])}."


def _release(machine: Results) -> str:
    return f"kube-informer {machine['release']}, Python {machine['python']}, {machine['date']}"


def _cpu(costs: dict[str, float]) -> str:
    return f"{costs['cpu_us']:,.0f}" + (f" ({costs['x_peer']:.2f} ×)" if "x_peer" in costs else "")


def _number(value: float | None) -> str:
    return "" if value is None else f"{value:,.{int(value < 10)}f}"
