"""A server sends arbitrary responses and then recovers. The cache must catch up, and `health` must be accurate.

Well-formed but wrong responses, such as a lost event, occur only with a `relist_period`, because only a LIST can
detect them. Set `INFORMER_FAULT_EXAMPLES` to run that many examples, with a new seed each time.
"""

import asyncio
import json
import os
import random
from typing import Any, Literal
from unittest import mock

import pytest
from attrs import Factory, define, field, frozen
from hypothesis import HealthCheck, Phase, example, given, settings
from hypothesis import strategies as st

from informer import ApiListerWatcher, InformerOptions, KubeObject, SharedInformer
from informer.testing import End, FakeApiServer, faults
from informer.testing._virtual import run
from informer.testing.faults import Exchange, Fault, Proceed, Wait
from tests.logs import keeping
from tests.support import WIDGETS

from .play import opened

EXAMPLES = int(os.environ.get("INFORMER_FAULT_EXAMPLES", "0"))
RECOVERY = 1300.0
"""Seconds: two watches that bring nothing, each for up to 630, and the delays between."""
STEP = 10.0


# ---------------------------------------------------------------------- answers


@frozen
class Pages:
    """A LIST that never ends: empty pages or the same object again, under the same token, two in turn, or ever new ones."""

    tokens: Literal["same", "cycle", "new"]
    empty: bool

    async def __call__(self, exchange: Exchange, _proceed: Proceed) -> None:
        last = int((exchange.request.query.get("continue") or "t0")[1:])
        token = {"same": 1, "cycle": 1 + last % 2, "new": last + 1}[self.tokens]
        item = {"metadata": {"name": "zz", "namespace": "default", "uid": "zz", "resourceVersion": "5"}}
        meta = {"resourceVersion": "1001", "continue": f"t{token}"}
        items = [] if self.empty else [item]
        body = {"kind": "WidgetList", "apiVersion": "example.test/v1", "metadata": meta, "items": items}
        await exchange.answer(200, body)


def line(kind: object, value: object) -> bytes:
    return json.dumps({"type": kind, "object": value}).encode() + b"\n"


STATUSES = st.one_of(
    st.sampled_from([400, 401, 403, 404, 405, 410, 422, 429, 500, 502, 503, 504]), st.integers(400, 599)
)
REASONS = st.sampled_from(["", "Expired", "Gone", "Forbidden", "InternalError", "Timeout", "Tomorrow"])
STATUS = st.builds(
    lambda code, reason, kind: {**kind, "code": code, "reason": reason, "message": "no"},
    STATUSES,
    REASONS,
    st.sampled_from([{"kind": "Status"}, {}]),
)
JSON = st.one_of(STATUS, st.sampled_from([None, [], {}, "no", 5, {"code": "x"}, {"kind": "Table"}]))
TEXTS = st.sampled_from([b"", b"<html>\n502\n</html>", b"null", b"\xff\xfe{[", b"log in\n", b"5 rows"])
ANSWERS = st.builds(
    lambda status, body, wait: faults.Answer(status, body, headers={} if wait is None else {"Retry-After": str(wait)}),
    STATUSES,
    st.one_of(STATUS, TEXTS),
    st.sampled_from([None, None, None, 1, 30, 3600]),
)
NOTHING = st.sampled_from([faults.NoAnswer(), faults.NoAnswer(End.RESET), faults.NoAnswer(End.DROP)])
BREAKS = st.sampled_from([End.RESET, End.DROP, End.STALL])
CUTS = st.one_of(
    st.builds(lambda count, end: faults.Cut(after_bytes=count, then=end), st.integers(0, 400), BREAKS),
    st.builds(lambda count, end: faults.Cut(after_lines=count, then=end), st.integers(1, 3), BREAKS),
)
LATE = st.builds(faults.Delay, st.sampled_from([1.0, 25.0, 40.0, 70.0]))
LISTS = st.one_of(
    ANSWERS,
    NOTHING,
    CUTS,
    LATE,
    TEXTS.map(lambda text: faults.Answer(200, text)),
    st.builds(Pages, st.sampled_from(["same", "cycle", "new"]), st.booleans()),
    st.just(faults.Pass()),
)
JUNK = st.one_of(
    JSON.map(lambda value: line("ERROR", value)),
    st.sampled_from(
        [
            b"\n",
            b"null\n",
            b"[]\n",
            b"{}\n",
            b"\xff\xfe{[\n",
            b'{"type":"ERROR"}\n',
            b'{"type":"ADDED","object":{"metadata":{"name":"zz',
            line("PATCHED", {"metadata": {"resourceVersion": "1"}}),
            line(None, {}),
            line("DELETED", {"metadata": {}}),
            line("ADDED", {"metadata": {}}),
        ]
    ),
)
# A clean end after a second says that nothing happened, so here it comes at once or not at all.
SHORT_STREAMS = st.lists(JUNK, max_size=2).map(lambda junk: faults.Script(*junk, End.CLOSE))
SILENT_STREAMS = st.builds(
    lambda before, seconds, after, end: faults.Script(*before, Wait(seconds), *after, end),
    st.lists(JUNK, max_size=1),
    st.sampled_from([0.5, 3.0, 11.0, 60.0, 350.0]),
    st.lists(JUNK, max_size=1),
    BREAKS,
)
WATCHES = st.one_of(
    ANSWERS,
    NOTHING,
    CUTS,
    LATE,
    SHORT_STREAMS,
    SILENT_STREAMS,
    st.builds(lambda junk, count: faults.Inject(junk, after_lines=count), JUNK, st.integers(0, 2)),
    st.just(faults.Pass()),
)


# ---------------------------------------------------------------------- worlds


@frozen
class Act:
    """For so many seconds, LISTs and WATCHes get these answers in turn, and an object changes every `writes` seconds."""

    seconds: float
    lists: list[Fault]
    watches: list[Fault]
    writes: float
    compact: bool = False


@frozen(kw_only=True)
class Setting:
    initial_list: Literal["list", "stream", "auto"] = "list"
    watch_timeout: float = 300.0
    relist_period: float | None = None
    bookmarks: float | None = 60.0
    streaming: Literal["marked", "unmarked", "refused"] = "marked"


def acts(watches: st.SearchStrategy[Fault]) -> st.SearchStrategy[list[Act]]:
    return st.lists(
        st.builds(
            Act,
            st.sampled_from([5.0, 100.0, 1500.0, 4000.0]),
            st.lists(LISTS, min_size=1, max_size=2),
            st.lists(watches, min_size=1, max_size=3),
            st.sampled_from([10.0, 45.0, 700.0, 1e9]),
            st.booleans(),
        ),
        min_size=1,
        max_size=3,
    )


def settings_of(relist_period: st.SearchStrategy[float | None]) -> st.SearchStrategy[Setting]:
    return st.builds(
        Setting,
        initial_list=st.sampled_from(["list", "list", "stream", "auto"]),
        watch_timeout=st.sampled_from([300.0, 300.0, 30.0]),
        relist_period=relist_period,
        bookmarks=st.sampled_from([None, 60.0]),
        streaming=st.sampled_from(["marked", "unmarked", "refused"]),
    )


@define(eq=False)
class World:
    """One informer and its server; `honest`: no event is lost."""

    server: FakeApiServer
    informer: SharedInformer[KubeObject]
    honest: bool
    act: Act | None = None
    writes: int = 0
    _turns: dict[str, int] = Factory(dict)
    _pretended: float = field(default=0.0, init=False)

    async def answer(self, exchange: Exchange, proceed: Proceed) -> None:
        verb = exchange.request.verb
        if self.act is None or verb not in {"list", "watch"}:
            await proceed()
            return
        answers = self.act.lists if verb == "list" else self.act.watches
        turn = self._turns[verb] = self._turns.get(verb, -1) + 1
        await answers[turn % len(answers)](exchange, proceed)

    def write(self) -> None:
        """Change, create or delete one of a few objects."""
        self.writes += 1
        name = "abc"[self.writes % 3]
        if self.writes % 5 == 0 and self.stored(name):
            self.server.delete(WIDGETS, name, namespace="default")
        elif self.stored(name):
            self.server.update(WIDGETS, self.body(name))
        else:
            self.server.create(WIDGETS, self.body(name))

    def body(self, name: str) -> dict[str, Any]:
        return {"metadata": {"name": name, "namespace": "default"}, "spec": {"n": self.writes}}

    def stored(self, name: str) -> bool:
        return ("default", name) in self.server._table(WIDGETS)[0].table.objects

    @property
    def in_step(self) -> bool:
        if not self.informer.health.synced:
            return False
        objects = self.server._table(WIDGETS)[0].table.objects
        there = {f"{namespace}/{name}": str(one.version) for (namespace, name), one in objects.items()}
        return there == {one.key: one.resource_version for one in self.informer.lister.list()}

    async def play(self, act: Act) -> None:
        self.act = act
        self.server.end_watches(end=End.RESET)
        if act.compact:
            self.server.compact()
        until = asyncio.get_running_loop().time() + act.seconds
        written = 0.0
        while (now := asyncio.get_running_loop().time()) < until:
            if now - written >= act.writes:
                self.write()
                written = now
            await asyncio.sleep(min(STEP, act.writes, until - now))
            self.look(min(STEP, act.writes))

    def look(self, seconds: float) -> None:
        """The informer may be wrong for as long as the server likes, but it must not go on calling that live."""
        if self.in_step:
            self._pretended = 0.0
        elif self.informer.health.state == "live":
            self._pretended += seconds
        assert self._pretended <= RECOVERY or not self.honest, f"live for long, and wrong: {self.informer.health}"

    async def recover(self) -> None:
        self.act = None
        self.server.watch_rules.streaming_lists = "marked"
        self.write()
        begin = asyncio.get_running_loop().time()
        while not (self.in_step and self.informer.health.state == "live"):
            waited = asyncio.get_running_loop().time() - begin
            assert waited <= RECOVERY, f"not recovered after {waited:.0f} s: {self.informer.health}"
            await asyncio.sleep(STEP)

    def check_requests(self) -> None:
        """No more than the limiter lets through, and no LIST with pages without end."""
        times = opened(self.server)
        for first in range(len(times)):
            for last in range(first + 5, min(first + 50, len(times))):
                count, seconds = last - first + 1, times[last] - times[first]
                assert count <= 5 + (seconds + 0.5) / 6.0, f"{count} requests in {seconds:.1f} s"
        assert len(self.server.requests) <= 100 * len(times)


async def survive(setting: Setting, played: list[Act], *, honest: bool = True) -> None:
    random.seed(7)
    # The server speaks plain HTTP, and to load the system's certificates takes longer than all the rest.
    with keeping("informer"), keeping("asyncio"), mock.patch("ssl.SSLContext.load_default_certs"):
        async with FakeApiServer(bookmark_period=setting.bookmarks) as server, server.api_client() as client:
            server.add_resource(WIDGETS)
            server.resource_version = "1000"
            server.watch_rules.streaming_lists = setting.streaming
            options = InformerOptions(
                initial_list=setting.initial_list,
                watch_timeout=setting.watch_timeout,
                relist_period=setting.relist_period,
            )
            informer = SharedInformer(ApiListerWatcher(client, WIDGETS), options=options)
            world = World(server, informer, honest)
            server.faults.add(lambda _: True, world.answer, times=None)
            world.write()
            async with informer:
                await asyncio.sleep(1)
                for act in played:
                    await world.play(act)
                await world.recover()
            world.check_requests()


thorough = settings(
    max_examples=EXAMPLES or 20,
    derandomize=not EXAMPLES,
    deadline=None,
    database=None,
    phases=(Phase.explicit, Phase.generate, Phase.shrink),
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)

# Watches that are reset after a silent minute take turns with refusals, and LISTs fail meanwhile.
SILENT_MINUTES = Act(
    4000.0,
    [faults.status_answer(500, "InternalError", "no")],
    [faults.Script(Wait(60.0), End.RESET), faults.status_answer(503, "ServiceUnavailable", "no")],
    45.0,
)


# Each watch brings two changes and falls silent, and LISTs get no answer.
TWO_AND_SILENCE = Act(4000.0, [faults.NoAnswer()], [faults.Cut(after_lines=2, then=End.STALL)], 10.0)


@pytest.mark.long
@pytest.mark.once
@given(settings_of(st.sampled_from([None, None, 400.0])), acts(WATCHES))
@example(Setting(), [SILENT_MINUTES])
@example(Setting(bookmarks=None), [TWO_AND_SILENCE])
@thorough
def test_cache_recovers_from_arbitrary_responses(setting: Setting, played: list[Act]) -> None:
    """When an API server sends random errors and malformed responses and then recovers, the informer's cache should
    catch up. The informer should not keep reporting itself as healthy indefinitely while its cache is stale.
    """
    run(survive(setting, played))


@pytest.mark.long
@pytest.mark.once
@given(settings_of(st.sampled_from([60.0, 400.0])), acts(st.one_of(WATCHES, st.just(faults.DropEvents()))))
@settings(thorough, max_examples=EXAMPLES or 5)
def test_periodic_relist_repairs_lost_events(setting: Setting, played: list[Act]) -> None:
    """When a randomly misbehaving API server silently drops watch events, an informer with a `relist_period` should
    bring its cache up to date after the server recovers.
    """
    run(survive(setting, played, honest=False))


@pytest.mark.long
@pytest.mark.parametrize("status", [403, 405, 418, 500])
async def test_rejected_watches_fall_back_to_periodic_lists(status: int) -> None:
    """When every WATCH is rejected, the informer should list every ten minutes, and `health` should show the error."""
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as client:
        server.faults.add(lambda one: one.verb == "watch", faults.status_answer(status, "No", "no"), times=None)
        async with SharedInformer(ApiListerWatcher(client, WIDGETS)) as informer:
            await informer.wait_for_sync(timeout=10)
            for name in "abcdef":
                server.create(WIDGETS, {"metadata": {"name": name, "namespace": "default"}})
                await asyncio.sleep(700)
                assert f"default/{name}" in {one.key for one in informer.lister.list()}
                assert informer.health.state == "failing"
                assert f"{status} No" in (informer.health.last_error or "")
            assert len(server._list_requests()) <= 8
            server.faults.clear()
            await asyncio.sleep(70)
            assert informer.health.state == "live"
