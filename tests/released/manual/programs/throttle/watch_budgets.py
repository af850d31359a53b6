import asyncio

from eviction import BudgetIndex, EvictionThrottle
from informer import InformerFactory
from informer.resources import POD_DISRUPTION_BUDGETS


async def watch_budgets(
    factory: InformerFactory, throttle: EvictionThrottle, woken: asyncio.Event
) -> BudgetIndex:
    budgets = BudgetIndex(throttle, wake=lambda _node: woken.set())
    budgets.follow(factory.informer(POD_DISRUPTION_BUDGETS))
    await factory.wait_for_sync(timeout=60)
    return budgets
