"""Builds the checks for the options `--check`, `--crd-schema` and `--crd-file`."""

import argparse
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from informer import checks
from informer._cli.errors import CommandError, explain, one_line
from informer._client.discovery import CRDS, document
from informer._client.http.transport import Transport
from informer._codec import kube_yaml
from informer._core.errors import ApiError
from informer._core.resource import Resource
from informer.checks._by_name import COMMA, KINDS, CheckOption
from informer.checks._crd_schema import SchemaCheck, as_stored

_USE_CHECK = "name each field to check instead, as in --check quantity:spec.size"


def parse_check(text: str, allow: Iterable[str] = ()) -> CheckOption:
    """Parse a `--check` value such as `duration:spec.nodeDrainTimeout`, with the `--allow` values that follow it.

    Raises:
        argparse.ArgumentTypeError: The value is malformed. The message shows the correct form.
    """
    kind, colon, path = text.partition(":")
    if not colon or kind not in KINDS:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a valid check; write a type, a colon and a field, such as"
            f" duration:spec.nodeDrainTimeout. The types are {', '.join(KINDS)}"
        )
    words = [word.replace(COMMA, ",") for value in allow for word in re.split(r"(?<!\\),", value)]
    try:
        return CheckOption.of(kind, path, words)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


async def fetch_crd(api: Transport, resource: Resource, server: str, *, for_rules: bool = False) -> Mapping[str, Any]:
    """Get the CRD of a resource from the API server. `for_rules` says that `--print-rules` needs it.

    Raises:
        CommandError: The resource has no CRD, or the request failed.
    """
    name = f"{resource.plural}.{resource.group}"
    advice = "--print-rules works only for custom resources" if for_rules else _USE_CHECK
    if not resource.group:
        raise CommandError(f"{resource} is built in and has no CRD; {advice}")
    try:
        return await document(api, f"{CRDS}/{name}")
    except ApiError as error:
        if error.status == 404:
            raise CommandError(
                f"{server} has no CRD {name}: the resource is built in, or from an aggregated server; {advice}"
            ) from None
        raise CommandError(f"{explain(error, server)}; or give the CRD as a file with --crd-file") from None


def read_crd(file: str, resource: Resource) -> Mapping[str, Any]:
    """Return the resource's CRD from a file, which may also contain other objects and Lists.

    Raises:
        CommandError: The file cannot be read, or does not contain that CRD.
    """
    try:
        found = [as_stored(crd) for crd in _crds(kube_yaml.load_all(Path(file).read_bytes()))]
    except (OSError, ValueError, RecursionError) as error:
        raise CommandError(f"cannot read {one_line(file)}: {one_line(error)}; give a CRD as YAML or JSON") from None
    if not found:
        raise CommandError(f"{one_line(file)} contains no CustomResourceDefinition; pass a file that has one")
    names = []
    for crd in reversed(found):  # As with `kubectl apply`, the last definition wins.
        match crd:
            case {"spec": {"group": resource.group, "names": {"plural": resource.plural}}}:
                return dict(crd)
            case {"metadata": {"name": str(name)}}:
                names.append(name)
    raise CommandError(
        f"the CRD in {one_line(file)} ({one_line(', '.join(sorted(names)) or 'no name')}) does not define {resource}; "
        f"pass a file with the CRD {resource.plural}.{resource.group}"
    )


def _crds(documents: list[Any]) -> Iterator[Any]:
    for one in documents:
        match one:
            case {"kind": "CustomResourceDefinition"}:
                yield one
            case {"kind": "CustomResourceDefinitionList", "items": list(items)}:  # Its items may omit `kind`.
                yield from items
            case {"items": list(items)}:
                yield from _crds(items)


def by_schema(crd: Mapping[str, Any], resource: Resource) -> SchemaCheck:
    """Return a check that validates objects against a CRD's schema.

    Raises:
        CommandError: The CRD is malformed or has no schema for the resource's version.
    """
    try:
        check = checks.schema(crd)
    except ValueError as error:
        raise CommandError(one_line(error)) from None
    if resource.version not in check.versions:  # Otherwise every object would be reported as invalid.
        known = one_line(", ".join(check.versions))
        raise CommandError(
            f"the CRD has no schema of version {resource.version}, only of {known}; name the resource with a version that both"
            f" the CRD and the server have, such as {resource.plural}.{one_line(check.versions[0])}.{resource.group}"
        )
    return check
