"""The delay after a 403, which an API server also sends after a restart, until it has loaded the RBAC rules."""

import pytest

from eviction import EvictionThrottle, Refusal, RefusalKind, evict_node
from tests.eviction.evicting import BLOCKED, EVICTED, OVERLOAD, SEVERAL, FakeApi, pdb_rejection, pod, status

FORBIDDEN = status(403, 'cannot create resource "pods/eviction"')
PDB = pdb_rejection()


async def last_delay(throttle, clock, attempts, **options):
    """Make one attempt for each list of responses, and return the delay after the last one."""
    for number, responses in enumerate(attempts):
        api = FakeApi(dict(zip("abc", responses, strict=False)))
        pods = [
            pod(name, f"{name}-{attempts[:number].count([EVICTED])}") for name in api.answers
        ]  # new ones after a success
        result = await evict_node(api, "n1", pods, throttle=throttle, **options)
        assert api.evictions
        clock.advance(result.requeue.delay or 0)
    return result.requeue.delay


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("factor", [1, 2])
@pytest.mark.parametrize("before", [PDB, OVERLOAD, status(500), status(401), ConnectionResetError()])
async def test_403_after_a_temporary_rejection_waits_one_interval(clock, caplog, before, factor):
    """When a 403 follows temporary rejections, it should warn, and retry after the interval, in every restart."""
    throttle = EvictionThrottle(factor=factor, clock=clock)
    for _ in range(2):
        assert await last_delay(throttle, clock, [[PDB, PDB], [before, before], [FORBIDDEN, FORBIDDEN]]) == 30
    assert caplog.text.count("retrying will not help") == 2


@pytest.mark.parametrize(
    "attempts",
    [
        pytest.param([[FORBIDDEN]], id="first attempt"),
        pytest.param([[PDB], [FORBIDDEN], [FORBIDDEN]], id="second in a row"),
        pytest.param([[FORBIDDEN], [OVERLOAD], [OVERLOAD], [FORBIDDEN]], id="overloads in between"),
        pytest.param([[PDB], [EVICTED], [FORBIDDEN]], id="after a success"),
        pytest.param([[SEVERAL], [FORBIDDEN]], id="after another lasting rejection"),
        pytest.param([[PDB], [SEVERAL]], id="another status"),
        pytest.param([[FORBIDDEN, PDB], [FORBIDDEN, EVICTED]], id="beside a PDB"),
        pytest.param([[status(500), FORBIDDEN], [FORBIDDEN] * 2], id="beside a 500"),
        pytest.param([[FORBIDDEN, OVERLOAD, FORBIDDEN], [FORBIDDEN] * 3], id="interrupted by an overload"),
    ],
)
async def test_lasting_rejection_waits_the_longest_interval(throttle, clock, attempts):
    """When a rejection needs a person and does not look like a restart, it should wait for `max_interval`."""
    assert await last_delay(throttle, clock, attempts, concurrency=1) == 300


def test_refusal_without_a_status_waits_the_longest_interval(throttle, clock):
    """When the caller's own `forbidden` rejection follows a PDB's, it should wait for `max_interval`."""
    throttle.acquire("n1").refused(BLOCKED)
    clock.advance(30)
    throttle.acquire("n1").refused(Refusal(RefusalKind.FORBIDDEN, "not allowed"))
    assert throttle.peek("n1").retry_in == 300
