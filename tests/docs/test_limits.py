"""The page of limits is true: every number on it is the one in the code."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any

import pytest

import eviction
from eviction import EvictionThrottle
from eviction.decide.backoff import NEEDS_HUMAN, OverloadPause
from eviction.decide.status import MAX_RETRY_AFTER
from informer import (
    ApiListerWatcher,
    InformerOptions,
    Quarantine,
    SharedInformer,
)
from informer.cache import backoff, reflector_state
from informer.client.http import batching, body
from informer.codec import raw_json
from informer.controller import Backoff, LeaderElector, Manager
from informer.controller.writes import history
from informer.degraded import quarantine_log
from informer.informers import waiting
from informer.listerwatcher import timeouts
from informer.testing import FakeListerWatcher, run
from tests.docs.pages import page, tables
from tests.support import PODS

OPTIONS = InformerOptions()
DELAYS = backoff.RetryDelays(rng=lambda: 0.0)
LIMITER = backoff.Limiter()
MIB = 1 << 20


def default(function: Callable[..., Any], name: str) -> Any:
    return inspect.signature(function).parameters[name].default


def silence() -> float:
    """The `deadline` of an informer's connection, which decides about `stale`."""

    async def look() -> float:
        async with SharedInformer(FakeListerWatcher(PODS)) as informer:
            assert informer.scopes[""].connection is not None
            return informer.scopes[""].connection.deadline

    return run(look())


def for_humans() -> tuple[str, float]:
    """The kinds of refusals that only a human can end, and the pause after one."""
    wait_after = EvictionThrottle()._policy.wait_after
    (wait,) = {wait_after(eviction.Refusal(kind, ""), 1)[0] for kind in NEEDS_HUMAN}
    return ", ".join(sorted(f"`{kind}`" for kind in NEEDS_HUMAN)), wait


def overload() -> tuple[float, float]:
    """The first and the longest pause of a server that names none."""
    pause = OverloadPause()
    refusal = eviction.Refusal(eviction.RefusalKind.OVERLOADED, "")
    pauses, now = [], 0.0
    for _ in range(20):
        pause.extend(refusal, now=now, started=now)
        pauses.append(pause.until - now)
        now = pause.until
    return pauses[0], max(pauses)


EXPECTED: dict[str, dict[str, str]] = {
    "Asking the server": {
        "objects in a page of a LIST": f"{reflector_state.PAGE_SIZE}",
        "delay after a failure": f"{DELAYS.base:g} s doubling to {DELAYS.cap:g} s, each plus a random 0-100 % of itself",
        "Retry-After of the server": f"a floor under the delay, at most {backoff.RETRY_AFTER_CAP:g} s",
        "starts of a LIST or WATCH, per informer": f"{LIMITER.burst} at once, then one every {LIMITER.period:g} s",
        "a connection for a LIST or WATCH": f"{timeouts.CONNECT:g} s",
        "a whole page of a LIST": f"{OPTIONS.request_timeout:g} s",
        "until a WATCH is open": f"{OPTIONS.request_timeout:g} s",
        "silence in a streaming list, before a LIST replaces it": "{:g} s; with `auto` {:g} s".format(
            *(timeouts.stream_silence(way, OPTIONS.request_timeout) for way in ("stream", "auto"))
        ),
        "silence in a WATCH, before it gets a new connection": f"{timeouts.WATCH_SILENCE:g} s, and "
        f"{1 / timeouts.RENEWALS_PER_SECOND:g} s for each other watch of the client",
        "silence in a WATCH, before it is an error": f"{timeouts.MISSED_BOOKMARKS} missed bookmarks, if they came at a "
        f"steady pace; else about {timeouts.WATCH_OVERDUE + reflector_state.SHORTEST_RENEWAL_SECONDS + timeouts.WATCH_GRACE:g} s after its end was due",
        "reading or writing one object": f"{timeouts.ONE_OBJECT:g} s; an Event {timeouts.EVENT:g} s",
        "length of a WATCH": f"{OPTIONS.watch_timeout:g} to {2 * OPTIONS.watch_timeout:g} s, at random",
        "all objects are listed again": "never" if OPTIONS.relist_period is None else f"{OPTIONS.relist_period:g} s",
        "one object, one line of a watch": f"{default(ApiListerWatcher, 'max_object_bytes') // MIB} MiB",
        "one answer to a LIST; beyond it, smaller ones are asked for": f"{body.PAGE_BYTES // MIB} MiB",
        "nesting of one object; a deeper one is withheld": f"{raw_json.MAX_DEPTH} levels",
        "a busy watch is read in batches (Linux 4.18 or newer)": f"from {batching.BUSY_RATE} events a second; "
        f"{batching.BUSY_DELAY * 1e3:g} ms or {batching.BUSY_BYTES >> 10} KiB at most",
        "the cache calls itself `stale`": f"after {silence():g} s of silence",
        "`on_unhealthy` is called": f"after {OPTIONS.unhealthy_after:g} s without a confirmation",
        "`wait_for_sync` gives up": f"after {waiting._MAX_REFUSALS} refusals in a row "
        f"({', '.join(map(str, sorted(waiting._REFUSALS)))}; without a timeout 404, too)",
    },
    "Dead connections": {f"{count:,}": f"{timeouts.watch_silence(count - 1):.0f} s" for count in (1, 60, 1000)},
    "Handlers": {
        "changes that wait for a handler, before they are merged by key": f"{OPTIONS.max_backlog}",
        "resync": "never" if OPTIONS.resync_period is None else f"{OPTIONS.resync_period}",
    },
    "Bad objects": {
        "between two log lines about one object": f"{default(Quarantine, 'remind_every'):g} s",
        "objects named in that time": f"{quarantine_log.LINES}",
        "bad objects that refuse a LIST": "no limit" if default(Quarantine, "max_entries") is None else "one",
        "bytes of bad objects that are kept": f"{default(Quarantine, 'max_bytes') // MIB} MiB",
    },
    "Controllers": {
        "objects worked on at a time": f"{default(Manager.controller, 'workers')}",
        "one run": f"{default(Manager.controller, 'timeout'):g} s",
        "delay after a failed run": f"{Backoff().initial:g} s doubling to {Backoff().maximum:g} s, each plus up to "
        f"{100 * Backoff().jitter:g} % at random",
        "runs for one key": f"{history.RUNS_PER_SECOND} a second",
        "pause between the runs for an object, while another program keeps undoing their writes": f"as after a failed run, at most {history.QUARREL_SECONDS:g} s",
        "one write, with its waits for a Retry-After": f"{timeouts.ONE_OBJECT:g} s",
        "pause before the next run, if the server's Retry-After is longer than that": f"at most {history.RETRY_AFTER_CAP:g} s",
        "runs may go on after SIGTERM": f"{default(Manager, 'grace_period'):g} s",
        "a standby takes over after a crash": f"{default(LeaderElector, 'lease_duration')} s",
        "a leader that cannot renew its lease stops": f"after {default(LeaderElector, 'renew_deadline'):g} s",
    },
    "Evictions": {
        "between a refusal and the next attempt on that node": f"{default(EvictionThrottle, 'interval'):g} s",
        "growth of that interval": f"{default(EvictionThrottle, 'factor'):g} (none), "
        f"at most {default(EvictionThrottle, 'max_interval'):g} s",
        f"after a refusal that only a human can end ({for_humans()[0]})": f"{for_humans()[1]:g} s",
        "Retry-After of the server": f"at most {MAX_RETRY_AFTER:g} s",
        "overload without a Retry-After": "{:g} s doubling to {:g} s".format(*overload()),
        "one eviction request": f"{default(eviction.evict, 'timeout'):g} s",
        "eviction requests at a time, per node": f"{default(eviction.evict_node, 'concurrency')}",
    },
}


@pytest.mark.parametrize("title", EXPECTED)
def test_values(title: str) -> None:
    """When the page names a limit, it should be the code's."""
    rows = tables(page("limits"))[title]
    assert {row[0]: row[1] for row in rows} == EXPECTED[title]


def test_every_table() -> None:
    """When the page has a table, it should be compared."""
    assert tables(page("limits")).keys() == EXPECTED.keys()


def test_pool() -> None:
    """When the page names the size of the client's pool, it should be the client's."""
    from kubernetes_asyncio.client import Configuration

    assert f"{Configuration().connection_pool_maxsize} by default" in page("limits")


def test_resync_floor() -> None:
    """When a resync period is under the limit the page names, it should be refused."""
    assert "`InformerOptions(resync_period=…)`, at least 1 s" in page("limits")
    InformerOptions(resync_period=1.0)
    with pytest.raises(ValueError, match="at least 1 s"):
        InformerOptions(resync_period=0.99)
