"""Runs a program of the manual, exactly as it is printed, through ordinary faults on virtual time.

Describe the program in a subclass of `Example` or `Operator` whose name starts with `Test`. Its inherited test runs the
program once without a fault, and `scenes_for` derives the scenes from the requests of that run. `Stage.play` then plays
each scene on a new server:

1. The program runs for `seconds`, and meets the fault.
2. If the fault concerns one object, `check_others` must pass. If `check_done` fails, the program must have said why.
3. The fault is repaired. A program that has ended without finishing is started again, as its user would do.
4. Once the program has had time to recover, `check_done` must pass.

`check_safe` must pass after every request, and at the end of steps 1 and 4. To play only some scenes, set
INFORMER_TEST_SCENE to a part of their title.
"""

import asyncio
import logging
import os
import random
import re
import traceback
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from attrs import Factory, define, frozen
from prometheus_client import CollectorRegistry

from informer import InformerFactory, InformerOptions, NotSyncedError, Resource
from informer.controller import Manager
from informer.resources import EVENTS, LEASES
from informer.testing import End, FakeApiServer, RecordedRequest, StatusError, faults, match, now, run
from tests.docs.pages import load

RESET = faults.NoAnswer(End.RESET)
FORBIDDEN = faults.status_answer(403, "Forbidden", "the request is forbidden")
# Each fault, and a pattern for the output that explains it. The 404 is a proxy's, because the API server's own would be
# a lie that no program can detect. For a true 404, put the object's deletion into `Example.edits`.
FAULTS = {
    "a 403": (FORBIDDEN, "403|forbidden"),
    "a 404": (faults.Answer(404, "404 page not found", content_type="text/plain"), "404|not found"),
    "a 503": (faults.status_answer(503, "ServiceUnavailable", "the server is unavailable"), "503|unavailable"),
    "a reset": (RESET, "reset|connect"),
}
MAX_RECOVERY_PERIODS = 5  # With its jitter, the backoff after a fault can last longer than the fault did.
MAX_REPEATS = 3  # A loop may send one request for ever, so only the first repetitions get scenes.


@frozen
class Change:
    """A merge patch that another client sends for the object with this key. None deletes the object."""

    resource: Resource
    key: str
    patch: Mapping[str, Any] | None


class Example:
    """A program, its cluster, and what it must and must not do. Each scene gets a new instance.

    Nothing in the program's text is changed. Its `Manager`, `connect`, `datetime` and `print` lead to the test.
    """

    program: str  # "page: function", or "examples/file.py"
    server_class: type[FakeApiServer] = FakeApiServer
    resources: Sequence[Resource] = ()  # Leases and Events are always served
    seconds: float = 60  # enough to finish the story in spite of one retry or restart
    checks: Sequence[tuple[Resource, Any]] = ()  # added to the program's informers, if it validates nothing itself
    typos: Sequence[Change] = ()  # each quarantines an object
    omissions: Sequence[Change] = ()  # each removes an optional field
    edits: Sequence[Change] = ()  # each arrives between a read and a write, and is not undone
    # Set this if `run` calls the program with `asyncio.to_thread`. Virtual time then stands still while it runs. A thread
    # cannot be killed, so there are no restarts in mid-run.
    blocking = False

    server: FakeApiServer
    directory: Path
    names: dict[str, Any]  # the program's globals, which are new after a restart
    api: Any  # a client, which is new after a restart
    output: list[str]  # what the program has logged, printed or raised
    changed: Change | None = None  # the typo, omission or edit that is in effect

    def arrange(self) -> None:
        """Create the objects, and whatever else survives a restart."""

    async def run(self) -> None:
        """Run the program. It may return, raise, or go on for ever."""
        raise NotImplementedError

    async def story(self) -> None:
        """Do what users and other controllers do while the program runs."""

    def check_safe(self) -> None:
        """Assert that the program has done no harm so far."""

    def check_others(self) -> None:
        """Assert that the work is done for the objects that no typo or omission concerns."""
        raise NotImplementedError

    def check_done(self) -> None:
        """Assert that all the work is done, and that another client's edit has survived."""
        raise NotImplementedError

    def reports(self) -> list[str]:
        """Return what the program has told its user through the cluster, for example in a condition."""
        return []

    def manager(self, name: str = "example", **arguments: Any) -> Manager:
        """Create a `Manager` that uses the fake server, and leaves the test's process alone."""
        arguments.setdefault("leader_election", False)
        arguments.setdefault("options", InformerOptions(registry=CollectorRegistry()))
        arguments.update(api=self.api, port=None, handle_signals=False, on_fatal=self.output.append)
        return Manager(name, **arguments)

    def objects(self, resource: Resource) -> dict[str, Any]:
        """Return the stored objects by name."""
        return {one["metadata"]["name"]: one for one in self.server.objects(resource)}

    @pytest.mark.long
    def test_scenes(self, tmp_path: Path, request: pytest.FixtureRequest) -> None:
        """When the program meets an ordinary fault, it should do no harm, go on with the other objects, say why if it
        cannot finish, and finish once the fault is repaired.
        """
        rehearsal = Stage(type(self)(), Scene("no fault"), tmp_path / "rehearsal")
        run(rehearsal.play())
        wanted = os.environ.get("INFORMER_TEST_SCENE", "")
        scenes = [scene for scene in scenes_for(self, rehearsal.steps) if wanted in scene.title]
        request.node.user_properties.append(("scenes", (self.program, len(scenes))))
        failures = {}
        for number, scene in enumerate(scenes):
            try:
                run(Stage(type(self)(), scene, tmp_path / str(number)).play())
            except (AssertionError, LookupError, StatusError) as error:
                failures[scene.title] = error
        if failures:
            lines = [f"{title}: {error!r:.150}" for title, error in failures.items()]
            summary = "\n".join([f"{len(failures)} of {len(scenes)} scenes failed, the first as shown above:", *lines])
            raise AssertionError(summary) from next(iter(failures.values()))


class Operator(Example):
    """A program that adds controllers to a `Manager`."""

    def register(self, manager: Manager) -> None:
        """Add the controllers. By default, pass the manager to the function that `program` names."""
        self.names[self.program.partition(": ")[2]](manager)

    async def run(self) -> None:
        async with self.manager() as manager:
            self.register(manager)
            await manager.run()


@frozen
class Step:
    """One request of a run, such as the second "patch websites/status". Names are left out, because some are random."""

    action: str
    number: int

    @property
    def writes(self) -> bool:
        return self.action.startswith(("create", "update", "patch", "delete"))

    def __str__(self) -> str:
        return f"{self.action} #{self.number}"


@frozen
class Scene:
    """One thing that goes wrong."""

    title: str
    at: Step | None = None  # None is before the program starts
    fault: faults.Fault | None = None
    lasting: bool = False  # the fault or the change lasts until step 3 repairs it
    change: Change | None = None
    kills: bool = False  # the server handles the request, but the program dies before it sees the response
    restarts_later: bool = False  # the program restarts before the repair
    explanation: str | None = None  # a pattern for the output of a program that cannot finish; None if it must finish


def scenes_for(example: Example, steps: Sequence[Step]) -> Iterator[Scene]:
    """Yield the scenes for a program that sends these requests if nothing goes wrong."""
    writes = [step for step in steps if step.writes]
    for step in steps:
        for name, (fault, explanation) in FAULTS.items():
            yield Scene(f"{step} gets {name}", step, fault, explanation=explanation)
        if step.number == 1:
            yield Scene(f"may not {step.action}", step, FORBIDDEN, lasting=True, explanation="403|forbidden")
        if not example.blocking:
            yield Scene(f"restart after {step}", step, kills=True)
    for step in writes:
        yield Scene(f"{step} loses its response", step, faults.Cut(after_bytes=1), explanation="reset|connect|payload")
        for edit in example.edits:
            explanation = "409|conflict" if edit.patch else "404|not found"
            yield Scene(f"edit {edit.key} {edit.patch} before {step}", step, change=edit, explanation=explanation)
    for typo in example.typos:
        arguments = {"change": typo, "lasting": True, "explanation": re.escape(typo.key)}
        for step in (None, *writes):
            title = f"typo {typo.key} {typo.patch} before {step or 'the start'}"
            yield Scene(title, step, **arguments)
            if step:
                yield Scene(f"{title}, and a restart", step, restarts_later=True, **arguments)
    for omission in example.omissions:
        title = f"omission {omission.key} {omission.patch}"
        yield Scene(title, change=omission, lasting=True, explanation=re.escape(omission.key))


@define
class Stage:
    """Plays one scene. It sees each request before the server does."""

    example: Example
    scene: Scene
    directory: Path
    steps: list[Step] = Factory(list)
    _actions: Counter[str] = Factory(Counter)
    _repeats: Counter[tuple[str, str]] = Factory(Counter)
    _process: asyncio.Task[None] | None = None
    _harm: Exception | None = None
    _undo: Change | None = None
    _is_dying: bool = False
    _is_reached: bool = False
    _is_repaired: bool = False

    async def play(self) -> None:
        """Play the scene, and raise if the program fails it."""
        example = self.example
        random.seed(self.scene.title)  # for the jitter of retries
        self.directory.mkdir()
        example.directory = self.directory
        example.output = []
        async with example.server_class() as example.server:
            for resource in dict.fromkeys([*example.resources, LEASES, EVENTS]):
                example.server.add_resource(resource)
            with pytest.MonkeyPatch.context() as patch:
                self._redirect(patch)
                example.arrange()
                # Leases and Events are the library's own requests, and are the same for every program.
                own = match(when=lambda request: request.plural not in {"leases", "events"})
                example.server.faults.add(own, self._intercept, times=None)
                if self.scene.at is None:
                    self._begin()
                self._restart()
                story = asyncio.create_task(example.story())
                try:
                    await self._judge()
                except Exception as error:
                    error.add_note("\n".join(["The program's last output:", *example.output[-10:]]))
                    raise
                finally:
                    for task in (self._process, story):
                        task.cancel()
                        with suppress(asyncio.CancelledError):
                            await task

    async def _judge(self) -> None:
        example, scene = self.example, self.scene
        await self._let_run()
        # A short program may end before its informer has begun to watch.
        assert self._is_reached or scene.at.action.startswith("watch"), "the program never sent that request"
        if scene.restarts_later:
            self._restart()
            await self._let_run()
        if self._undo:
            example.check_others()
        if unfinished := _failure(example.check_done):
            if scene.explanation is None:
                raise unfinished
            if not re.search(scene.explanation, "\n".join([*example.output, *example.reports()]), re.IGNORECASE):
                raise AssertionError("the program has not finished, and has not said why") from unfinished
        elif not scene.lasting:
            return

        self._is_repaired = True
        if self._undo:
            self._send(self._undo)
            example.changed = None
        if self._process.done() and _failure(example.check_done):
            self._restart()
        for _ in range(MAX_RECOVERY_PERIODS):
            await self._let_run()
            if not _failure(example.check_done):
                return
        example.check_done()

    async def _let_run(self) -> None:
        await asyncio.sleep(self.example.seconds)
        if self._harm:
            raise self._harm
        self.example.check_safe()

    async def _intercept(self, exchange: faults.Exchange, proceed: faults.Proceed) -> None:
        # A cancelled program cleans up and a killed one does not, so the cleanup must not reach the server.
        if self._is_dying:
            await RESET(exchange, proceed)
        scene, step = self.scene, self._count(exchange.request)
        if step == scene.at:
            self._begin()
            if scene.kills:
                self._restart()
                await faults.Cut(after_bytes=0)(exchange, proceed)
                return
        try:
            await (scene.fault(exchange, proceed) if self._fails(step) else proceed())
        finally:
            self._harm = self._harm or _failure(self.example.check_safe)

    def _count(self, request: RecordedRequest) -> Step:
        action = f"{request.verb or 'discover'} {request.plural or request.path}/{request.subresource}".rstrip("/")
        self._actions[action] += 1
        self._repeats[action, request.path] += 1
        step = Step(action, self._actions[action])
        if self._repeats[action, request.path] <= MAX_REPEATS:
            self.steps.append(step)
        return step

    def _fails(self, step: Step) -> bool:
        if self.scene.fault is None or self._is_repaired:
            return False
        return step.action == self.scene.at.action if self.scene.lasting else step == self.scene.at

    def _begin(self) -> None:
        self._is_reached = True
        change = self.scene.change
        before = self._send(change) if change else None
        if before is None:
            assert change is None or self.scene.at, f"{change.key} does not exist"
            return
        self.example.changed = change
        if self.scene.lasting:
            self._undo = Change(change.resource, change.key, _inverse(change.patch, before))

    def _send(self, change: Change) -> dict[str, Any] | None:
        """Make a change, and return the object's previous state, or None if it does not exist at the moment."""
        server = self.example.server
        namespace, _, name = change.key.rpartition("/")
        try:
            before = server.get(change.resource, name, namespace=namespace)
        except StatusError:
            return None
        if change.patch is None:
            server.delete(change.resource, name, namespace=namespace)
        else:
            server.patch(change.resource, name, change.patch, namespace=namespace)
        return before

    def _restart(self) -> None:
        if self._process:
            self._is_dying = self._process.cancel()
        self._process = asyncio.create_task(self._run_after(self._process))

    async def _run_after(self, previous: asyncio.Task[None] | None) -> None:
        example = self.example
        if previous:
            await asyncio.wait([previous])
            await asyncio.sleep(1)  # for its last requests to arrive
        self._is_dying = False
        example.names = load(example.program)
        example.names["print"] = lambda *values, **_: example.output.append(" ".join(map(str, values)))
        example.names["Manager"] = example.manager
        if example.names.get("datetime") is datetime:
            example.names["datetime"] = _VirtualDatetime
        async with example.server.api_client() as example.api:
            try:
                await example.run()
            except AssertionError as error:
                self._harm = self._harm or error
            except (Exception, SystemExit) as error:
                example.output.append(_describe(error))

    def _redirect(self, patch: pytest.MonkeyPatch) -> None:
        example, create_informer = self.example, InformerFactory.informer

        def with_checks(factory: InformerFactory, resource: Resource, **arguments: Any) -> Any:
            if added := [check for checked, check in example.checks if checked == resource]:
                arguments["checks"] = [*arguments.get("checks", ()), *added]
            return create_informer(factory, resource, **arguments)

        patch.setattr(InformerFactory, "informer", with_checks)
        patch.setenv("KUBECONFIG", str(example.server.kubeconfig(self.directory / "kubeconfig")))
        patch.setattr(logging.root, "handlers", [_Output(example.output)])
        patch.chdir(self.directory)


class _VirtualDatetime(datetime):
    @classmethod
    def now(cls, tz: Any = None) -> datetime:
        return now().astimezone(tz)


class _Output(logging.Handler):
    def __init__(self, lines: list[str]) -> None:
        super().__init__()
        self.lines = lines

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(record.getMessage())
        if record.exc_info:
            self.lines.append(_describe(record.exc_info[1]))


def _describe(error: BaseException) -> str:
    """Format an exception with its causes, but without source lines, which could pass for an explanation."""
    return "".join(traceback.format_exception(error, limit=0))


def _failure(check: Callable[[], None]) -> Exception | None:
    try:
        check()
    except (AssertionError, LookupError, StatusError, NotSyncedError) as error:  # a field, object or cache is missing
        return error
    return None


def _inverse(patch: Any, before: Any) -> Any:
    """Return the merge patch that undoes `patch`."""
    if isinstance(patch, Mapping) and isinstance(before, Mapping):
        return {field: _inverse(value, before.get(field)) for field, value in patch.items()}
    return before
