"""The target of a command: a resource in some namespaces of a cluster, with the checks from the command line."""

from __future__ import annotations

import argparse
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from attrs import frozen

from informer.checks.crd_schema import SchemaCheck
from informer.checks.field_checks import Check
from informer.cli import checks
from informer.cli.errors import CommandError, explain, one_line
from informer.cli.resource_names import resolve
from informer.client.connection import connect
from informer.client.discovery import document
from informer.client.lister_watcher import ApiListerWatcher
from informer.core.errors import ApiError, is_gone
from informer.core.resource import Resource, require_namespace

if TYPE_CHECKING:
    from informer.client.connection.client import ConnectedClient


@frozen
class ScanScope:
    """The resource that `scan` and `watch` look at, and how.

    Attributes:
        api: the client.
        cluster: its server and context, for messages.
        resource: what to look at.
        namespace: where; None for all of them.
        named: the namespace was named on the command line, and does not come from the context.
        source: lists and watches it.
        crd: the CRD that was asked for.
        by_schema: the check by its schema; None when that was not asked for.
        checks: all checks.
    """

    api: ConnectedClient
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
        """The scope in words."""
        return "the whole cluster" if self.namespace is None else f"namespace {one_line(self.namespace)}"

    def announce(self) -> None:
        """Say on stderr whose answer it is: "none of them bad" in another cluster is no answer."""
        print(f"looking at {self.where} of {self.cluster}", file=sys.stderr, flush=True)

    async def explain_nothing(self) -> None:
        """Say on stderr why there may be no object, since a misspelt namespace is empty, too.

        The server is asked whether the namespace exists; many users may not ask that, and some servers have no namespaces.
        """
        if self.namespace is None:
            return
        exists = await _exists(self.api, self.namespace)
        note = f"{self.where} has none; is the namespace spelled right?"
        if exists is False:
            hint = (
                "check its spelling"
                if self.named
                else "it is the context's; name another with -n, or -A for all of them"
            )
            note = f"{self.cluster} has no {self.where}; {hint}"
        elif not self.named:
            note = f"{self.where} has none, and no namespace was named; -A looks into all of them"
        elif exists:
            return
        print(f"note: {note}", file=sys.stderr, flush=True)


@asynccontextmanager
async def open_scope(options: argparse.Namespace, *, verb: str) -> AsyncIterator[ScanScope]:
    """Connect, and ask the cluster what the options mean.

    Raises:
        ConfigError: there is no cluster to connect to.
        CommandError: there is no such thing, or the server refuses; also while the context is open.
    """
    async with connect(options.kubeconfig, options.context) as api:
        cluster = cluster_name(api)
        try:
            resource = await resolve(api, options.resource, verb=verb, server=cluster)
            crd: Mapping[str, Any] = {}
            if options.crd_file:
                crd = checks.read_crd(options.crd_file, resource)
            elif options.crd_schema or options.print_rules:
                crd = await checks.fetch_crd(api, resource, cluster)
            by_schema = checks.by_schema(crd, resource) if options.crd_file or options.crd_schema else None
            namespace = _namespace(options, api, resource)
            source = ApiListerWatcher(
                api,
                resource,
                namespace=namespace,
                label_selector=options.selector,
                field_selector=options.field_selector,
            )
            wanted = [one.check for one in options.check] + ([by_schema] if by_schema else [])
            named = bool(options.namespace)
            yield ScanScope(api, cluster, resource, namespace, named, source, crd, by_schema, wanted)
        except ApiError as error:
            raise CommandError(explain(error, cluster)) from None


def cluster_name(api: ConnectedClient) -> str:
    """The server and the context, for messages."""
    user = f"context {api.context}" if api.context else "the account of this pod"
    return one_line(f"{api.configuration.host} ({user})")


def _namespace(options: argparse.Namespace, api: ConnectedClient, resource: Resource) -> str | None:
    """The namespace to look into; None for all. As kubectl: the context's, unless one is named, or all are.

    Raises:
        CommandError: the context's is none that could be.
    """
    if options.all_namespaces or not resource.namespaced:
        return None
    if options.namespace:
        return str(options.namespace)
    try:
        require_namespace(api.namespace)
    except ValueError:
        impossible = f"the context's namespace is {one_line(api.namespace)!r}, which no namespace can be called"
        raise CommandError(f"{impossible}; name one with -n, or -A for all of them") from None
    return api.namespace


async def _exists(api: ConnectedClient, namespace: str) -> bool | None:
    try:
        await document(api, f"/api/v1/namespaces/{quote(namespace, safe='')}")
    except ApiError as error:
        # A server without namespaces answers 404 to every path; only one that has them names the one it misses.
        return False if is_gone(error, namespace) else None
    return True
