from collections.abc import Awaitable, Callable

from aiohttp import web

from informer import KubeObject, Resource
from informer.controller import Context, Manager

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")

Reconcile = Callable[[KubeObject, Context], Awaitable[None]]


async def application(reconcile: Reconcile) -> web.Application:
    manager = Manager("websites", leader_election=True, port=None, handle_signals=False)
    await manager.start()
    controller = manager.controller(manager.factory.informer(WEBSITES), reconcile)

    async def deployed(request: web.Request) -> web.Response:
        if not manager.leads:
            # Only the leader reconciles, so the caller has to retry.
            return web.Response(status=503)
        namespace, name = request.match_info["namespace"], request.match_info["name"]
        controller.add(f"{namespace}/{name}")
        return web.Response(status=202)

    app = web.Application()
    app.router.add_post("/deployed/{namespace}/{name}", deployed)
    app.on_cleanup.append(lambda _: manager.stop())
    return app
