from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from typing import Any

from informer import Event, KubeObject, ListOptions, Page, WatchOptions


class Observed:
    def __init__(self, source: Any, observe: Callable[[Event[Any]], None]) -> None:
        self.source = source
        self.observe = observe

    def __getattr__(self, name: str) -> Any:  # `resource`, and all optional members
        return getattr(self.source, name)

    async def list(
        self, options: ListOptions, *, on_item: Callable[[Any], None] | None = None
    ) -> Page[KubeObject]:
        items: list[Any] = []
        deliver = on_item or items.append

        def forward(item: Event[KubeObject]) -> None:
            self.observe(item)
            deliver(item)

        page = await self.source.list(options, on_item=forward)
        return Page(
            items, page.resource_version, page.continue_token, page.unidentifiable
        )

    @asynccontextmanager
    async def watch(self, options: WatchOptions) -> AsyncIterator[Any]:
        async def forward(events: AsyncIterator[Event[KubeObject]]) -> Any:
            async for event in events:
                self.observe(event)
                yield event

        async with self.source.watch(options) as events:
            async with aclosing(forward(events)) as observed:
                yield observed
