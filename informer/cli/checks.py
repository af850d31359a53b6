"""The checks of a command: `--check KIND:FIELD`, and the schema of a CRD."""

from __future__ import annotations

import argparse
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, get_args

from attrs import evolve, frozen

from informer import checks
from informer.checks.crd_schema import SchemaCheck, as_stored
from informer.checks.field_checks import FieldCheck
from informer.checks.value_types import TypeName
from informer.cli.errors import CommandError, explain, one_line
from informer.client.discovery import document
from informer.client.lister_watcher import CallsApi
from informer.codec import kube_yaml
from informer.core.errors import ApiError
from informer.core.objects import KubeObject
from informer.core.problems import Problem
from informer.core.resource import Resource

UNKNOWN_FIELD = "no value is right for a field that the program does not know; rename or remove it"
_COMMA = "\\,"  # inside a word of --allow


def _required(path: str) -> FieldCheck:
    return FieldCheck(path, lambda _: None, "a value", nullable=False, required=True)


class _Absent(FieldCheck):
    """A field that must not be there, since a strict decoder does not know it."""

    __slots__ = ()

    def __call__(self, obj: KubeObject, /) -> Iterable[Problem]:
        return [evolve(problem, no_command=UNKNOWN_FIELD) for problem in super().__call__(obj)]


KINDS: Mapping[str, Callable[[str], FieldCheck]] = {
    "duration": checks.duration,
    "quantity": checks.quantity,
    "int-or-string": checks.int_or_string,
    "timestamp": checks.timestamp,
    **{name: partial(checks.of_type, name=name) for name in get_args(TypeName)},
    "required": _required,
    "absent": lambda path: _Absent(path, lambda _: "an unknown field", ""),
}


@frozen
class CheckOption:
    """One `--check`.

    Attributes:
        kind: one of `KINDS`.
        check: the check of that field.
    """

    kind: str
    check: FieldCheck

    @classmethod
    def of(cls, kind: str, path: str, allow: Sequence[str] = ()) -> CheckOption:
        """The check of a kind, which accepts the words of `allow` too.

        Raises:
            ValueError: the path cannot be read, or an enum has no words.
        """
        return cls(
            kind, checks.of_type(path, "enum", allow=allow) if kind == "enum" else KINDS[kind](path).allowing(allow)
        )

    @property
    def arguments(self) -> Sequence[str]:
        """The words of a command line that ask for it."""
        allow = [f"--allow={word.replace(',', _COMMA)}" for word in self.check.allow]
        return ["--check", f"{self.kind}:{self.check.path}", *allow]


def parse_check(text: str, allow: Iterable[str] = ()) -> CheckOption:
    """Read `duration:spec.nodeDrainTimeout`, and the values of each `--allow` that follows it.

    Raises:
        argparse.ArgumentTypeError: it is something else; the message shows the form.
    """
    kind, colon, path = text.partition(":")
    if not colon or kind not in KINDS:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a check; write KIND:FIELD, such as duration:spec.nodeDrainTimeout; kinds are {', '.join(KINDS)}"
        )
    words = [word.replace(_COMMA, ",") for value in allow for word in re.split(r"(?<!\\),", value)]
    try:
        return CheckOption.of(kind, path, words)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


async def fetch_crd(api: CallsApi, resource: Resource, server: str) -> Mapping[str, Any]:
    """The CRD of a resource, from the server.

    Raises:
        CommandError: there is none, or it may not be read.
    """
    name = f"{resource.plural}.{resource.group}"
    if not resource.group:
        raise CommandError(f"{resource} is built in and has no CRD; use --check KIND:FIELD instead")
    try:
        return await document(api, f"/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}")
    except ApiError as error:
        if error.status == 404:
            raise CommandError(
                f"{server} has no CRD {name}: the resource is built in, or from an aggregated server; use --check KIND:FIELD"
            ) from None
        raise CommandError(f"{explain(error, server)}; or give the CRD as a file with --crd-file") from None


def read_crd(file: str, resource: Resource) -> Mapping[str, Any]:
    """The CRD that `kubectl apply -f` would install for the resource: the file may hold other objects, and Lists of them.

    Raises:
        CommandError: the file cannot be read, or does not hold that CRD.
    """
    try:
        found = [as_stored(crd) for crd in _crds(kube_yaml.load_all(Path(file).read_bytes()))]
    except (OSError, ValueError, RecursionError) as error:
        raise CommandError(f"cannot read {one_line(file)}: {one_line(error)}; give a CRD as YAML or JSON") from None
    if not found:
        raise CommandError(f"{one_line(file)} holds 0 CustomResourceDefinitions; give a file with one")
    names = []
    for crd in reversed(found):  # the last one replaces the others
        match crd:
            case {"spec": {"group": resource.group, "names": {"plural": resource.plural}}}:
                return dict(crd)
            case {"metadata": {"name": str(name)}}:
                names.append(name)
    raise CommandError(
        f"the CRD in {one_line(file)} ({one_line(', '.join(sorted(names)) or 'no name')}) is not that of {resource}; "
        f"give the CRD {resource.plural}.{resource.group}"
    )


def _crds(documents: list[Any]) -> Iterator[Any]:
    for one in documents:
        match one:
            case {"kind": "CustomResourceDefinition"}:
                yield one
            case {"kind": "CustomResourceDefinitionList", "items": list(items)}:  # its items need no kind
                yield from items
            case {"items": list(items)}:
                yield from _crds(items)


def by_schema(crd: Mapping[str, Any], resource: Resource) -> SchemaCheck:
    """The check by a CRD's schema.

    Raises:
        CommandError: it has no schema, or the extra is not installed.
    """
    try:
        check = checks.schema(crd)
    except (ImportError, ValueError) as error:
        raise CommandError(one_line(error)) from None
    if resource.version not in check.versions:  # else every single object would be called bad
        known = one_line(", ".join(check.versions))
        raise CommandError(
            f"the CRD has no schema of version {resource.version}, only of {known}; name the resource with a version that both"
            f" the CRD and the server have, such as {resource.plural}.{one_line(check.versions[0])}.{resource.group}"
        )
    return check
