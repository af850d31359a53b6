"""The `scan` command, which lists a resource once and reports every invalid object."""

import argparse
import shlex
import sys
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress

from informer._cli import render, rules
from informer._cli.checks import fetch_crd
from informer._cli.errors import CommandError, explain_list, one_line
from informer._cli.model import find_model, reading
from informer._cli.target import ScanScope, kubectl_hint, open_scope, print_report
from informer._cli.unreadable import Search
from informer._core.errors import ApiError
from informer._core.invalid.problems import Problem, path_text
from informer._core.objects import KubeObject
from informer._degraded.scan import ScanReport, scan
from informer._listerwatcher.storage_errors import is_storage_error, with_first_cause
from informer.checks._by_name import CheckOption
from informer.checks._crd_schema import open_places, version_schema
from informer.checks._field_checks import UnseenPaths, parsed


async def run(options: argparse.Namespace) -> int:
    """Run the scan, or print the rules for `--print-rules`.

    Return 1 if an object is invalid, has no usable key or cannot be read by the API server, and otherwise 0.

    Raises:
        CommandError: An option cannot be resolved, the objects could not be listed, or no rule could be built.
    """
    model = None if options.model is None else find_model(options.model)
    async with open_scope(options, verb="list") as scope:
        if options.print_rules:
            hint = kubectl_hint(options)
            if hint and options.output != "json":
                print(f"# {hint}")
            print(rules.text(options.check, scope.resource, scope.crd, as_json=options.output == "json"))
            if options.crd_file:
                await _warn_of_deleted_rules(options, scope)
            return 0
        try:
            return await _scan(options, scope, model)
        except ApiError as error:
            if not is_storage_error(error):
                raise CommandError(explain_list(error, scope.cluster)) from None
            return await _name_unreadable(options, scope, error)


async def _warn_of_deleted_rules(options: argparse.Namespace, scope: ScanScope) -> None:
    """Print a note if the patch, which is built for the CRD in a file, would delete rules of the cluster's CRD."""
    patch = rules.make(options.check, scope.resource, scope.crd).patch
    if not patch:
        return
    try:
        installed = await fetch_crd(scope.api, scope.resource, scope.cluster)
    except CommandError:
        risk = "may delete rules of the cluster's CRD, which could not be read"
        advice = "check that the file matches it"
    else:
        deleted = rules.deleted_by(patch, installed)
        if not deleted:
            return
        risk = f"would delete rules that only the cluster's CRD has ({one_line('; '.join(deleted))})"
        advice = "for a patch that keeps them, omit --crd-file"
    print(f"note: the patch {risk}; {advice}", file=sys.stderr)


def _unchecked_maps(asked: Iterable[CheckOption]) -> list[CheckOption]:
    """Return a `required` check for each map of labels or annotations of which only a key is required.

    `required` ignores a field whose parent is absent. That suits an optional section of a spec, but whoever requires a
    label also means the objects that have no labels at all.
    """
    required = [tuple(parsed(one.check).steps) for one in asked if one.kind == "required"]
    parents = dict.fromkeys(steps[:-1] for steps in required if steps[:-1] not in required)
    maps = [steps for steps in parents if steps[-2:] in {("metadata", "labels"), ("metadata", "annotations")}]
    return [CheckOption.of("required", path_text(steps), ()) for steps in maps]


async def _scan(options: argparse.Namespace, scope: ScanScope, model: object) -> int:
    unseen = UnseenPaths(one.check for one in options.check)
    maps = _unchecked_maps(options.check)
    skipped: Counter[str] = Counter()

    def look(obj: KubeObject) -> Sequence[Problem]:
        unseen.look_into(obj.raw)
        with suppress(ValueError):  # The user's own checks report invalid JSON.
            skipped.update(one.check.path for one in maps if any(one.check(obj)))
        return ()

    with reading(model, scope.resource) as reader:
        checks = [*scope.checks, look]
        report = await scan(
            scope.source,
            checks=checks,
            decode=reader,
            request_timeout=options.request_timeout,
            page_size=options.chunk_size,
        )
    by = _checked_by(options)
    style = render.Style.of(sys.stdout)
    table = render.table(report, scope.resource, scope.where, style, by=by, hint=kubectl_hint(options))
    _print(options, scope, table, report)
    if not (report.checked or report.unidentifiable):
        await scope.explain_nothing()
    for note in _notes(report, unseen, scope, checked=bool(by)):
        print(f"note: {note}", file=sys.stderr)
    for path, count in skipped.items():
        objects, check = render.count(count, "object"), shlex.quote(f"required:{path}")
        print(f"note: `required` skipped {objects} without {path}; add --check {check}", file=sys.stderr)
    return 1 if report.bad or report.unidentifiable else 0


async def _name_unreadable(options: argparse.Namespace, scope: ScanScope, error: ApiError) -> int:
    search = Search(scope.api, scope.resource, scope.namespace, options.request_timeout, options.chunk_size)
    await search.run(error)
    found = [one for _, one in sorted(search.found.items())]
    if not found:
        advice = "try again in a minute" if scope.namespace is None else "the cause may be in another namespace: try -A"
        outcome = search.unfinished or f"each object in {scope.where} can be read now; {advice}"
        raise CommandError(f"{one_line(with_first_cause(error))}, says {scope.cluster}; {outcome}")
    table = render.unreadable_table(found, scope.resource, render.Style.of(sys.stdout), hint=kubectl_hint(options))
    _print(options, scope, table, ScanReport(len(found), (), 0), bad=[render.unreadable_entry(one) for one in found])
    if search.unfinished:
        print(f"note: there may be more: {search.unfinished}", file=sys.stderr)
    print("note: the other objects were not checked; scan again once these are fixed", file=sys.stderr)
    return 1


def _print(
    options: argparse.Namespace, scope: ScanScope, table: Iterable[str], report: ScanReport, **members: object
) -> None:
    """Print the table, or for `-o json` and `-o yaml` the report, in which `members` override top-level fields."""
    if options.output == "table":
        scope.announce()
        print(*table, sep="\n")
        return
    context, server = scope.api.context, scope.api.server
    found = render.as_dict(report, scope.resource, scope.namespace, context=context, server=server) | members
    print_report(options, found)


def _checked_by(options: argparse.Namespace) -> str:
    """Describe the checks that were applied, so that a clean result does not claim more than was checked."""
    by = [render.count(len(options.check), "check")] if options.check else []
    by += ["the schema of the CRD"] if options.crd_schema else []
    by += [f"the schema in {one_line(options.crd_file)}"] if options.crd_file else []
    by += [f"the model {one_line(options.model)}"] if options.model else []
    return " and ".join(by)


def _notes(report: ScanReport, unseen: UnseenPaths, scope: ScanScope, *, checked: bool) -> Sequence[str]:
    notes = []
    if not checked:
        notes.append("the objects were only checked for being valid JSON; add --check TYPE:FIELD or --crd-schema")
    elif report.checked:
        notes += [f"no object has a field {path}; if that is a surprise, check its spelling" for path in unseen.paths()]
    unjudged = scope.by_schema.unjudged if scope.by_schema else ()
    unjudged = [one for one in unjudged if one.startswith(f"{scope.resource.version}: ")]
    if unjudged:
        shown = "; ".join(unjudged[:3]) + f"; and {len(unjudged) - 3} more" * (len(unjudged) > 3)
        notes.append(f"{render.count(len(unjudged), 'part')} of the schema could not be checked: {shown}")
    if scope.by_schema and report.checked and not report.bad:
        places = [
            path_text(path) or "the object" for path in open_places(version_schema(scope.crd, scope.resource.version))
        ]
        shown = one_line(", ".join(places[:3])) + f" and {len(places) - 3:,} more" * (len(places) > 3)
        notes.append(
            (
                f"the schema accepts any string or any value at {shown}, so these fields were not validated; "
                if places
                else ""
            )
            + "a controller may reject values that the schema accepts, so pass its error with --error, or a stricter CRD with --crd-file"
        )
    return notes
