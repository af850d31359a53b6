"""Formats scan reports as tables, JSON and YAML."""

import json
import os
from collections.abc import Iterable, Sequence
from typing import Any, TextIO

from attrs import frozen

from informer._cli.unreadable import Unreadable
from informer._codec import kube_yaml
from informer._core.invalid import fix_commands
from informer._core.invalid.problems import excerpt
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.resource import Resource
from informer._degraded.scan import ScanReport

_GAP = "   "
_CODES = {"bad": "31", "good": "32", "changed": "33", "dim": "2", "head": "1"}


@frozen
class Style:
    """Colours text for a terminal. A pipe, a file, a dumb terminal or `NO_COLOR` (no-color.org) gives plain text."""

    colours: bool

    @classmethod
    def of(cls, stream: TextIO) -> Style:
        """Return the style for an output stream."""
        plain = bool(os.environ.get("NO_COLOR")) or os.environ.get("TERM") == "dumb"
        return cls(stream.isatty() and not plain)

    def __call__(self, role: str, text: str) -> str:
        """Return the text in the colour of a role, such as `bad` or `head`."""
        return f"\x1b[{_CODES[role]}m{text}\x1b[0m" if self.colours and text else text


def count(number: int, one: str) -> str:
    """Format a number with the singular or plural of a noun, such as `1 object` or `2,000 objects`."""
    return f"{number:,} {one if number == 1 else one + 's'}"


def table(
    report: ScanReport, resource: Resource, where: str, style: Style, *, by: str = "", hint: str = ""
) -> Iterable[str]:
    """Yield the lines of a scan's default output: a row per problem, the fix commands and a summary.

    Args:
        report: The result of the scan.
        resource: The resource that was scanned.
        where: The namespace or "the whole cluster", as a phrase.
        style: The colours to use.
        by: The checks that were applied, as a phrase.
        hint: A line to show before the fix commands.
    """
    if report.bad:
        yield from problem_rows(report.bad, resource, style)
        yield ""
        if hint:
            yield style("head", hint)
        yield from _advice(report.bad, style)
        for entry in report.bad:
            if gap := fix_commands.gap(entry):
                yield f"  {excerpt(entry.key, 530)}: {gap}"
            if entry.terminating:
                yield f"  {excerpt(entry.key, 530)} {entry.termination}"
        yield ""
    yield style("bad" if report.bad or report.unidentifiable else "good", summary(report, resource, where, by))


def problem_rows(entries: Iterable[QuarantinedObject], resource: Resource, style: Style) -> Iterable[str]:
    """Return the lines of a table with one row per problem."""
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
    """Return the heading of the patch commands, which tells the user to set the shell variables that they read.

    It shows no example value, because a user might paste it into a field of another type. The duration `10m` is also
    a valid quantity, which means 0.01.
    """
    names = list(dict.fromkeys(name for entry in bad for name in fix_commands.variables(entry)))
    assignments = "; ".join(f"{name}=..." for name in names[:3])
    # Without `unset`, the next command would silently reuse the value.
    again = f", with `unset {' '.join(names)}` before the next one" if several else ""
    # As a prefix of the command, an assignment would take effect only after the shell has expanded the arguments.
    return f"To fix an object, run `{assignments}` with the correct value on a line of its own. Then run its command{again}:"


def unreadable_table(found: Sequence[Unreadable], resource: Resource, style: Style, *, hint: str = "") -> Iterable[str]:
    """Yield the lines of the report on objects that the API server itself cannot read."""
    first = 0 if resource.namespaced else 1
    rows = [(excerpt(one.namespace, 260), excerpt(one.name, 260), excerpt(one.reason, 1000))[first:] for one in found]
    yield from _columns(("NAMESPACE", "NAME", "REASON")[first:], rows, style)
    yield ""
    yield from (style("head", advice) for advice in dict.fromkeys(one.advice for one in found))
    if hint and any(one.commands for one in found):
        yield style("head", hint)
    yield from (f"  {command}" for one in found for command in one.commands if command.isprintable())
    yield ""
    yield style(
        "bad", f"the server cannot read {count(len(found), 'object')} of {resource}, and so fails to list the others"
    )


def summary(report: ScanReport, resource: Resource, where: str, by: str = "") -> str:
    """Return the result of a scan in one sentence."""
    scanned = f"{count(report.checked, 'object')} of {resource} in {where}"
    if report.bad:
        found = f"{len(report.bad):,} of {scanned} {'is' if len(report.bad) == 1 else 'are'} invalid"
    else:
        found = f"scanned {scanned}, and none is invalid" + (f" (validated with {by})" if by else "")
    if report.unidentifiable:
        found += f"; {count(report.unidentifiable, 'item')} could not be checked for lack of a valid name"
    return found


def as_dict(
    report: ScanReport, resource: Resource, namespace: str | None, *, context: str | None, server: str
) -> dict[str, Any]:
    """Return the report for `-o json` and `-o yaml`."""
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
    """Format a value as indented, ASCII-only JSON."""
    return json.dumps(value, indent=2)


def as_yaml(*documents: Any) -> str:
    """Format values as consecutive, ASCII-only YAML documents."""
    return kube_yaml.dump(*documents).rstrip("\n")


def as_entry(entry: QuarantinedObject) -> dict[str, Any]:
    """Return one item of the list `bad` in the JSON report."""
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
    """Return the item of the JSON report's `bad` for an object that the API server cannot read, which has only a name."""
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
