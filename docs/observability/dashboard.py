"""Generates dashboard.json, the Grafana dashboard. Run it as `python docs/observability/dashboard.py`."""

import json
from pathlib import Path
from typing import Any

from attrs import field, frozen

SELECTED = '{resource=~"$resource"}'
SOURCE = {"type": "prometheus", "uid": "${datasource}"}
WIDTH, HEIGHT, COLUMNS = 8, 8, 24


@frozen
class Panel:
    """A dashboard panel. Each of its queries is a pair of a PromQL expression and a legend."""

    title: str
    queries: tuple[tuple[str, str], ...]
    text: str = ""
    unit: str = "short"
    kind: str = field(default="timeseries", kw_only=True)


@frozen
class Row:
    title: str
    panels: tuple[Panel, ...]


_UNSEEN = "informer_unseen_write_seconds_bucket"
WHO = "{{resource}} {{informer}}"
ROWS = (
    Row(
        "Informers",
        (
            Panel(
                "Quarantined objects",
                ((f"sum(informer_quarantined_objects{SELECTED})", ""),),
                "Invalid objects that are kept out of the cache. The log has a fix command for each.",
                kind="stat",
            ),
            Panel(
                "Not synced",
                ((f"count(informer_synced{SELECTED} == 0) or vector(0)", ""),),
                kind="stat",
            ),
            Panel(
                "Not live",
                ((f"count(informer_live{SELECTED} == 0) or vector(0)", ""),),
                kind="stat",
            ),
            Panel(
                "Quarantined objects by resource",
                ((f"informer_quarantined_objects{SELECTED}", WHO),),
            ),
            Panel("Cached objects", ((f"informer_objects{SELECTED}", WHO),)),
            Panel(
                "Optional CRDs that are not installed",
                ((f"1 - (informer_installed{SELECTED} == 0)", WHO),),
            ),
            Panel(
                "Time since contact with the API server",
                ((f"informer_seconds_since_contact{SELECTED}", WHO),),
                "Beyond 630 s, an informer is stale.",
                "s",
            ),
            Panel(
                "Requests",
                (
                    (
                        f"sum by (verb, outcome) (rate(informer_requests_total{SELECTED}[5m]))",
                        "{{verb}} {{outcome}}",
                    ),
                ),
                unit="reqps",
            ),
            Panel(
                "Changes",
                (
                    (
                        f"sum by (resource, type) (rate(informer_events_total{SELECTED}[5m]))",
                        "{{resource}} {{type}}",
                    ),
                ),
                unit="ops",
            ),
            Panel(
                "Invalid objects received",
                ((f"rate(informer_decode_failures_total{SELECTED}[5m])", WHO),),
                "Counts every time an invalid object is received, even if it has not changed.",
                "ops",
            ),
            Panel(
                "Handler backlog",
                ((f"informer_handler_backlog{SELECTED}", WHO),),
                "If this never returns to 0, a handler is stuck or cannot keep up.",
            ),
            Panel(
                "Merged changes",
                ((f"rate(informer_merged_changes_total{SELECTED}[5m])", WHO),),
                "Changes that were merged because a handler was more than max_backlog changes behind.",
                "ops",
            ),
        ),
    ),
    Row(
        "Controllers",
        (
            Panel(
                "Leaders",
                (("sum by (manager) (informer_leader)", "{{manager}}"),),
                "Each manager should have exactly one leader.",
                kind="stat",
            ),
            Panel(
                "Reconciles",
                (
                    (
                        "sum by (controller, result) (rate(informer_reconcile_total[5m]))",
                        "{{controller}} {{result}}",
                    ),
                ),
                unit="ops",
            ),
            Panel(
                "Reconcile duration",
                (
                    (
                        "histogram_quantile(0.99, sum by (le, controller) (rate(informer_reconcile_seconds_bucket[5m])))",
                        "p99 {{controller}}",
                    ),
                ),
                unit="s",
            ),
            Panel(
                "Time in the work queue",
                (
                    (
                        "histogram_quantile(0.99, sum by (le, controller) (rate(informer_queue_seconds_bucket[5m])))",
                        "p99 {{controller}}",
                    ),
                ),
                "More workers reduce this, unless the reconciles block each other.",
                "s",
            ),
            Panel(
                "Failing keys",
                (("informer_failing_keys", "{{controller}}"),),
                "Keys whose last reconcile raised an exception, or that have a failing part.",
            ),
            Panel(
                "Oldest failure",
                (("informer_oldest_failure_seconds", "{{controller}}"),),
                unit="s",
            ),
            Panel(
                "Longest wait for the finalizer",
                (("informer_oldest_terminating_seconds", "{{controller}}"),),
                unit="s",
            ),
            Panel("Work queue depth", (("informer_queue_depth", "{{controller}}"),)),
            Panel(
                "Workers",
                (
                    ("informer_workers", "{{controller}} all"),
                    ("informer_workers_active", "{{controller}} busy"),
                ),
            ),
            Panel(
                "Longest running reconcile",
                (("informer_longest_run_seconds", "{{controller}}"),),
                "A value above the reconcile timeout means that a reconcile is ignoring its cancellation.",
                "s",
            ),
            Panel(
                "Time until a write appears in the cache",
                (
                    (
                        f"histogram_quantile(0.99, sum by (le, controller) (rate({_UNSEEN}[5m])))",
                        "p99 {{controller}}",
                    ),
                ),
                "The controller stops waiting after 10 s. Reaching that limit means that a watch is lagging.",
                "s",
            ),
            Panel(
                "Writes",
                (
                    (
                        f"sum by (resource, verb, outcome) (rate(informer_writes_total{SELECTED}[5m]))",
                        "{{resource}} {{verb}} {{outcome}}",
                    ),
                ),
                "When nothing changes, all writes should be skipped as no-ops. Constant writes indicate a "
                "reconcile loop, or two controllers fighting over a field.",
                "ops",
            ),
        ),
    ),
    Row(
        "Evictions",
        (
            Panel(
                "Unfinished drains",
                (("sum by (state) (eviction_nodes)", "{{state}}"),),
                "A failed drain has timed out or needs a person.",
            ),
            Panel(
                "Oldest running drain",
                (("max(eviction_oldest_drain_seconds)", ""),),
                unit="s",
            ),
            Panel(
                "Drain timeouts in the last hour",
                (("sum(increase(eviction_drain_timeouts_total[1h]))", ""),),
                "A timeout before a pod's first scrape is missing here, but fires DrainTimedOut.",
            ),
            Panel(
                "Blocked evictions",
                (("sum(max_over_time(eviction_blocked_keys[5m]))", ""),),
                "Nodes, or in a drain budgets and pods, whose eviction is blocked and still being retried.",
                kind="stat",
            ),
            Panel(
                "Longest blocked eviction",
                (("max(max_over_time(eviction_oldest_block_seconds[5m]))", ""),),
                unit="s",
                kind="stat",
            ),
            Panel(
                "Eviction requests",
                (
                    (
                        "sum by (result) (rate(eviction_attempts_total[5m]))",
                        "{{result}}",
                    ),
                ),
                unit="ops",
            ),
            Panel(
                "Throttled attempts",
                (
                    (
                        "sum by (reason) (rate(eviction_throttled_total[5m]))",
                        "{{reason}}",
                    ),
                ),
                "Attempts that the throttle skipped without sending a request.",
                "ops",
            ),
            Panel(
                "Eviction request duration",
                tuple(
                    (
                        f"histogram_quantile({q}, sum by (le) (rate(eviction_request_seconds_bucket[5m])))",
                        f"p{q * 100:g}",
                    )
                    for q in (0.5, 0.99)
                ),
                unit="s",
            ),
            Panel(
                "Time to resume after a PDB allows a disruption",
                (
                    (
                        "histogram_quantile(0.9, sum by (le) (rate(eviction_resume_latency_seconds_bucket[1h])))",
                        "p90",
                    ),
                ),
                unit="s",
            ),
        ),
    ),
)


def dashboard() -> dict[str, Any]:
    """Return the dashboard in Grafana's import format."""
    panels: list[dict[str, Any]] = []
    y = 0
    for row in ROWS:
        panels.append(
            _place(
                {"type": "row", "title": row.title, "collapsed": False, "panels": []},
                panels,
                0,
                y,
                COLUMNS,
                1,
            )
        )
        y += 1
        for number, panel in enumerate(row.panels):
            x = number * WIDTH % COLUMNS
            y += HEIGHT if number and x == 0 else 0
            panels.append(_place(_panel(panel), panels, x, y, WIDTH, HEIGHT))
        y += HEIGHT
    return {
        "uid": "kube-informer",
        "title": "kube-informer",
        "tags": ["kubernetes"],
        "schemaVersion": 38,
        "version": 1,
        "editable": True,
        "refresh": "1m",
        "time": {"from": "now-6h", "to": "now"},
        "templating": {"list": [_DATASOURCE, _RESOURCE]},
        "annotations": {"list": []},
        "panels": panels,
    }


def _place(
    panel: dict[str, Any], before: list[dict[str, Any]], x: int, y: int, w: int, h: int
) -> dict[str, Any]:
    return {"id": len(before) + 1, "gridPos": {"x": x, "y": y, "w": w, "h": h}, **panel}


def _panel(panel: Panel) -> dict[str, Any]:
    targets = [
        {
            "refId": chr(ord("A") + number),
            "datasource": SOURCE,
            "expr": expr,
            "legendFormat": legend,
        }
        for number, (expr, legend) in enumerate(panel.queries)
    ]
    return {
        "type": panel.kind,
        "title": panel.title,
        "description": panel.text,
        "datasource": SOURCE,
        "fieldConfig": {"defaults": {"unit": panel.unit, "min": 0}, "overrides": []},
        "options": {},
        "targets": targets,
    }


_DATASOURCE = {
    "name": "datasource",
    "label": "Data source",
    "type": "datasource",
    "query": "prometheus",
    "current": {},
}
_RESOURCE = {
    "name": "resource",
    "label": "Resource",
    "type": "query",
    "datasource": SOURCE,
    "query": "label_values(informer_synced, resource)",
    "refresh": 2,
    "multi": True,
    "includeAll": True,
    "allValue": ".*",
    "current": {"text": "All", "value": "$__all"},
}


if __name__ == "__main__":
    Path(__file__).with_suffix(".json").write_text(
        json.dumps(dashboard(), indent=2) + "\n"
    )
