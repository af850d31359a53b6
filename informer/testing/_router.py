"""Request dispatch: faults come first, then authentication, then authorization, and then the verb's handler."""

import json
from collections.abc import Collection, Mapping

from attrs import Factory, define

from informer._core.resource import Resource
from informer.resources import API_SERVICES, CUSTOM_RESOURCE_DEFINITIONS
from informer.testing._apiserver import api_errors, discovery
from informer.testing._apiserver.exchange import Exchange
from informer.testing._apiserver.objects import Objects, Served, Subresource
from informer.testing._apiserver.requests import RecordedRequest
from informer.testing._apiserver.verbs import Verbs
from informer.testing._apiserver.watches import WatchServer
from informer.testing.faults import Faults, Match, match

USER = "system:serviceaccount:default:operator"


@define(eq=False)
class Router:
    """Passes each request to its handler. A rejected request raises `StatusError`, which the caller sends."""

    served: Mapping[tuple[str, str, str], Served]
    removed: Collection[tuple[str, str, str]]
    objects: Objects
    watches: WatchServer
    faults: Faults
    git_version: str
    tokens: set[str] | None = None
    denials: list[Match] = Factory(list)

    async def answer(self, exchange: Exchange) -> None:
        """Handle a request, passing it through the first applicable fault if there is one."""
        fault = self.faults._take(exchange.request)
        if fault is None:
            await self._serve(exchange)
        else:
            await fault(exchange, lambda: self._serve(exchange))

    def forbid(self, resource: Resource, verbs: tuple[str, ...], namespace: str | None) -> None:
        """Deny these verbs on a resource from now on. An empty tuple denies all verbs."""
        self.denials += [match(verb, resource, namespace=namespace) for verb in verbs or (None,)]

    def allow(self, resource: Resource) -> None:
        """Undo every `forbid` call for a resource."""
        self.denials = [denial for denial in self.denials if denial.resource != resource]

    def asks_for_removed_definition(self, request: RecordedRequest) -> bool:
        """True for a GET of the CRD or the APIService of a resource that was removed."""
        return request.verb == "get" and any(
            (request._asks_for(CUSTOM_RESOURCE_DEFINITIONS) and request.name == f"{plural}.{group}")
            or (request._asks_for(API_SERVICES) and request.name == f"{version}.{group}")
            for group, version, plural in self.removed
        )

    async def _serve(self, exchange: Exchange) -> None:
        request = exchange.request
        if self.tokens is not None and exchange._bearer_token not in self.tokens:
            raise api_errors.unauthorized()
        if not request.verb:
            await self._discover(exchange)
            return
        served = self.served.get((request.group, request.version, request.plural))
        if served is None and self.asks_for_removed_definition(request):
            raise api_errors.not_found(Resource(request.group, request.version, request.plural), request.name)
        if served is None or (request.namespace and not served.resource.namespaced):
            raise api_errors.no_such_resource()
        if served.resource.namespaced and not request.namespace and request.verb not in ("list", "watch"):
            raise (
                api_errors.method_not_allowed()
                if served.built_in and not request.name
                else api_errors.no_such_resource()
            )
        if any(denial(request) for denial in self.denials):
            raise api_errors.forbidden(
                served.resource, request.name, request.verb, request.namespace, USER, request.subresource
            )
        if subresource := served.subresources.get(request.subresource):
            await self._call(subresource, exchange)
        elif request.verb == "watch":
            await self.watches.serve(exchange, served)
        else:
            await Verbs(self.objects).handle(exchange, served)

    async def _discover(self, exchange: Exchange) -> None:
        found = discovery.document(exchange.request.path, self.served.values(), self.git_version)
        if found is None:
            raise api_errors.no_such_resource()
        await exchange.answer(200, found, content_type="text/plain" if isinstance(found, str) else "application/json")

    @staticmethod
    async def _call(subresource: Subresource, exchange: Exchange) -> None:
        request = exchange.request
        if request.verb == "get" and request.subresource == "log":
            await exchange.answer(*await subresource.answer(request, None), content_type="text/plain")
            return
        if request.method != "POST":
            raise api_errors.method_not_allowed()
        try:
            body = json.loads(request.body) if request.body else None
        except ValueError as error:
            raise api_errors.bad_request(f"couldn't get version/kind; json parse error: {error}") from None
        code, answer = await subresource.answer(request, body)
        await exchange.answer(code, answer)
