import logging

from informer import KubeObject, QuarantinedObject
from informer.controller import Context

domains: set[str] = set()  # Stands in for a DNS provider.


async def release_domain(
    website: KubeObject | QuarantinedObject, context: Context
) -> None:
    domain = website.to_dict().get("spec", {}).get("domain")
    if isinstance(domain, str):  # The domain itself may be the invalid field.
        context.check_leader()
        domains.discard(domain)
    else:
        logging.warning("%s: its domain is unknown, and was not released", context.key)
