"""Every asynchronous test runs on a virtual-time loop, unless it is marked `real` or `real_time`.

Property tests take the same examples each time, so that a change is judged by what it changes and a newcomer's first run by nothing
else. With INFORMER_FAULT_EXAMPLES set, as by `nox -s faults`, they explore.

INFORMER_TEST_HOST=eager gives each loop an eager task factory; `uvloop` replaces those of real time.
INFORMER_TEST_HOST=ticking makes every virtual clock a `TickingLoop`'s; tests marked `ticking_too` always run on one as well.
Tests marked `coarse_too` also run on a `CoarseLoop`, which has uvloop's timers.
"""

import asyncio
import gc
import logging
import os
import random
import sys
from collections.abc import Callable, Generator, Iterator, Mapping

import hypothesis
import pytest
from hypothesis.internal.conjecture import providers

from informer._core import log_guard
from informer.testing._virtual import VirtualTimeLoop
from tests.hosts import HOSTS, CoarseLoop, TickingLoop, eager
from tests.ports import create_server_on_a_reserved_port
from tests.quick_cases import mark_other_cases_long

USER_ENVIRONMENT = dict(os.environ)

# Each client, in this process or a child, would read the certificates of 140 public authorities, in 50 ms. No test talks to a
# server of theirs; those of `real` take their authority from a kubeconfig.
os.environ.update(SSL_CERT_FILE=os.devnull, SSL_CERT_DIR=os.devnull)

# By default, the garbage collector takes 7 % of the tests' time. A test that depends on a collection starts one itself.
gc.set_threshold(50_000)

# How long an example takes says more about the machine than about the code.
hypothesis.settings.register_profile("explore", deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow])
hypothesis.settings.register_profile("repeatable", hypothesis.settings.get_profile("explore"), derandomize=True)
if os.environ.get("INFORMER_FAULT_EXAMPLES"):
    hypothesis.settings.load_profile("explore")
else:
    hypothesis.settings.load_profile("repeatable")
    # Hypothesis takes some values out of the program's modules, as far as they are imported: a change of any of them, or the choice
    # of tests, would change the examples of all. There is no setting for it; tests/test_examples.py notices when this has no effect.
    providers._get_local_constants = providers.Constants

if os.environ.get("INFORMER_TEST_HOST") == "ticking":
    VirtualTimeLoop.time = TickingLoop.time  # also for the tests that make a loop themselves

# This applies to all tests, because the released tests and the manual's examples stop servers too, and cannot use a helper.
if sys.platform == "linux":
    asyncio.BaseEventLoop.create_server = create_server_on_a_reserved_port


def pytest_asyncio_loop_factories(item: pytest.Item) -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]]:
    host = os.environ.get("INFORMER_TEST_HOST", "asyncio")
    if item.get_closest_marker("every_host"):
        return HOSTS
    if item.get_closest_marker("real_time") or item.get_closest_marker("real"):
        return {"real": HOSTS["asyncio" if host == "ticking" else host]}
    coarse = {"coarse": CoarseLoop} if item.get_closest_marker("coarse_too") else {}
    if item.get_closest_marker("ticking_too"):
        return {"virtual": VirtualTimeLoop, "ticking": TickingLoop} | coarse
    if item.get_closest_marker("eager_too"):
        return {"virtual": VirtualTimeLoop, "eager": eager(VirtualTimeLoop)} | coarse
    return {"virtual": eager(VirtualTimeLoop) if host == "eager" else VirtualTimeLoop} | coarse


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Import the tests without the garbage collector, which takes 4 of 14 CPU seconds in each process."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(tryfirst=True)  # before `-m` selects the tests
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    mark_other_cases_long(items)


@pytest.fixture(autouse=True, scope="module")
def _cheap_collections() -> None:
    """Many tests collect garbage, to see what is left; what was there before, above all imported modules, is left out of it."""
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def _seeded_random() -> None:
    """Give each test the same jitter of retries in every run, whichever tests have run before it."""
    random.seed(0)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Count the programs that have passed their scenes. With xdist, only the top conftest.py can do so."""
    reports = terminalreporter.getreports("passed")
    played = [value for report in reports for name, value in report.user_properties if name == "scenes"]
    if played:
        programs, counts = zip(*played, strict=True)
        terminalreporter.write_line(f"{len(set(programs))} programs of the manual passed {sum(counts)} scenes")


@pytest.fixture(autouse=True, scope="session")
def _malformed_log_calls_fail() -> Iterator[None]:
    """Let a logging call whose arguments do not fit its template fail the test, although the library tolerates it."""
    report = log_guard._write_to_stderr

    def format_and_report(record: logging.LogRecord, error: Exception) -> None:
        record.getMessage()
        report(record, error)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(log_guard, "_write_to_stderr", format_and_report)
        yield
