"""`scan --error`: chooses the resources for the errors of a log, searches each, and prints the result."""

from __future__ import annotations

import argparse
import io
import os
import shlex
import signal
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, TypeAlias

from informer.checks.crd_schema import Schema, version_schema
from informer.cli import render
from informer.cli.checks import fetch_crd
from informer.cli.diagnosis.clues import Clues
from informer.cli.diagnosis.log import MAX_ERRORS, Log
from informer.cli.diagnosis.survey import Diagnosis, Survey, diagnose
from informer.cli.errors import CommandError, explain, one_line
from informer.cli.resource_names import resolve
from informer.cli.target import cluster_name
from informer.client.connection import connect
from informer.client.discovery import Discovery, Kind
from informer.client.lister_watcher import ApiListerWatcher, CallsApi
from informer.core.errors import ApiError
from informer.core.resource import Resource, built_in_kind
from informer.degraded.scan import ScanReport
from informer.listerwatcher.storage_errors import is_storage_error

# For each resource the errors to look for, and whether each is known to be about it.
Plan: TypeAlias = dict[Resource, list[tuple[Clues, bool]]]


async def run(options: argparse.Namespace) -> int:
    """Returns the exit code: 0 nothing is bad, 1 bad objects, 2 nothing is bad, but the search is not complete.

    Raises:
        CommandError: no error is understood, or it could not look.
    """
    log = _read(options.error)
    async with connect(options.kubeconfig, options.context) as api:
        search = _Search(api, cluster_name(api), options)
        try:
            await search.run(log.errors)
        except ApiError as error:
            raise CommandError(explain(error, search.cluster)) from None
        if options.output == "table":
            print(f"looking at {search.where} of {search.cluster}", file=sys.stderr, flush=True)
            print(*_table(log, search, render.Style.of(sys.stdout)), sep="\n", flush=True)
        else:
            report = _as_dict(log, search, api.context, str(api.configuration.host))
            print(render.as_json(report) if options.output == "json" else render.as_yaml(report), flush=True)
    for note in _notes(log, search):
        print(f"note: {note}", file=sys.stderr)
    total = search.total
    return 1 if total.bad or total.unidentifiable else 2 if search.not_listed or log.more else 0


def _read(text: str) -> Log:
    if text != "-":
        log = Log.read(io.BytesIO(os.fsencode(text)))
    elif sys.stdin is None:
        raise CommandError("--error - reads a log from standard input, which is closed")
    else:
        if sys.stdin.isatty():
            print("paste the error, then press Ctrl-D", file=sys.stderr, flush=True)
        with _interruptible():
            log = Log.read(sys.stdin.buffer)
    if log.errors:
        return log
    if os.path.isfile(text):  # noqa: PTH113 - false, not an error, for a text that is too long for a name
        raise CommandError(
            f"--error takes the text itself; for this file, write --error - < {shlex.quote(one_line(text))}"
        )
    skipped = f" ({render.count(log.skipped, 'line')} over 1 MB skipped)" if log.skipped else ""
    raise CommandError(
        f"found no error of a decoder (Go, Jackson, serde) in that text{skipped}; give the whole line, or the whole log with"
        " --error - (after a crash: kubectl logs --previous); or name the kind: scan RESOURCE -A --crd-schema,"
        " or --check KIND:FIELD"
    )


@contextmanager
def _interruptible() -> Iterator[None]:
    """Let Ctrl-C end a blocking read: asyncio's handler only cancels the task, which a pipe may keep from running."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


class _Search:
    """The search of a cluster.

    Attributes:
        found: for each resource that could be listed.
        not_listed: the others and the API groups that did not answer, each with the reason.
        notes: what else has limited the search.
    """

    def __init__(self, api: CallsApi, cluster: str, options: argparse.Namespace) -> None:
        self._api, self.cluster, self.options = api, cluster, options
        self.found: list[Diagnosis] = []
        self.not_listed: dict[str, str] = {}
        self.notes: list[str] = []
        self._without_schema: list[str] = []

    @property
    def where(self) -> str:
        return f"namespace {one_line(self.options.namespace)}" if self.options.namespace else "the whole cluster"

    @property
    def total(self) -> ScanReport:
        reports = [one.report for one in self.found]
        bad = tuple(entry for report in reports for entry in report.bad)
        return ScanReport(sum(one.checked for one in reports), bad, sum(one.unidentifiable for one in reports))

    async def run(self, errors: Sequence[Clues]) -> None:
        plan = await self._plan(errors)
        try:
            for number, (resource, asked) in enumerate(plan.items(), 1):
                _progress(f"{number} of {len(plan)}: {one_line(resource)}")
                await self._search(resource, asked)
        finally:
            _progress("")
        if not self.found:
            reason = next(iter(self.not_listed.values()), f"{self.cluster} has no custom resources; name the RESOURCE")
            raise CommandError(reason)
        if self._without_schema:
            self.notes.append(f"could not read the CRD of {_some(self._without_schema)}; with it, more can be decided")

    async def _plan(self, errors: Sequence[Clues]) -> Plan:
        if self.options.resource:
            resource = await resolve(self._api, self.options.resource, server=self.cluster)
            names = {"", resource.kind.lower(), resource.plural}
            return {resource: [(clues, clues.kind.lower() in names) for clues in errors]}
        discovery = Discovery(self._api)
        kinds = [kind for kinds in await discovery.everything() for kind in kinds if "list" in kind.verbs]
        plan: Plan = {}
        for clues in errors:
            named = _named(kinds, clues)
            if clues.kind and not named:
                self.notes.append(f"{self.cluster} has no kind {one_line(clues.kind)}; is it the right cluster?")
            if len(named) > 1:
                self.notes.append(
                    f"the error may be about {_some([*map(str, named)])}; name the RESOURCE to decide more"
                )
            if not named:
                self.not_listed |= {group: explain(error, self.cluster) for group, error in discovery.failures.items()}
            for resource in named or [one for one in _resources(kinds) if not built_in_kind(one)]:
                hinted = clues.owner in {f"{resource.kind}{part}" for part in ("", "Spec", "Status")}
                plan.setdefault(resource, []).append((clues, len(named) == 1 if named else hinted))
        return plan

    async def _search(self, resource: Resource, asked: Sequence[tuple[Clues, bool]]) -> None:
        source = ApiListerWatcher(
            self._api,
            resource,
            namespace=self.options.namespace if resource.namespaced else None,
            label_selector=self.options.selector,
            field_selector=self.options.field_selector,
        )
        schema = await self._schema(resource)
        surveys = [
            Survey(clues, schema or {}, kind_known=known, sensitive=resource.sensitive) for clues, known in asked
        ]
        try:
            self.found.append(await diagnose(source, surveys, self.options.request_timeout))
        except ApiError as error:
            if error.status == 401 or error.reason == "ConnectionError":  # the next one would fare no better
                raise
            self.not_listed[str(resource)] = explain(error, self.cluster)
            if is_storage_error(error):
                self.not_listed[str(resource)] += (
                    f"; kube-informer scan {resource} -A names the objects that it cannot read"
                )
        else:
            if schema is None and self.found[-1].report.checked:
                self._without_schema.append(str(resource))

    async def _schema(self, resource: Resource) -> Schema | None:
        if built_in_kind(resource):
            return {}
        try:
            return version_schema(await fetch_crd(self._api, resource, self.cluster), resource.version)
        except CommandError:
            return None


def _named(kinds: Sequence[Kind], clues: Clues) -> Sequence[Resource]:
    """The resources of the kind that an error names; in its version and group, as far as the server has those."""
    named = [kind for kind in kinds if clues.kind and kind.is_called(clues.kind.lower())]
    named = [kind for kind in named if kind.group == clues.group] or named if clues.group else named
    return _resources([kind for kind in named if kind.version == clues.version] or named)


def _resources(kinds: Sequence[Kind]) -> Sequence[Resource]:
    """Each in the first of its versions, which is the preferred one."""
    first: dict[tuple[str, str], Resource] = {}
    for kind in kinds:
        try:
            first.setdefault((kind.group, kind.plural), kind.resource())
        except ValueError:
            continue  # no request can name it
    return [*first.values()]


def _progress(text: str) -> None:
    if sys.stderr.isatty():
        print(f"\r\x1b[K{text[:79]}", end="", file=sys.stderr, flush=True)


def _some(names: Sequence[str]) -> str:
    return one_line(", ".join(names[:3])) + f" and {len(names) - 3} more" * (len(names) > 3)


def _again(found: Diagnosis, options: argparse.Namespace) -> str:
    """The command that finds the same faults without the error."""
    words = ["kube-informer", "scan", str(found.resource)]
    words += ["-n", options.namespace] if options.namespace else ["-A"]
    for name in ("kubeconfig", "context"):
        words += [f"--{name}", getattr(options, name)] if getattr(options, name) else []
    return shlex.join([*words, *(word for option in found.options for word in option.arguments)])


def _table(log: Log, search: _Search, style: render.Style) -> Iterator[str]:
    yield from (f"understood: {clues}" for clues in log.errors)
    yield ""
    for found in search.found:
        if found.report.bad or found.report.unidentifiable:
            yield from render.table(found.report, found.resource, search.where, style)
            if found.options:
                yield style("head", "To find this fault again, or with --print-rules to prevent it:")
                yield f"  {_again(found, search.options)}"
            yield ""
    for found in search.found:
        if found.possible:
            yield style("changed", f"Possible in {found.resource}; the error does not decide, so there is no command:")
            yield from render.problem_rows(found.possible, found.resource, style)
            yield ""
    total, possible = search.total, sum(len(found.possible) for found in search.found)
    what = search.found[0].resource if len(search.found) == 1 else render.count(len(search.found), "resource")
    result = f"{len(total.bad):,} bad" if total.bad else "none shown to be bad" if possible else "none fits the error"
    summary = f"searched {render.count(total.checked, 'object')} of {what} in {search.where}: {result}"
    summary += f", {possible:,} possible" * bool(possible)
    summary += f"; {len(search.not_listed):,} could not be listed" * bool(search.not_listed)
    summary += "; more errors were not searched for" * log.more
    yield style("bad" if total.bad else "changed" if possible or search.not_listed or log.more else "good", summary)


def _as_dict(log: Log, search: _Search, context: str | None, server: str) -> Mapping[str, Any]:
    """The report of `scan`. Its `resource` and `kind` are None when several were searched, and not just one has bad objects."""
    subjects = [found for found in search.found if found.report.bad] or search.found
    report = render.as_dict(
        search.total, subjects[0].resource, search.options.namespace, context=context, server=server
    )
    return (
        report
        | ({"resource": None, "kind": None} if len(subjects) > 1 else {})
        | {
            "bad": [render.as_entry(entry) | {"resource": str(entry.resource)} for entry in search.total.bad],
            "possible": [
                render.as_entry(entry) | {"resource": str(entry.resource)}
                for one in search.found
                for entry in one.possible
            ],
            "errors": [clues.understood() for clues in log.errors],
            "checks": [
                {"resource": str(found.resource), "arguments": list(option.arguments)}
                for found in search.found
                for option in found.options
            ],
            "notListed": search.not_listed,
            "skippedLines": log.skipped,
            "moreErrors": log.more,
        }
    )


def _notes(log: Log, search: _Search) -> Iterator[str]:
    if log.skipped:
        yield f"skipped {render.count(log.skipped, 'line')} of more than 1 MB"
    if log.more:
        yield f"the log has more than {MAX_ERRORS} different errors; only the first were searched for"
    yield from dict.fromkeys(search.notes)
    yield from (f"could not list {one_line(name)}: {reason}" for name, reason in search.not_listed.items())
    if not any(found.report.bad or found.possible for found in search.found):
        yield (
            "the object may be fixed or gone; or the value is where this does not look: in an annotation, a label, the"
            " program's configuration, or another kind (name it as RESOURCE)"
        )
    for found in search.found:
        if found.incomplete:
            yield f"more objects of {found.resource} may be possible than are shown; -n and -l narrow the search"
        if found.report.bad and not found.options:
            yield f"no --check knows the rule that these {found.resource.plural} break; the same --error finds them again"
