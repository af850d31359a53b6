import asyncio
from datetime import UTC, datetime

import pytest
from attrs.exceptions import FrozenInstanceError

from informer import ApiError, DegradedListerWatcher, Quarantine, Resource, SharedInformer
from informer._health.status import ConnectionStatus, state_of
from informer.testing import FakeListerWatcher
from tests.support import TIMEOUT_CHECK, degraded, source

REFUSED = ApiError("come back later", status=503)


def loop_time() -> float:
    return asyncio.get_running_loop().time()


def connection() -> ConnectionStatus:
    return ConnectionStatus(clock=loop_time, deadline=100.0)


@pytest.mark.parametrize(
    ("failing", "silence", "synced", "ended", "overfull", "state"),
    [
        (False, 0, False, False, False, "starting"),
        (False, 500, False, False, False, "starting"),
        (True, 0, False, False, False, "failing"),
        (False, 0, True, False, False, "live"),
        (False, 100, True, False, False, "live"),
        (False, 101, True, False, False, "stale"),
        (True, 101, True, False, False, "failing"),
        (False, 0, True, False, True, "failing"),
        (True, 101, True, True, True, "stopped"),
    ],
)
async def test_state_reflects_the_most_severe_problem(
    failing: bool, silence: float, synced: bool, ended: bool, overfull: bool, state: str
):
    """When several health states apply to an informer at once, `state_of` should choose by this priority: "stopped",
    "failing", "starting", "stale", "live".
    """
    one = connection()
    if failing:
        one.failed(REFUSED)
    await asyncio.sleep(silence)
    assert state_of(one, synced=synced, ended=ended, bad_data=overfull) == state


async def test_connection_status_tracks_failures_and_last_contact():
    """When two requests to the API server fail, an informer's `ConnectionStatus` should count both and store the last
    error. After a recovery, it should reset the count and the time since the server was last heard from, but keep the
    error.
    """
    woken = []
    one = connection()
    one.on_failure = lambda: woken.append(True)
    await asyncio.sleep(7)
    assert one.silence == 7
    before = datetime.now(UTC)
    one.failed(REFUSED)
    one.failed(REFUSED)
    assert (one.failures, one.failing, one.last_error, len(woken)) == (2, True, REFUSED, 2)
    assert one.last_error_at is not None
    assert before <= one.last_error_at <= datetime.now(UTC)
    one.confirmed()
    assert (one.silence, one.failing, one.failures) == (0, True, 2)
    one.watch_opened()
    assert (one.failing, one.failures) == (False, 2)
    one.recovered()
    assert (one.failing, one.failures, one.last_error) == (False, 0, REFUSED)


async def test_only_the_first_two_empty_watches_count_as_a_sign_of_life():
    """When the API server keeps accepting watches but sends nothing, an informer should count only the first two as a
    sign of life. Accepting a watch shows that the server is reachable, but without a limit a stuck server would look
    healthy forever.
    """
    one = connection()
    for silence in (0, 0, 60, 120):
        await asyncio.sleep(60)
        one.watch_opened()
        assert one.silence == silence
    one.confirmed()
    await asyncio.sleep(60)
    one.watch_opened()
    assert one.silence == 0
    one.confirmed(by_open_watch=True)
    for silence in (0, 60):
        await asyncio.sleep(60)
        one.watch_opened()
        assert one.silence == silence


# ---------------------------------------------------------------------- of a whole informer


async def test_health_tracks_start_failure_recovery_and_stop():
    """When an informer starts, gets errors, recovers and stops, `health.state` should be "starting", "failing", "live"
    and "stopped" in turn.
    """
    fake = source("a")
    fake.create("bad", {"timeout": "1"})
    informer = SharedInformer(degraded(fake))
    before = informer.health
    assert (before.state, before.synced, before.complete, before.last_error) == ("starting", False, False, None)
    assert before.seconds_since_contact == 0
    fake.fail_lists(REFUSED)
    async with informer:
        await asyncio.sleep(0.1)
        failing = informer.health
        assert (failing.state, failing.synced, failing.consecutive_failures) == ("failing", False, 1)
        assert failing.last_error == "503: come back later"
        assert failing.last_error_at is not None
        assert failing.last_error_at.tzinfo is UTC
        await informer.wait_for_sync(timeout=60)
        live = informer.health
        assert (live.state, live.synced, live.complete, live.quarantined) == ("live", True, False, 1)
        assert (live.consecutive_failures, live.last_error) == (0, "503: come back later")
        fake.update("bad", {"timeout": "1m"})
        await asyncio.sleep(10)
        assert (informer.health.complete, informer.health.quarantined) == (True, 0)
        assert informer.health.seconds_since_contact == pytest.approx(10, abs=0.1)
        fake.fail_watches(*[REFUSED] * 3)
        fake.drop_watches(REFUSED)
        await asyncio.sleep(0.1)
        assert informer.health.state == "failing"
        assert informer.health.synced
        assert informer.health.complete
        await asyncio.sleep(60)
        assert informer.health.state == "live"
    ended = informer.health
    assert (ended.state, ended.synced) == ("stopped", True)
    with pytest.raises(FrozenInstanceError):
        ended.state = "live"  # type: ignore[misc]


async def test_informer_is_stale_after_a_long_silence_until_the_next_event():
    """When a watch stays open but silent for 700 s, longer than any watch should last, `health.state` should be "stale"
    until the next event arrives.
    """

    class Deaf(FakeListerWatcher):
        """Its watches neither bring anything nor end."""

        def watch(self, options, /):
            return super().watch(type(options)(resource_version=options.resource_version, timeout=1e6))

    fake = Deaf(source("a").resource)
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(600)
        assert informer.health.state == "live"
        await asyncio.sleep(100)
        assert informer.health.state == "stale"
        assert informer.health.seconds_since_contact == pytest.approx(700, abs=1)
        fake.create("b")
        await asyncio.sleep(1)
        assert informer.health.state == "live"


async def test_informer_is_failing_while_too_many_objects_are_invalid():
    """When the number of invalid objects exceeds a configured limit, the informer should keep watching, but report its
    health as "failing" until enough of them are fixed.
    """
    fake = source("a", "b")
    quarantine = Quarantine(max_entries=1)
    async with SharedInformer(DegradedListerWatcher(fake, checks=[TIMEOUT_CHECK], quarantine=quarantine)) as informer:
        await informer.wait_for_sync(timeout=10)
        fake.update("a", {"timeout": "1"})
        fake.update("b", {"timeout": "1"})
        await asyncio.sleep(1)
        assert (informer.health.state, informer.health.quarantined) == ("failing", 2)
        assert fake.open_watches == 1
        fake.update("b", {"timeout": "1s"})
        await asyncio.sleep(1)
        assert informer.health.state == "live"
        assert informer.lister.get("b", namespace="default")["spec"] == {"timeout": "1s"}


async def test_last_error_omits_exception_text_for_secrets():
    """When listing Secrets raises a third-party exception, the informer's `health.last_error` should show only the
    exception's type, because the message could contain secret data.
    """
    fake = source(resource=Resource("", "v1", "secrets"))
    fake.fail_lists(ValueError("cannot decode 'hunter2'"))
    async with SharedInformer(fake) as informer:
        await asyncio.sleep(0.1)
        assert informer.health.last_error == "ValueError"
