"""The `scan --error` command. It supplies `informer._cli.diagnosis` with data from the cluster and prints the result."""

import argparse
import io
import os
import shlex
import signal
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from informer._cli import render
from informer._cli.checks import fetch_crd
from informer._cli.diagnosis import mentions
from informer._cli.diagnosis.clues import Clues
from informer._cli.diagnosis.conventions import is_any_field
from informer._cli.diagnosis.evidence import About
from informer._cli.diagnosis.findings import Finding, Verdict
from informer._cli.diagnosis.log import MAX_ERRORS, Log
from informer._cli.diagnosis.plan import Plan, is_named
from informer._cli.diagnosis.survey import Diagnosis, Survey, diagnose
from informer._cli.errors import CommandError, explain, explain_list, one_line
from informer._cli.resource_names import resolve
from informer._cli.target import cluster_name, kubectl_hint, print_report
from informer._client.connection import open_sender
from informer._client.discovery import Discovery, Kind
from informer._client.http.transport import Transport
from informer._client.lister_watcher import ApiListerWatcher
from informer._core.errors import ApiError
from informer._core.invalid.problems import excerpt, path_text
from informer._core.resource import Resource, built_in_kind
from informer._core.structural_schema import Schema
from informer._degraded.scan import ScanReport
from informer._listerwatcher.storage_errors import is_storage_error
from informer.checks._by_name import CheckOption
from informer.checks._crd_schema import version_schema


async def run(options: argparse.Namespace) -> int:
    """Run the search, and return the exit code.

    The code is 1 if an object is invalid or has no usable key, and otherwise 2 if the search was incomplete. In all
    other cases it is 0, even if objects are reported as possible causes.

    Raises:
        CommandError: The input has no recognized error, nothing could be listed, or a request that the whole search
            depends on failed.
    """
    log = _read(options.error)
    async with open_sender(options.kubeconfig, options.context) as api:
        search = _Search(api, cluster_name(api), options)
        try:
            await search.run(log.errors)
        except ApiError as error:
            raise CommandError(explain(error, search.cluster)) from None
        if options.output == "table":
            print(f"looking at {search.where} of {search.cluster}", file=sys.stderr, flush=True)
            print(*_table(log, search, render.Style.of(sys.stdout)), sep="\n", flush=True)
        else:
            report = _as_dict(log, search, api.context, api.server)
            print_report(options, report)
    for note in _notes(log, search):
        print(f"note: {note}", file=sys.stderr)
    total = search.total
    return 1 if total.bad or total.unidentifiable else 0 if search.complete and not log.more else 2


def _read(text: str) -> Log:
    if text != "-":
        log = Log.read(io.BytesIO(os.fsencode(text)))
    elif sys.stdin is None:
        raise CommandError(
            "standard input is closed, so `--error -` has no log to read; pipe the log in, or pass its text to --error"
        )
    else:
        if sys.stdin.isatty():
            print("paste the error, then press Ctrl-D", file=sys.stderr, flush=True)
        with _interruptible():
            log = Log.read(sys.stdin.buffer)
    if log.errors:
        return log
    if os.path.isfile(text):  # noqa: PTH113 - unlike Path.is_file(), it does not raise for a very long string
        raise CommandError(
            f"--error takes the error text, not a file name; to read this file, use --error - < {shlex.quote(one_line(text))}"
        )
    skipped = f" ({render.count(log.skipped, 'line')} over 1 MB skipped)" if log.skipped else ""
    raise CommandError(
        f"found no error of a decoder (Go, Jackson, serde) in that text{skipped}, so nothing was searched; give the whole line,"
        " or the whole log with --error - (after a crash: kubectl logs --previous); for Python's \"Invalid value for `containers`,"
        ' must not be `None`", name the kind and the field: scan pods -A --check required:spec.containers; for any other error,'
        " try scan RESOURCE -A --crd-schema, or a check of one field, such as --check quantity:spec.size"
    )


@contextmanager
def _interruptible() -> Iterator[None]:
    """Let Ctrl-C interrupt a blocking read. asyncio's SIGINT handler only cancels the task, which cannot react then."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


class _Search:
    """One search of a cluster for the objects that cause the errors of a log.

    Attributes:
        errors: The errors of the log, with the kinds that discovery has identified in their records.
        found: The diagnosis of each resource that could be listed.
        not_listed: The reason for each resource that could not be listed and each API group whose discovery failed.
        without_schema: The resources whose CRD could not be read.
        unknown_field: For each error, whether it is about a missing field that a resource's CRD and objects lack.
            Resources without objects or without a CRD are left out.
    """

    def __init__(self, api: Transport, cluster: str, options: argparse.Namespace) -> None:
        self._api, self.cluster, self.options = api, cluster, options
        self.errors: Sequence[Clues] = ()
        self.found: list[Diagnosis] = []
        self.not_listed: dict[str, str] = {}
        self.plan = Plan()
        self.without_schema: list[str] = []
        self.unknown_field: dict[Clues, dict[Resource, bool]] = {}

    @property
    def where(self) -> str:
        return f"namespace {one_line(self.options.namespace)}" if self.options.namespace else "the whole cluster"

    @property
    def complete(self) -> bool:
        """Whether the cluster has every kind that the errors name, and every resource could be listed."""
        return not (self.not_listed or self.plan.missing)

    @property
    def wrong_cluster(self) -> str:
        return (
            f"{self.cluster} has no kind {_some(self.plan.missing)}: the error is probably from another cluster (--context);"
            " if only the program's type has that name, name the RESOURCE"
        )

    @property
    def total(self) -> ScanReport:
        reports = [one.report for one in self.found]
        bad = tuple(entry for report in reports for entry in report.bad)
        return ScanReport(sum(one.checked for one in reports), bad, sum(one.unidentifiable for one in reports))

    async def run(self, errors: Sequence[Clues]) -> None:
        self.plan = await self._plan(errors)
        try:
            for number, (resource, asked) in enumerate(self.plan.errors.items(), 1):
                _progress(f"{number} of {len(self.plan.errors)}: {one_line(resource)}")
                await self._search(resource, asked)
        finally:
            _progress("")
        if not self.found:
            nothing = f"{self.cluster} has no custom resources, and built-in kinds were not searched; name the RESOURCE"
            raise CommandError(
                next(iter(self.not_listed.values()), self.wrong_cluster if self.plan.missing else nothing)
            )

    async def _plan(self, errors: Sequence[Clues]) -> Plan:
        if self.options.resource:
            resource = await resolve(self._api, self.options.resource, server=self.cluster)
            return await self._plan_for_resource(errors, resource)
        return await self._plan_for_cluster(errors)

    async def _plan_for_resource(self, errors: Sequence[Clues], resource: Resource) -> Plan:
        # The user's RESOURCE outweighs any other kind that a record only mentions.
        kind = Kind(resource.group, resource.version, resource.plural, resource.kind, resource.namespaced)
        self.errors = mentions.resolve(errors, [kind])
        needs_discovery = not all(is_named(resource, clues) for clues in errors)
        kinds = await _listable_kinds(Discovery(self._api)) if needs_discovery else []
        return Plan.for_resource(self.errors, resource, kinds)

    async def _plan_for_cluster(self, errors: Sequence[Clues]) -> Plan:
        discovery = Discovery(self._api)
        kinds = await _listable_kinds(discovery)
        self.errors = mentions.resolve(errors, kinds)
        plan = Plan.for_cluster(errors, kinds)
        if plan.everywhere:
            self.not_listed |= {group: explain(error, self.cluster) for group, error in discovery.failures.items()}
        return plan

    async def _search(self, resource: Resource, asked: Sequence[tuple[Clues, About]]) -> None:
        source = ApiListerWatcher(
            self._api.as_argument(),
            resource,
            namespace=self.options.namespace if resource.namespaced else None,
            label_selector=self.options.selector,
            field_selector=self.options.field_selector,
        )
        schema = await self._schema(resource)
        surveys = [Survey(clues, about, resource, schema or {}) for clues, about in asked]
        try:
            self.found.append(await diagnose(source, surveys, self.options.request_timeout, self.options.chunk_size))
        except ApiError as error:
            message = explain_list(error, self.cluster)
            if error.status == 401 or error.reason == "ConnectionError":  # Every other resource would fail, too.
                raise CommandError(message) from None
            self.not_listed[str(resource)] = message
            if is_storage_error(error):
                self.not_listed[str(resource)] += (
                    f"; kube-informer scan {resource} -A names the objects that it cannot read"
                )
        else:
            if schema is None and self.found[-1].report.checked:
                self.without_schema.append(str(resource))
            if schema and self.found[-1].report.checked:
                for (clues, about), survey in zip(asked, surveys, strict=True):
                    if about is not About.ANOTHER_KIND:
                        self.unknown_field.setdefault(clues, {})[resource] = survey.misses_an_unknown_field()

    async def _schema(self, resource: Resource) -> Schema | None:
        if built_in_kind(resource):
            return {}
        try:
            return version_schema(await fetch_crd(self._api, resource, self.cluster), resource.version)
        except CommandError:
            return None


def _progress(text: str) -> None:
    if sys.stderr.isatty():
        print(f"\r\x1b[K{text[:79]}", end="", file=sys.stderr, flush=True)


def _some(names: Sequence[str]) -> str:
    return one_line(", ".join(names[:3])) + f" and {len(names) - 3} more" * (len(names) > 3)


def _scan(resource: Resource, options: argparse.Namespace, checks: Sequence[CheckOption] = ()) -> str:
    """Return a `scan` command for one resource, with the namespace, cluster, selectors and page size of this search."""
    words = ["kube-informer", "scan", str(resource)]
    words += ["-n", options.namespace] if options.namespace else ["-A"]
    for flag in ("kubeconfig", "context", "selector", "field-selector", "chunk-size"):
        if value := getattr(options, flag.replace("-", "_")):
            words += [f"--{flag}", str(value)]
    return shlex.join([*words, *(word for option in checks for word in option.arguments)])


def _how_to_decide(finding: Finding, resource: Resource, options: argparse.Namespace) -> str:
    if finding.verdict is Verdict.KIND_IN_DOUBT and options.resource:
        return "The error names another kind of this cluster; leave out the RESOURCE to search that one."
    if finding.verdict is Verdict.KIND_IN_DOUBT:
        return f"If the program that logs the error reads this kind, repeat the search with its name: {_scan(resource, options)} --error ..."
    field = excerpt(path_text(finding.steps), 400)
    if is_any_field(finding.steps):  # A check of `spec[*]` would reject the valid fields as well.
        return (
            f"The error names only {finding.steps[0]}, so the invalid field may not be listed. "
            "Compare the objects with the program's types or manual, and use kubectl edit."
        )
    if finding.option is None:
        return f"Look up what the program's types or manual allow in {field}. If this value is not allowed, use kubectl edit."
    rule = {"absent": "do not have", "required": "require"}.get(finding.option.kind)
    rule = rule or f"ask for {finding.option.check.expected} in"
    return f"If the program's types or manual {rule} {field}, get the fix commands with: {_scan(resource, options, [finding.option])}"


def _table(log: Log, search: _Search, style: render.Style) -> Iterator[str]:
    yield from (f"understood: {clues}" for clues in search.errors)
    yield ""
    for found in search.found:
        if found.report.bad or found.report.unidentifiable:
            yield from render.table(
                found.report, found.resource, search.where, style, hint=kubectl_hint(search.options)
            )
            if found.options:
                yield style(
                    "head",
                    "To repeat this check, run the following command. Add --print-rules for rules that reject such values:",
                )
                yield f"  {_scan(found.resource, search.options, found.options)}"
            yield ""
    for found in search.found:
        if found.possible:
            yield style(
                "changed",
                f"Possible causes in {found.resource} (the error is not specific enough to be sure, so no fix command is shown):",
            )
            yield from render.problem_rows(found.possible, found.resource, style)
            yield style("head", "To decide:")
            yield from dict.fromkeys(f"  {_how_to_decide(one, found.resource, search.options)}" for one in found.doubts)
            yield ""
    total, possible = search.total, sum(len(found.possible) for found in search.found)
    what = search.found[0].resource if len(search.found) == 1 else render.count(len(search.found), "resource")
    result = (
        f"{len(total.bad):,} invalid"
        if total.bad
        else "none confirmed as invalid"
        if possible
        else "none fits the error"
    )
    summary = f"searched {render.count(total.checked, 'object')} of {what} in {search.where}: {result}"
    summary += f", {possible:,} possible" * bool(possible)
    summary += f"; {len(search.not_listed):,} could not be listed" * bool(search.not_listed)
    summary += f"; the cluster has no kind {_some(search.plan.missing)}" * bool(search.plan.missing)
    summary += "; more errors were not searched for" * log.more
    yield style("bad" if total.bad else "changed" if possible or not search.complete or log.more else "good", summary)


def _as_dict(log: Log, search: _Search, context: str | None, server: str) -> Mapping[str, Any]:
    """Return the JSON report.

    `resource` and `kind` name the only resource that was searched, or the only one with invalid objects. If there is
    no such resource, they are None.
    """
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
            "errors": [clues.understood() for clues in search.errors],
            "checks": [
                {"resource": str(found.resource), "arguments": list(option.arguments)}
                for found in search.found
                for option in found.options
            ],
            "notListed": search.not_listed,
            "missingKinds": search.plan.missing,
            "skippedLines": log.skipped,
            "moreErrors": log.more,
        }
    )


def _not_searched(log: Log, search: _Search) -> Iterator[str]:
    """Yield notes on where the invalid value could still be, and how to search there."""
    options = search.options
    left = ["built-in kinds" if search.plan.everywhere else "other kinds"]
    left += ["other namespaces"] * bool(options.namespace)
    left += ["objects outside the selectors"] * bool(options.selector or options.field_selector)
    yield f"not searched: {', '.join(left)}, labels and annotations, and text inside a value, such as a file in a ConfigMap"
    steps = ["leave out -n and the selectors"] * (len(left) > 1)
    steps += ["name a kind that the program reads: scan pods --error ..."]
    if any(clues.value for clues in log.errors):
        steps += ["look for the value: kubectl get configmaps,RESOURCE -A -o yaml | grep -F VALUE"]
    yield f"if the program has stopped logging the error, the object has been fixed or deleted; if not, {'; or '.join(steps)}"


def _older_crds(search: _Search) -> Iterator[str]:
    """Yield a note for each missing field that no CRD and no object has, among those that the error may be about."""
    for clues, resources in search.unknown_field.items():
        if all(resources.values()):
            yield (
                f"the program requires the field {excerpt(path_text(clues.trail), 400)}, but neither the objects nor the"
                f" CRD of {_some([*map(str, resources)])} have it: the CRD may be older than the controller. Install the"
                " CRD of the controller's version first, because the API server prunes a field that the CRD does not declare"
            )


def _notes(log: Log, search: _Search) -> Iterator[str]:
    if log.skipped:
        yield f"skipped {render.count(log.skipped, 'line')} of more than 1 MB"
    if log.more:
        yield f"the log has more than {MAX_ERRORS} different errors; only the first were searched for"
    if search.plan.missing:
        yield search.wrong_cluster
    if search.plan.elsewhere:
        yield f"the log names {_some([*map(str, search.plan.elsewhere)])}, which was not searched; leave out the RESOURCE"
    if search.without_schema:
        yield f"could not read the CRD of {_some(search.without_schema)}; its schema would help to confirm or rule out possible causes"
    yield from (f"could not list {one_line(name)}: {reason}" for name, reason in search.not_listed.items())
    yield from _older_crds(search)
    if not search.total.bad and not search.plan.missing:
        yield from _not_searched(log, search)
    for found in search.found:
        if found.incomplete:
            yield f"more objects of {found.resource} are possible causes than are shown; narrow the search with -n or -l"
        if found.report.bad and not found.options:
            yield f"no --check can detect what is wrong with these {found.resource.plural}; to find them again, repeat this command"


async def _listable_kinds(discovery: Discovery) -> list[Kind]:
    return [kind for kinds in await discovery.everything() for kind in kinds if "list" in kind.verbs]
