from informer import CallsApi, WaitError, conditions, wait_for
from informer.resources import DEPLOYMENTS


async def check_rollout(api: CallsApi) -> str:
    try:
        await wait_for(
            api, DEPLOYMENTS, "web", conditions.rolled_out, namespace="shop", timeout=60
        )
    except WaitError as error:
        return f"failed: {error.reason}"
    except TimeoutError as error:
        return f"still in progress: {error}"
    return "rolled out"
