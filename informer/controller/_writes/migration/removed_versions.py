"""Repair `managedFields` that name an API version which the CRD no longer has (cluster-api#10051).

The server must convert the object to the version of every entry, so it fails each apply to such an object with 500.
"""

import re

from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.managed_fields import entries
from informer.controller._writes.migration import transfers
from informer.controller._writes.migration.field_migration import replace_entries
from informer.controller._writes.reconcile_writer import ReconcileWriter

_REMOVED_VERSION = re.compile(r"request to convert CR (?:to|from) an invalid group/version: ([\w./-]+)")


async def repair_removed_version(
    reconcile: ReconcileWriter, resource: Resource, key: str, error: ApiError
) -> KubeObject | None:
    """If an apply failed because of a removed API version, change those entries to the applied version.

    Returns:
        The object to try the apply on again, or None if the error has another cause.
    """
    match = _REMOVED_VERSION.search(error.message) if error.status == 500 else None
    if match is None:
        return None
    named_version = match[1]
    obj = await _read_with_entries(reconcile, resource, key, error)
    if obj is None:
        return None
    versions = {entry.get("apiVersion", "") for entry in entries(obj)} - {resource.api_version}
    if named_version not in versions:
        return None

    # Repair all removed versions at once. While one such entry remains, a patch makes the server drop every entry.
    kinds = reconcile.writer.kind_of
    removed = {one for one in versions if one == named_version or not await kinds.is_served(resource, one)}
    renamed = transfers.rename_versions(obj, removed, resource.api_version)
    try:
        obj = await replace_entries(reconcile, resource, obj, renamed)
    except ApiError as conflict:
        if conflict.status != 409 or conflict.retry_after:
            raise
        return await reconcile.read(resource, key)
    reconcile.writer.warn_once(
        f"the managedFields of some {resource} name {named_version}, which the server no longer has, so that it refuses"
        f" each apply. Such entries are changed to {resource.api_version}"
    )
    return obj


async def _read_with_entries(
    reconcile: ReconcileWriter, resource: Resource, key: str, error: ApiError
) -> KubeObject | None:
    """Read the object with GET or LIST. The response to a dry-run patch would have no `managedFields` at all."""
    try:
        return await reconcile.writer.read(resource, key)
    except ApiError as read_error:
        if read_error.status != 403:
            raise
        advice = f"To let the operator repair the managedFields that name it, allow `get` on {resource.plural}"
        raise ApiError(f"{error.message}. {advice}", status=error.status, reason=error.reason) from None
