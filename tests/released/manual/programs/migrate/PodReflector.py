from collections.abc import Callable

from informer import (
    ApiListerWatcher,
    CallsApi,
    InformerOptions,
    KubeObject,
    Lister,
    SharedInformer,
)
from informer.resources import PODS


class PodReflector:
    """An up-to-date cache of the notebook pods in one namespace."""

    def __init__(
        self,
        api: CallsApi,
        namespace: str,
        on_failure: Callable[[BaseException], object],
    ) -> None:
        source = ApiListerWatcher(
            api, PODS, namespace=namespace, label_selector="component=notebook"
        )
        options = InformerOptions(watch_timeout=15, relist_period=300)
        self.informer = SharedInformer(source, options=options, on_failure=on_failure)

    async def start(self) -> None:
        await self.informer.start()
        try:
            await self.informer.wait_for_sync(timeout=60)
        except BaseException:
            await self.informer.stop()
            raise

    async def stop(self) -> None:
        await self.informer.stop()

    @property
    def pods(self) -> Lister[KubeObject]:
        return self.informer.lister
