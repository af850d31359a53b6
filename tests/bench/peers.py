"""A prebuilt client-go, for machines without the program of `client-go/`. It reports no delays.

INFORMER_BENCH_PEERS names a directory with the program `peer`; INFORMER_TEST_SHARED one that has it under `peers/`.
"""

import os
import re
import subprocess
from pathlib import Path
from typing import Any

_MODES = {
    "dynamic": "-mode dynamic -group bench.example.com -resource workloads",
    "protobuf": "-mode typed -proto",
    "json": "-mode typed -json",
}


def find() -> Path | None:
    """The program, or None."""
    shared = os.environ.get("INFORMER_TEST_SHARED")
    places = [os.environ.get("INFORMER_BENCH_PEERS"), f"{shared}/peers" if shared else None]
    found = [Path(place) / "peer" for place in places if place]
    return next((path for path in found if path.exists()), None)


def client_go(peer: Path, spec: dict[str, Any], environment: dict[str, str], seconds: float) -> dict[str, Any]:
    """Run it once for each burst; the figures have the form of `measure.Span.costs`."""
    command = [f"{peer}", "client-go-bench", "-kubeconfig", spec["kubeconfig"], *_MODES[spec["mode"]].split()]
    command += ["-group", "", "-resource", "secrets"] if spec.get("resource") == "secrets" else []
    command += ["-strip"] if spec.get("strip") else []
    figures: dict[str, Any] = {}
    for rate, count in spec["bursts"] or [(0, 0)]:
        updates = ["-events", f"{count}", "-go", f"{spec['go']}?rate={rate}&count={count}"] if count else []
        done = subprocess.run(
            command + updates, env=environment, capture_output=True, text=True, timeout=seconds, check=True
        )
        figures |= read(done.stdout + done.stderr, spec["objects"])
        if count:
            events = figures.pop("events")
            figures[f"{rate}"] = events | {"rate": count / events["seconds"]}
    return figures


def read(output: str, objects: int) -> dict[str, Any]:
    """The figures in what the program prints."""
    listed, *watched = (
        {key: float(value) for key, value in re.findall(r"(\w+)=([0-9.]+)(?=\s|$)", line)}
        for line in re.findall(r"^.*(?:mode|events)=.*$", output, re.MULTILINE)
    )
    result = {
        "objects": {
            "cpu_us": listed["cpu"] / objects * 1e6,
            "seconds": listed["handlers_s"],
            "resident": listed["rss_per_obj"],
            "peak": (listed["peak_rss_MB"] - listed["rss0_MB"]) * 1e6 / objects,
        }
    }
    if watched:
        result["events"] = {"cpu_us": watched[0]["cpu_us_per_event"], "seconds": watched[0]["wall_s"]}
    return result
