"""Each benchmark runs and produces figures. No test depends on how fast anything is."""

import asyncio
import json
import logging
import os
import shutil
import socket
import ssl
import sys
import zlib
from collections.abc import Iterator
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock
from xml.etree import ElementTree as ET

import pytest
import yaml

import tests.bench.__main__
from informer import KubeObject
from tests.bench import bare_reader, chart, models, page, peers, process, reads, report, runs, worker
from tests.bench.objects import FIRST_VERSION, PODS, PODS_METADATA, PODS_PROTOBUF, WORKLOADS, name, namespace, uid
from tests.bench.operators import startup
from tests.bench.rows import CLUSTER, IN_THREAD, MANY_OBJECTS, OTHERS, PAIRS, TABLE, Row, switching

IN_PYTHON = {
    row.name: row
    for row in (*OTHERS, *TABLE, *CLUSTER, MANY_OBJECTS[0])
    if row.spec["row"] not in {"client-go", "kubernetes"}
}


@pytest.fixture(scope="module")
def server() -> Iterator[runs.Server]:
    """A server of 30 objects."""
    if shutil.which("openssl") is None:
        pytest.skip("openssl is not installed, and makes the certificate of the benchmark's server")
    with runs.serving(30) as started:
        yield started


@pytest.mark.long
@pytest.mark.parametrize("row", IN_PYTHON.values(), ids=IN_PYTHON)
def test_benchmark_reports_cpu_time_for_list_and_watch(
    row: Row, server: runs.Server, capsys: pytest.CaptureFixture[str]
):
    """When an informer benchmark is run as a smoke test with only 30 objects, it should report a nonzero CPU time for
    both the list and the watch events.

    The benchmark runs in the test's process. Only accurate measurements need a separate process.
    """
    worker.main(
        {
            **row.spec,
            "kubeconfig": server.kubeconfig,
            "go": f"{server.control}/pods/go",
            "objects": 30,
            "bursts": [[2000, 40]],
        }
    )
    figures = json.loads(capsys.readouterr().out)
    assert set(figures) == {"objects", "2000"} | row.spec.keys() & {"relist"}
    assert all(costs["cpu_us"] > 0 for costs in figures.values())


@pytest.mark.long
def test_benchmark_subprocess_returns_its_figures(server: runs.Server):
    """When a benchmark runs in a subprocess, it should return measurements for the initial sync and for each rate of
    watch events.
    """
    figures = runs.measure(TABLE[1], server, 30, [[500, 10], [2000, 40]])
    assert set(figures) == {"objects", "500", "2000"}
    assert 0 < figures["2000"]["median_ms"] <= figures["2000"]["p99_ms"]


@pytest.mark.long
@pytest.mark.parametrize("row", [switching(IN_THREAD[0]), *IN_THREAD[1:]], ids=lambda row: row.spec["way"])
def test_threaded_caches_report_sync_memory_and_latency(row: Row, server: runs.Server):
    """When an informer that runs in a background thread is benchmarked, the result should include the time to sync, the
    time to deliver all add events, the process's memory and the event latency.
    """
    pytest.importorskip("kubernetes.informer")
    figures = runs.measure(row, server, 30, [[500, 10]])
    assert min(figures["objects"][key] for key in ("sync_seconds", "added_seconds", "process_megabytes")) > 0
    assert 0 < figures["500"]["median_ms"] <= figures["500"]["p99_ms"]


class Wire:
    """A connection to the server that shows each TLS record."""

    def __init__(self, kubeconfig: str) -> None:
        address, authority = yaml.safe_load(Path(kubeconfig).read_text())["clusters"][0]["cluster"].values()
        plain = socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2])), timeout=30)
        self.socket = ssl.create_default_context(cafile=authority).wrap_socket(plain, server_hostname="127.0.0.1")

    def get(self, path: str, *headers: str) -> None:
        lines = [f"GET {path} HTTP/1.1", "Host: x", "Accept: application/json", *headers, "", ""]
        self.socket.sendall("\r\n".join(lines).encode())

    def records(self, end: bytes) -> Iterator[bytes]:
        """Until they end so."""
        read = b""
        while not read.endswith(end):
            record = self.socket.recv(1 << 16)
            read = read[-len(end) :] + record
            yield record


def chunks(body: bytes) -> Iterator[bytes]:
    while body:
        size, _, rest = body.partition(b"\r\n")
        yield rest[: int(size, 16)]
        body = rest[int(size, 16) + 2 :]


@pytest.fixture
def wire(server: runs.Server) -> Iterator[Wire]:
    connection = Wire(server.kubeconfig)
    with connection.socket:
        yield connection


@pytest.mark.long
def test_server_frames_a_list_like_a_real_api_server(wire: Wire):
    """When the benchmark server responds to a LIST, it should send TLS records of up to 4 KiB and HTTP chunks of 2 KiB,
    and the same JSON with or without gzip.
    """
    texts = []
    for headers in ([], ["Accept-Encoding: gzip"]):
        wire.get("/apis/bench.example.com/v1/workloads", *headers)
        records = list(wire.records(b"\r\n0\r\n\r\n"))
        head, _, body = b"".join(records).partition(b"\r\n\r\n")
        *pieces, last, end = chunks(body)
        assert {len(piece) for piece in pieces} == {2048}
        assert max(map(len, records)) == 4096
        data = b"".join((*pieces, last, end))
        texts.append(zlib.decompress(data, wbits=31) if b"gzip" in head else data)
    assert texts[0] == texts[1]
    assert list(json.loads(texts[0])) == ["apiVersion", "items", "kind", "metadata"]


def test_watch_events_do_not_share_an_http_chunk_or_tls_record(server: runs.Server, wire: Wire):
    """When the benchmark server sends watch events, each event should be one HTTP chunk that shares no TLS record with
    another event.
    """
    wire.get("/api/v1/pods")
    list(wire.records(b"\r\n0\r\n\r\n"))
    wire.get("/api/v1/pods?watch=1")
    list(wire.records(b"\r\n\r\n"))
    process.bring_updates(f"{server.control}/pods/go", 1000, 3)
    for number in range(1, 4):
        (event,) = chunks(b"".join(wire.records(b"}\n\r\n")))
        assert event == PODS.events["MODIFIED"].fill(number, FIRST_VERSION + 30 + number)


@pytest.mark.long
@pytest.mark.parametrize("what", ["reads", "quarantined", "evictions", "controller"])
def test_microbenchmarks_print_a_number_for_each_operation(
    what: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):
    """When a microbenchmark runs, it should print a number for each operation that it measures. The microbenchmarks
    cover cache reads, the handling of invalid objects, evictions and controllers.
    """
    monkeypatch.setattr(reads, "per_call", partial(reads.per_call, seconds=0.0))
    log = logging.getLogger("informer")  # which a row changes, whose process usually ends with it
    monkeypatch.setattr(log, "handlers", [])
    monkeypatch.setattr(log, "propagate", True)
    worker.main({"row": "calls", "what": what, "count": 5})
    figures = json.loads(capsys.readouterr().out)
    assert figures
    assert all(isinstance(value, float) for value in figures.values())


@pytest.mark.long
def test_failing_benchmark_case_does_not_stop_the_others(server: runs.Server, monkeypatch: pytest.MonkeyPatch):
    """When one benchmark case cannot run, for example because client-go is missing, the benchmark runner should record
    the reason and still measure the other cases.
    """
    monkeypatch.setattr(peers, "find", lambda: None)
    monkeypatch.delenv(runs.PEER, raising=False)
    broken = Row("broken", {"row": "informer", "decode": "no such decoder"})
    client_go = next(row for row in TABLE if row.spec["row"] == "client-go")
    found = runs.compare([broken, client_go, TABLE[0]], objects=10, bursts=[], runs=1)
    assert "no such decoder" in found[0]["left_out"]
    assert runs.PEER in found[1]["left_out"]
    assert found[2]["objects"]["cpu_us"] > 0


@pytest.mark.long
def test_speed_ratio_compares_timings_from_the_same_repetition(monkeypatch: pytest.MonkeyPatch, server: runs.Server):
    """When two implementations are benchmarked repeatedly on a machine that keeps slowing down, their reported speed
    ratio should compare timings from the same repetition.
    """
    seconds = iter([1.0, 2.0, 10.0, 20.0, 100.0, 400.0])
    monkeypatch.setattr(runs, "measure", lambda *_: {"objects": {"cpu_us": next(seconds)}})
    ours, theirs = runs.compare([Row("ours", peer="theirs"), Row("theirs")], objects=1, bursts=[], runs=3)
    assert ours == {"row": "ours", "objects": {"cpu_us": 10.0, "x_peer": 0.5}}
    assert theirs == {"row": "theirs", "objects": {"cpu_us": 20.0}}


def test_client_go_output_is_parsed_per_object_and_event():
    """When the benchmark runner parses the text output of the client-go benchmark, it should extract the CPU time and
    memory per listed object, and the CPU time per watch event.
    """
    output = (
        "mode=typed strip=false proto=true n=1000 sync_s=0.2 handlers_s=0.3 cpu_user=0.04 cpu_sys=0.02 cpu=0.0625"
        " peak_rss_MB=48.0 rss0_MB=29.5 rss_MB=44.2 rss_per_obj=15245 heap_per_obj=10122\n"
        "  events=1000 wall_s=1.175 (from first event 1.173) ev_per_s=852 cpu_us_per_event=199.2 peak_rss_MB=52.0 adds=1000\n"
    )
    figures = peers.read(output, 1000)
    assert figures["objects"] == {"cpu_us": 62.5, "seconds": 0.3, "resident": 15245.0, "peak": 18500.0}
    assert figures["events"] == {"cpu_us": 199.2, "seconds": 1.175}


def test_latency_is_reported_as_median_and_99th_percentile():
    """When a benchmark has recorded the times at which each update was written and handled, it should report the median
    and 99th percentile of the latency, and a rate below the writer's if the handler falls behind.
    """
    written = {f"{number}": number / 100 for number in range(200)}
    handled = {f"{number}": number / 100 + number / 1e3 for number in range(101)}
    assert runs.delays(written, handled) == pytest.approx({"median_ms": 50, "p99_ms": 99, "rate": 100 / 1.1})


@pytest.mark.parametrize(("seconds", "expected"), [(2.0, {"server_cpu_us": 1000.0}), (None, {})])
def test_server_cpu_time_is_divided_by_the_events_of_the_last_burst(
    seconds: float | None, expected: dict[str, float], monkeypatch: pytest.MonkeyPatch
):
    """When the CPU time of a real API server is known, it should be reported per event of the last burst."""
    monkeypatch.setattr(runs, "once", lambda *_, **__: {"50": {}, "800": {}})
    monkeypatch.setattr(runs, "_get", lambda _, path: {"server-cpu": seconds, "written": {}}[path])
    figures = runs.measure(PAIRS[0], runs.Server("", "", real=True), 5, [[50, 100], [800, 2000]])
    assert figures == {"50": {}, "800": expected}


def test_cpu_time_by_process_id_agrees_with_the_process_itself():
    """When the CPU time of a process is read by its ID, it should equal that process's own count, rounded to ticks."""
    assert process.cpu() - 0.03 <= process.cpu_of(os.getpid()) <= process.cpu()


def test_running_some_benchmarks_keeps_the_results_of_the_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """When only some benchmarks are run with `--part`, performance-results.json should keep the earlier results of the
    others.
    """
    monkeypatch.setattr(tests.bench.__main__, "once", lambda spec: {"import informer": 90.0, "get": 0.5})
    monkeypatch.setattr(tests.bench.__main__, "compare", lambda rows, *_: [result(row.name) for row in rows])
    found: list[dict[str, Any]] = []
    for parts in (["calls"], ["cluster", "others"], []):
        options = [f"--part={part}" for part in parts]
        monkeypatch.setattr(sys, "argv", ["bench", f"--out={tmp_path}", *options])
        tests.bench.__main__.main()
        found.append(json.loads((tmp_path / "performance-results.json").read_text()))
    assert [list(one) for one in found] == [["calls"], ["calls", "cluster", "others"], [*found[1], "table"]]
    assert found[2]["calls"] == found[0]["calls"]


@pytest.mark.parametrize("form", [PODS, PODS_METADATA, WORKLOADS])
def test_generated_objects_parse_and_have_equal_size(form: Any):
    """When the benchmark generates its Nth test object, the JSON should parse, have the name and UID derived from N,
    and have the same byte size for every N.
    """
    for number in (0, 7, 499_999):
        obj = KubeObject.parse(form.item.fill(number, FIRST_VERSION))
        assert (obj.name, obj.namespace) == (name(number), namespace(number))
        assert (obj.uid, obj.resource_version) == (uid(number), f"{FIRST_VERSION}")
        assert len(obj.raw) == form.item.size


def test_protobuf_length_prefixes_are_correct():
    """When the benchmarks' fake API server encodes a pod list or a watch event as protobuf, the length prefix should
    equal the size of the payload.
    """
    before, _ = PODS_PROTOBUF.around(300, {"resourceVersion": "7"})
    size = 300 * len(PODS_PROTOBUF.item.fill(3, FIRST_VERSION)) + len(before[before.index(b"\n\x07\n\x00") :])
    assert before.startswith(b"k8s\0")
    announced = before[: before.index(b"\n\x07\n\x00")].rpartition(b"\x12")[2]
    assert sum((byte & 0x7F) << 7 * place for place, byte in enumerate(announced)) == size
    event = PODS_PROTOBUF.events["MODIFIED"].fill(3, FIRST_VERSION)
    assert int.from_bytes(event[:4], "big") == len(event) - 4
    assert uid(3).encode() in event


def result(row: str) -> dict[str, Any]:
    costs = {"cpu_us": 12.5, "x_peer": 1.25, "resident": 6000.0, "peak": 6100.0, "turn_ms": 3.0}
    events = costs | {"median_ms": 9.5, "p99_ms": 19.2, "rate": 499.0}
    return {"row": row, "objects": costs, "500": events, "2000": events}


def test_report_lists_every_benchmark_including_skipped_ones():
    """When the benchmark report is rendered, its tables should have a line for every case, including cases that could
    not run.
    """
    machine = {
        "release": "1.0", "processor": "P", "cores": 2, "python": "3.11", "versions": "x 1", "date": "2026-01-01",
        "load_before": 0.1, "load_after": 0.2,
    }  # fmt: skip
    rows = [result("a"), {"row": "b", "left_out": "not here"}]
    part = {"machine": machine, "objects": 1_000_000, "bursts": [[500, 1], [2000, 1]], "runs": 1, "rows": rows}
    lines = report.document({"table": part, "cluster": part}).splitlines()
    assert "| a | 12 (1.25 ×) | 6,000 | 12 (1.25 ×) | 9.5 / 19 | 12 (1.25 ×) at 499/s | 9.5 / 19 |" in lines
    assert "| a | 1,000,000 | 12.5 | 6,000 | 100 | 3 |" in lines
    assert sum("not here" in line for line in lines) == 2
    assert {line.count("|") for line in lines if line.startswith("|")} == {7, 8}


def test_missing_result_is_shown_as_not_measured():
    """When a benchmark case has no latency result, the results table should show "not measured" in its place, so that
    the columns stay aligned.
    """
    rows = [result(row.name) for row in PAIRS]
    rows[1] = {"row": PAIRS[1].name, "left_out": "not here"}
    rows[3]["500"] = {"cpu_us": 300.0}
    machine = {"release": "1.0", "python": "3.11", "date": "2026-01-01"}
    part = {"machine": machine, "objects": 5, "bursts": [[500, 1]], "runs": 1, "rows": rows}
    lines = report.page_tables({"real": part})["informers"].splitlines()
    assert "| Latency at 500/s, ms | 9.5 / 19 | not measured | 9.5 / 19 | not measured | 9.5 / 19 |" in lines
    assert lines[-1] == "One run with 5 objects; kube-informer 1.0, Python 3.11, 2026-01-01."


def test_table_and_chart_show_the_reached_rate_and_the_server_cpu_time():
    """When the results include the API server's CPU time, the table and the chart should show it for each client,
    together with the rate that the client reached.
    """
    rows = [result(row.name) for row in PAIRS]
    for number, row in enumerate(rows):
        row["500"] |= {"server_cpu_us": 900.0 + number, "rate": 500.0 - 20 * number}
    machine = {"release": "1.0", "python": "3.11", "date": "2026-01-01"}
    results = {"real": {"machine": machine, "objects": 5, "bursts": [[500, 1]], "runs": 1, "rows": rows}}
    table, drawn = report.page_tables(results)["informers"], chart.draw(results)
    assert "| 500 | 480 | 460 | 440 | 420 |" in table
    assert "| 900 | 901 | 902 | 903 | 904 |" in table
    assert all(text in drawn for text in ("900 µs", "903 µs", "at 460/s"))


def test_performance_docs_match_the_stored_benchmark_results():
    """When the performance tables and charts are regenerated from the stored benchmark results, they should equal the
    committed files.
    """
    for path, content in page.files().items():
        assert path.read_text() == content, "run `python -m tests.bench.page`"


def test_chart_bars_are_proportional_to_the_results():
    """When `chart.draw` plots benchmark results, each bar should be proportional to its value, and a case that could
    not run should have no bar.
    """
    name = "pods: informer"
    rows = [result(name), {"row": "pods: client-go, typed, protobuf", "left_out": "not here"}]
    rows.append({**result("custom resources: client-go, dynamic"), "objects": {"cpu_us": 25.0, "resident": 2000.0}})
    drawn = ET.fromstring(chart.draw({"table": {"rows": rows, "bursts": [[500, 1]]}}))
    widths = [float(bar.get("width", 0)) for bar in drawn.iter("{http://www.w3.org/2000/svg}rect")]
    assert widths == [300, 150, 300, 300, 100, 300]


@pytest.mark.long
@pytest.mark.real_time
def test_model_benchmark_updates_only_its_section_of_the_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """When the benchmark runs with `--part models`, it should rewrite only the models section of performance.md, with a
    row that compares our decoding time with the Kubernetes client's.
    """
    (tmp_path / "performance.md").write_text("before\n<!-- models -->\nold\n<!-- end of the models -->\nafter")
    monkeypatch.setattr(models, "per_call", lambda call: bool(call()))
    monkeypatch.setattr(models, "pairs", lambda first=[next(models.pairs())]: first)  # noqa: B008
    monkeypatch.setattr("sys.argv", ["bench", "--part", "models", "--objects", "2", "--out", str(tmp_path)])
    tests.bench.__main__.main()
    text = (tmp_path / "performance.md").read_text()
    assert (text[:6], text[-5:], "old" in text) == ("before", "after", False)
    assert "| `V1Pod` of kubernetes-asyncio | 1.0 (1.00 ×) | 1.0 |" in text


async def test_bare_reader_resumes_a_watch_that_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    """When the server ends each watch after one event, the bare reader should resume from that event's version."""

    async def watch(_api: object, version: str) -> Any:
        content = asyncio.StreamReader()
        content.feed_data(PODS.events["MODIFIED"].fill(0, int(version) + 1))
        content.feed_eof()
        return nullcontext(Mock(content=content))

    monkeypatch.setattr(bare_reader, "connect", nullcontext)
    monkeypatch.setattr(bare_reader, "begin", AsyncMock(return_value=Mock(costs=lambda _: {})))
    monkeypatch.setattr(bare_reader, "bring_updates", Mock())
    monkeypatch.setattr(bare_reader, "_list", AsyncMock(return_value=f"{FIRST_VERSION}"))
    monkeypatch.setattr(bare_reader, "_watch", watch)
    figures = await bare_reader.measure("", "", 0, [[50, 3]])
    assert [int(version) - FIRST_VERSION for version in figures["50"]["handled"]] == [1, 2, 3]


@pytest.mark.long
def test_ratios_of_the_start_follow_from_the_printed_figures() -> None:
    """When the rounds of the start vary, each ratio should be the quotient of the two medians that the table prints."""
    rounds = {"default": (6.34, 1.0, 7.0), "kopf": (9.3, 6.96, 2.0)}
    measured = {name: [{"object_milliseconds": value} for value in values] for name, values in rounds.items()}
    results = {"runs": measured, "other": "", "kopf": "1", "objects": 1, "machine": ""}
    assert "| 6.3 (0.90 ×) | 7.0 |" in startup.document(results)
