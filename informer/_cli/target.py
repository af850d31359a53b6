"""Connects to the cluster and resolves the options of `scan` and `watch` to a `ScanScope`."""

import argparse
import shlex
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import quote

from attrs import frozen

from informer._cli import checks, render
from informer._cli.errors import CommandError, explain, one_line
from informer._cli.field_types import with_field_types
from informer._cli.resource_names import resolve
from informer._client.connection import open_sender
from informer._client.connection.sender import Sender
from informer._client.discovery import document
from informer._client.lister_watcher import ApiListerWatcher
from informer._core.errors import ApiError, is_gone
from informer._core.resource import Resource, require_namespace
from informer.checks._crd_schema import SchemaCheck
from informer.checks._field_checks import Check


@frozen
class ScanScope:
    """The objects that `scan` or `watch` reads, and the checks that it applies to them.

    Attributes:
        api: The API client.
        cluster: The server's address and the kubeconfig context, for messages.
        resource: The resource to read.
        namespace: The namespace to read, or None for all namespaces.
        named: Whether the namespace came from `-n` instead of the kubeconfig context.
        source: The source that lists and watches the objects.
        crd: The resource's CRD if an option needs it, and otherwise empty.
        by_schema: The check for `--crd-schema` or `--crd-file`, or None.
        checks: All checks, including `by_schema`.
    """

    api: Sender
    cluster: str
    resource: Resource
    namespace: str | None
    named: bool
    source: ApiListerWatcher
    crd: Mapping[str, Any]
    by_schema: SchemaCheck | None
    checks: Sequence[Check]

    @property
    def where(self) -> str:
        """The namespace, or "the whole cluster", as a phrase for messages."""
        return "the whole cluster" if self.namespace is None else f"namespace {one_line(self.namespace)}"

    def announce(self) -> None:
        """Print the cluster's address to stderr, so that the user notices a clean result from the wrong cluster."""
        print(f"looking at {self.where} of {self.cluster}", file=sys.stderr, flush=True)

    async def explain_nothing(self) -> None:
        """Print to stderr why no object may have been found, since a misspelled namespace also gives an empty list.

        This tries to get the namespace. If the user lacks permission or the server has no namespaces, the note is
        less specific. Nothing is printed if all namespaces were read, or if the namespace given with `-n` exists.
        """
        if self.namespace is None:
            return
        exists = await _exists(self.api, self.namespace)
        note = f"{self.where} has no such objects; is the namespace spelled right?"
        if exists is False:
            hint = (
                "check its spelling"
                if self.named
                else "it comes from the kubeconfig context; name another with -n, or -A for all of them"
            )
            note = f"{self.cluster} has no {self.where}; {hint}"
        elif not self.named:
            note = f"{self.where} has no such objects; pass -n for another namespace, or -A for all of them"
        elif exists:
            return
        print(f"note: {note}", file=sys.stderr, flush=True)


@asynccontextmanager
async def open_scope(options: argparse.Namespace, *, verb: str) -> AsyncIterator[ScanScope]:
    """Connect to the cluster, resolve the resource, namespace and checks, and yield them.

    Raises:
        ConfigError: No usable kubeconfig or service account was found.
        CommandError: An option cannot be resolved, or a request failed, including a request inside the `async with`
            block.
    """
    async with open_sender(options.kubeconfig, options.context) as api:
        cluster = cluster_name(api)
        try:
            resource = await resolve(api, options.resource, verb=verb, server=cluster)
            crd: Mapping[str, Any] = {}
            if options.crd_file:
                crd = checks.read_crd(options.crd_file, resource)
            elif options.crd_schema or options.print_rules:
                crd = await checks.fetch_crd(api, resource, cluster, for_rules=options.print_rules)
            by_schema = checks.by_schema(crd, resource) if options.crd_file or options.crd_schema else None
            namespace = _namespace(options, api, resource)
            source = ApiListerWatcher(
                api.as_argument(),
                resource,
                namespace=namespace,
                label_selector=options.selector,
                field_selector=options.field_selector,
            )
            wanted = await with_field_types(api, resource, options.check) + ([by_schema] if by_schema else [])
            named = bool(options.namespace)
            yield ScanScope(api, cluster, resource, namespace, named, source, crd, by_schema, wanted)
        except ApiError as error:
            raise CommandError(explain(error, cluster)) from None


def cluster_name(api: Sender) -> str:
    """Return the server's address and the kubeconfig context, for messages."""
    user = f"context {api.context}" if api.context else "the account of this pod"
    return one_line(f"{api.server} ({user})")


def kubectl_hint(options: argparse.Namespace) -> str:
    """Return a sentence with the flags that kubectl needs to reach the same cluster, or "" if it needs none."""
    flags = [f"--{flag}={getattr(options, flag)}" for flag in ("kubeconfig", "context") if getattr(options, flag)]
    return f"To reach the same cluster, add these flags to each command: {one_line(shlex.join(flags))}" if flags else ""


def print_report(options: argparse.Namespace, report: Mapping[str, Any]) -> None:
    """Print a report as JSON or YAML. If its commands need flags to reach the same cluster, say so on a terminal."""
    print(render.as_json(report) if options.output == "json" else render.as_yaml(report), flush=True)
    hint = kubectl_hint(options)
    # A correct script appends the flags itself, and may parse stdout and stderr together.
    if hint and sys.stderr.isatty() and any(entry["commands"] for entry in report["bad"]):
        print(f"note: the commands in this report use kubectl's current context. {hint}", file=sys.stderr)


def _namespace(options: argparse.Namespace, api: Sender, resource: Resource) -> str | None:
    """Return the namespace to read, or None for all. As in kubectl, the default is that of the kubeconfig context.

    Raises:
        CommandError: The context's namespace is not a valid namespace name.
    """
    if options.all_namespaces or not resource.namespaced:
        return None
    if options.namespace:
        return str(options.namespace)
    try:
        require_namespace(api.namespace)
    except ValueError:
        impossible = f"the context's namespace {one_line(api.namespace)!r} is not a valid namespace name"
        raise CommandError(f"{impossible}; pass a namespace with -n, or use -A for all namespaces") from None
    return api.namespace


async def _exists(api: Sender, namespace: str) -> bool | None:
    try:
        await document(api, f"/api/v1/namespaces/{quote(namespace, safe='')}")
    except ApiError as error:
        # A server without namespaces also responds with 404, but does not name the namespace in it.
        return False if is_gone(error, namespace) else None
    return True
