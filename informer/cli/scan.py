"""`scan`: look once, and name every bad object."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence

from informer.checks.field_checks import UnseenPaths
from informer.cli import render, rules
from informer.cli.errors import one_line
from informer.cli.target import Target, open_target
from informer.degraded.scan import ScanReport, scan
from informer.objects import KubeObject
from informer.problems import Problem


async def run(options: argparse.Namespace) -> int:
    """Scan, or print the rules; returns the exit code: 0 clean, 1 bad objects.

    Raises:
        CommandError: it could not look.
    """
    async with open_target(options, verb="list") as target:
        if options.print_rules:
            print(rules.text(options.check, target.resource, target.crd, as_json=options.output == "json"))
            return 0
        return await _scan(options, target)


async def _scan(options: argparse.Namespace, target: Target) -> int:
    unseen = UnseenPaths(one.check for one in options.check)

    def look(obj: KubeObject) -> Sequence[Problem]:
        unseen.look_into(obj.raw)
        return ()

    report = await scan(target.source, checks=[*target.checks, look])
    by = _checked_by(options)
    if options.output == "table":
        target.announce()
        for line in render.table(report, target.resource, target.where, render.Style.of(sys.stdout), by=by):
            print(line)
    else:
        found = render.as_dict(
            report, target.resource, target.namespace, context=target.api.context, server=target.api.configuration.host
        )
        print(render.as_json(found) if options.output == "json" else render.as_yaml(found))
    if not (report.checked or report.unidentifiable):
        await target.explain_nothing()
    for note in _notes(report, unseen, target, checked=bool(by)):
        print(f"note: {note}", file=sys.stderr)
    return 1 if report.bad or report.unidentifiable else 0


def _checked_by(options: argparse.Namespace) -> str:
    """The checks in words, since "none of them bad" holds for them alone."""
    by = [render.count(len(options.check), "check")] if options.check else []
    by += ["the schema of the CRD"] if options.crd_schema else []
    by += [f"the schema in {one_line(options.crd_file)}"] if options.crd_file else []
    return " and ".join(by)


def _notes(report: ScanReport, unseen: UnseenPaths, target: Target, *, checked: bool) -> Sequence[str]:
    notes = []
    if not checked:
        notes.append("nothing was asked of the objects but that they are JSON; add --check KIND:FIELD or --crd-schema")
    elif report.checked:
        notes += [f"no object has a field {path}; if that is a surprise, check its spelling" for path in unseen.paths()]
    unjudged = target.by_schema.unjudged if target.by_schema else ()
    unjudged = [one for one in unjudged if one.startswith(f"{target.resource.version}: ")]
    if unjudged:
        shown = "; ".join(unjudged[:3]) + f"; and {len(unjudged) - 3} more" * (len(unjudged) > 3)
        notes.append(f"{len(unjudged)} parts of the schema were not checked: {shown}")
    return notes
