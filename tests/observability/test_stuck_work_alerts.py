"""promtool's verdict on the alerts for controllers and drains. Each series has one sample a minute."""

import pytest
import yaml

from tests.observability.test_observability import promtool

pytestmark = pytest.mark.real_time
A, B = 'controller="c", pod="a"', 'controller="c", pod="b"'
FAILED, DRAINING = 'eviction_nodes{state="failed", pod="a"}', 'eviction_nodes{state="draining", pod="a"}'
TIMEOUTS, OLDEST_DRAIN = 'eviction_drain_timeouts_total{pod="a"}', 'eviction_oldest_drain_seconds{pod="a"}'

# The alert, the minutes at which it must be firing, and the series. A pod whose series ends has been replaced.
FIRING = {
    "a key fails, and the leader changes": (
        "ControllerKeysFailing",
        [18, 31, 33, 40, 60],
        {
            f"informer_oldest_failure_seconds{{{A}}}": "0+60x30 stale",
            f"informer_failing_keys{{{A}}}": "1x30 stale",
            f"informer_oldest_failure_seconds{{{B}}}": "_x31 0+60x30",
            f"informer_failing_keys{{{B}}}": "_x31 1x30",
        },
    ),
    "no replica leads": (
        "ControllerHasNoLeader",
        [15],
        {'informer_leader{manager="m", pod="a"}': "1 0x20", 'informer_leader{manager="m", pod="b"}': "0x20"},
    ),
    "the queue does not empty, and the leader changes": (
        "ControllerQueueNotEmptying",
        [65],
        {f"informer_queue_depth{{{A}}}": "0 9x30 stale", f"informer_queue_depth{{{B}}}": "_x33 9x40"},
    ),
    "a finalizer waits": (
        "ControllerFinalizerWaiting",
        [130],
        {f"informer_oldest_terminating_seconds{{{A}}}": "0+60x130"},
    ),
    "a drain has failed, and the leader changes": (
        "DrainFailed",
        [17, 22, 40],
        {FAILED: "0 1x20 stale", 'eviction_nodes{state="failed", pod="b"}': "0x22 1x20"},
    ),
    "a drain times out": ("DrainTimedOut", [132, 148, 185], {TIMEOUTS: "0x130 1x60", FAILED: "0x130 1x10 0x50"}),
    "a second drain times out": ("DrainTimedOut", [132], {TIMEOUTS: "1x130 2x10"}),
    "a drain times out before the first scrape": ("DrainTimedOut", [12, 65], {TIMEOUTS: "_x10 1x60"}),
    "a drain times out, and its pod is scraped once": ("DrainTimedOut", [12, 65], {TIMEOUTS: "_x10 1 stale"}),
    "a drain times out while its container restarts": ("DrainTimedOut", [135], {TIMEOUTS: "3x130 stale _ 1x10"}),
    "a drain lasts for hours": ("DrainTakingTooLong", [130], {OLDEST_DRAIN: "0+60x130", DRAINING: "1x130"}),
}
QUIET = {
    "a stream of short failures": {
        f"informer_oldest_failure_seconds{{{A}}}": "120x200",
        f"informer_failing_keys{{{A}}}": "5x200",
    },
    "a standby with labels of its own": {
        'informer_leader{manager="m", pod="a", node="1"}': "1x200",
        'informer_leader{manager="m", pod="b", node="2"}': "0x200",
    },
    "replicas without an election": {f'informer_leader{{manager="m", pod="{pod}"}}': "1x200" for pod in "ab"},
    "a rollout": {
        'informer_leader{manager="m", pod="a"}': "1x20 stale",
        'informer_leader{manager="m", pod="b"}': "_x19 0x3 1x180",
        f"informer_queue_depth{{{B}}}": "_x23 3000-100x30 0x150",
    },
    "a queue with bursts": {f"informer_queue_depth{{{A}}}": "50x20 0 " * 9},
    "a stream of cleanups": {f"informer_oldest_terminating_seconds{{{A}}}": "0+60x30 " * 7},
    "a stream of drains": {OLDEST_DRAIN: "0+60x45 " * 5, DRAINING: "3x200", FAILED: "0x200", TIMEOUTS: "0x200"},
    "drains that recover from a failure": {FAILED: "1x5 0x10 " * 12},
    "a new pod without a timeout": {TIMEOUTS: "_x100 0x100"},
}


def judge(directory, series, expressions):
    inputs = [{"series": name, "values": values.strip()} for name, values in series.items()]
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": expressions}
    text = yaml.safe_dump({"rule_files": ["alerts.yaml"], "evaluation_interval": "1m", "tests": [test]})
    (directory / "generated.yaml").write_text(text)
    promtool(directory, "test", "rules", "generated.yaml")


@pytest.mark.long
@pytest.mark.parametrize("case", FIRING)
def test_stuck_work_fires_its_alert(case, tmp_path):
    """When work is stuck, exactly its alert should fire in time, and keep firing after a change of leader."""
    alert, minutes, series = FIRING[case]
    expected = [{"labels": f'{{alertname="{alert}"}}', "value": 1}]
    query = 'count by (alertname) (ALERTS{alertstate="firing"})'
    judge(tmp_path, series, [{"expr": query, "eval_time": f"{at}m", "exp_samples": expected} for at in minutes])


@pytest.mark.long
@pytest.mark.parametrize("case", QUIET)
def test_healthy_operator_fires_no_alert(case, tmp_path):
    """When an operator is getting its work done, no alert should fire at any time."""
    query = 'count_over_time(ALERTS{alertstate="firing"}[200m])'
    judge(tmp_path, QUIET[case], [{"expr": query, "eval_time": "200m", "exp_samples": []}])


@pytest.mark.long
def test_old_timeout_fires_no_alert(tmp_path):
    """When a timeout is more than an hour old, its alert should end, and not return after failed scrapes."""
    query = 'count_over_time(ALERTS{alertstate="firing"}[135m])'
    judge(tmp_path, {TIMEOUTS: "1x80 stale _x20 1x100"}, [{"expr": query, "eval_time": "200m", "exp_samples": []}])
