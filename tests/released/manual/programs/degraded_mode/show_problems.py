from informer import KubeObject, QuarantinedObject, SharedInformer
from informer.controller import Condition, Context, Manager


async def reconcile(_pool: KubeObject, context: Context) -> None:
    await context.patch_status({}, Condition("Ready", True, "Reconciled"))


async def report(entry: QuarantinedObject, context: Context) -> None:
    invalid = Condition("Ready", False, "Invalid", entry.safe_summary)
    await context.patch_status({}, invalid)


def show_problems(manager: Manager, pools: SharedInformer[KubeObject]) -> None:
    manager.controller(pools, reconcile).on_quarantined(report)
