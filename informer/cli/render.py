"""Output for people and programs: tables, JSON and YAML, colours on a terminal only."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Sequence
from typing import Any, TextIO

from attrs import frozen

from informer.cli.unreadable import Unreadable
from informer.codec import kube_yaml
from informer.core import fix_commands
from informer.core.problems import excerpt
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.degraded.scan import ScanReport

_GAP = "   "
_CODES = {"bad": "31", "good": "32", "changed": "33", "dim": "2", "head": "1"}


@frozen
class Style:
    """Colours, or none: a pipe, a file, `NO_COLOR` (no-color.org) and a dumb terminal get plain text."""

    colours: bool

    @classmethod
    def of(cls, stream: TextIO) -> Style:
        """The style that suits a stream."""
        plain = bool(os.environ.get("NO_COLOR")) or os.environ.get("TERM") == "dumb"
        return cls(stream.isatty() and not plain)

    def __call__(self, role: str, text: str) -> str:
        """The text in the colour of its role."""
        return f"\x1b[{_CODES[role]}m{text}\x1b[0m" if self.colours and text else text


def count(number: int, one: str, many: str = "") -> str:
    """`1 object`, `2,000 objects`."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"


def table(report: ScanReport, resource: Resource, where: str, style: Style, *, by: str = "") -> Iterable[str]:
    """The lines for a person: a row per problem, the commands, and a sentence that sums up.

    Args:
        report: what was found.
        resource: of what.
        where: in which scope.
        style: colours or none.
        by: what the objects were checked by, in words.
    """
    if report.bad:
        yield from problem_rows(report.bad, resource, style)
        yield ""
        yield from _advice(report.bad, style)
        for entry in report.bad:
            if gap := fix_commands.gap(entry):
                yield f"  {excerpt(entry.key, 530)}: {gap}"
            if entry.terminating:
                yield f"  {excerpt(entry.key, 530)} {entry.termination}"
        yield ""
    yield style("bad" if report.bad or report.unidentifiable else "good", summary(report, resource, where, by))


def problem_rows(entries: Iterable[QuarantinedObject], resource: Resource, style: Style) -> Iterable[str]:
    """A table with a row per problem."""
    rows = [row for entry in entries for row in _rows(entry, namespaced=resource.namespaced)]
    return _columns(("NAMESPACE",) * resource.namespaced + ("NAME", "FIELD", "VALUE", "REASON"), rows, style)


def _advice(entries: Iterable[QuarantinedObject], style: Style) -> Iterable[str]:
    """Yield the `kubectl patch` commands under one heading, then the `kubectl edit` commands grouped by field."""
    patched: list[QuarantinedObject] = []
    patches: list[str] = []
    edits: dict[str, list[str]] = {}
    for entry in entries:
        advice = fix_commands.advice(entry)
        if advice.edit:
            edits.setdefault(advice.edit, []).extend(advice.commands)
        elif advice.commands:
            patched.append(entry)
            patches += advice.commands
    if patches:
        yield style("head", _how_to_run(patched, several=len(patches) > 1))
        yield from (f"  {command}" for command in patches)
    for fields, commands in edits.items():
        yield style("head", f"To fix them, correct {fields} with:")
        yield from (f"  {command}" for command in commands)


def _how_to_run(bad: Iterable[QuarantinedObject], *, several: bool) -> str:
    """The line above the commands. It has no example, since 10m is also a valid size, of a hundredth of a byte."""
    names = list(dict.fromkeys(name for entry in bad for name in fix_commands.variables(entry)))
    values = " ".join(f"{name}=...;" for name in names[:3])
    again = f", with `unset {' '.join(names)}` before the next one" if several else ""  # or it gets the same value
    return f"To fix them, put the right value in front, as in {values} and run{again}:"


def unreadable_table(found: Sequence[Unreadable], resource: Resource, style: Style) -> Iterable[str]:
    """The lines for a person about objects that the server itself cannot read."""
    first = 0 if resource.namespaced else 1
    rows = [(excerpt(one.namespace, 260), excerpt(one.name, 260), excerpt(one.reason, 1000))[first:] for one in found]
    yield from _columns(("NAMESPACE", "NAME", "REASON")[first:], rows, style)
    yield ""
    yield from (style("head", advice) for advice in dict.fromkeys(one.advice for one in found))
    yield from (f"  {command}" for one in found for command in one.commands if command.isprintable())
    yield ""
    yield style(
        "bad", f"the server cannot read {count(len(found), 'object')} of {resource}, and so fails to list the others"
    )


def summary(report: ScanReport, resource: Resource, where: str, by: str = "") -> str:
    """The result in one sentence."""
    found = f"{len(report.bad):,} of {count(report.checked, 'object')} of {resource} in {where} cannot be read as asked"
    if not report.bad:
        found = (
            f"{count(report.checked, 'object')} of {resource} in {where}, none of them bad{f' by {by}' if by else ''}"
        )
    if report.unidentifiable:
        found += f"; {count(report.unidentifiable, 'item')} without a usable key besides"
    return found


def as_dict(
    report: ScanReport, resource: Resource, namespace: str | None, *, context: str | None, server: str
) -> dict[str, Any]:
    """The whole report for a program."""
    return {
        "context": context,
        "server": server,
        "resource": str(resource),
        "kind": resource.kind,
        "namespace": namespace,
        "checked": report.checked,
        "unidentifiable": report.unidentifiable,
        "bad": [as_entry(entry) for entry in report.bad],
    }


def as_json(value: Any) -> str:
    """Indented JSON in ASCII."""
    return json.dumps(value, indent=2)


def as_yaml(*documents: Any) -> str:
    """YAML in ASCII, one document after the other."""
    return kube_yaml.dump(*documents).rstrip("\n")


def as_entry(entry: QuarantinedObject) -> dict[str, Any]:
    """One object of a report for a program."""
    return {
        "namespace": entry.namespace,
        "name": entry.name,
        "uid": entry.uid,
        "resourceVersion": entry.resource_version,
        "terminating": entry.terminating,
        "finalizers": list(entry.metadata.finalizers or ()),
        "problems": [
            {
                "field": problem.path_text,
                "path": list(problem.path),
                "value": problem.value,
                "reason": problem.reason,
                "expected": problem.expected,
            }
            for problem in entry.problems
        ],
        "commands": list(entry.fix_commands()),
        "note": fix_commands.gap(entry),
    }


def unreadable_entry(one: Unreadable) -> dict[str, Any]:
    """An entry of `bad` for an object of which only the name is known."""
    return {
        "namespace": one.namespace,
        "name": one.name,
        "uid": "",
        "resourceVersion": "",
        "terminating": False,
        "finalizers": [],
        "problems": [{"field": "", "path": [], "value": "", "reason": one.reason, "expected": ""}],
        "commands": list(one.commands),
        "note": one.advice,
    }


def _rows(entry: QuarantinedObject, *, namespaced: bool) -> Iterable[Sequence[str]]:
    name = excerpt(entry.name, 260) + " (terminating)" * entry.terminating
    for problem in entry.problems:
        expected = f" (expected: {problem.expected})" if problem.expected else ""
        row = (name, excerpt(problem.path_text, 400) or "-", problem.value or "-", problem.reason + expected)
        yield (excerpt(entry.namespace, 260), *row) if namespaced else row


def _columns(head: Sequence[str], rows: Iterable[Sequence[str]], style: Style) -> Iterable[str]:
    whole = [head, *rows]
    widths = [max(len(row[number]) for row in whole) for number in range(len(head) - 1)]
    for number, row in enumerate(whole):
        cells = [cell.ljust(width) for cell, width in zip(row, widths, strict=False)]
        line = _GAP.join([*cells, row[-1]])
        yield style("head", line) if number == 0 else line
