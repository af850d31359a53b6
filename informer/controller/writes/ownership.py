"""Decides whether an object that exists is the operator's to write."""

from __future__ import annotations

import json
import logging
import shlex
from collections.abc import Sequence

from informer.controller.failures import RetryError
from informer.controller.writes.managed_fields import applied, manager_name
from informer.controller.writes.owner_references import Reference, identity, own_reference, references_of
from informer.controller.writes.run_writer import RunWriter
from informer.core.objects import KubeObject
from informer.core.resource import Resource

_log = logging.getLogger("informer.controller")

MARK = "kube-informer/applied-by"
"""An annotation that is applied so that one field stays ours when a person changes all others. Only `managedFields` count."""


def creator_name(run: RunWriter) -> str:
    """Return the field manager of `get_or_create`. Under the operator's name, a later apply would remove what it has set."""
    return manager_name(run.writer.name, "created")


def controller_of(references: Sequence[Reference]) -> Reference | None:
    """Return the reference to the controlling owner."""
    return next((one for one in references if one.get("controller")), None)


async def require_no_earlier_owner(run: RunWriter, resource: Resource, obj: KubeObject) -> None:
    """Raise RetryError if an object is about to be deleted with an owner that had the name of the run's object."""
    owner = controller_of(references_of(obj))
    if not (run.own and owner) or owner["uid"] == run.uid:
        return
    if identity(owner)[:3] == identity(await own_reference(run))[:3]:
        raise RetryError(
            f"{resource} {obj.key} still belongs to an earlier {owner['kind']} {owner['name']}, with which it goes"
        )


async def needs_adoption(
    run: RunWriter,
    resource: Resource,
    obj: KubeObject,
    wanted: Sequence[Reference],
    *,
    adopt: bool | None,
    shared: bool,
    takes_fields: bool,
    written_before: bool,
) -> bool:
    """True when an apply with these owner references takes over an object that the operator has not made.

    An object that this process has `written_before` counts as made by it, even if others hold all of its fields by now.

    Raises:
        ValueError: It must not be taken over.
        RetryError: It is about to be deleted with an earlier owner.
    """
    if obj.uid == run.uid:
        return False

    def has_applied() -> bool:
        return written_before or _has_applied(run, obj, shared=shared)

    if owner := controller_of(references_of(obj)):
        ours = owner["uid"] == run.uid or (
            owner["uid"] in {one["uid"] for one in wanted} and (adopt is not False or has_applied())
        )
        takes_nothing = not takes_fields and not controller_of(wanted)  # as a further owner does
        if ours or (adopt is not False and takes_nothing):
            return False
        await require_no_earlier_owner(run, resource, obj)
        raise ValueError(f"{resource} {obj.key} belongs to another controller: {owner['kind']} {owner['name']}")
    if has_applied():
        return False
    if adopt is False:
        raise ValueError(
            f"{resource} {obj.key} exists and this operator has not made it, so it stays unchanged."
            " Choose another name, or pass adopt=True to take over all such objects."
            f" To make it the operator's own, as after a restore, run: {await _hand_over_command(run, resource, obj)}"
        )
    return True


async def _hand_over_command(run: RunWriter, resource: Resource, obj: KubeObject) -> str:
    """Return the command that applies the mark under the operator's name. With the uid, it creates nothing."""
    namespace = {"namespace": obj.namespace} if obj.namespace else {}
    metadata = {"name": obj.name, **namespace, "uid": obj.uid, "annotations": {MARK: run.writer.name}}
    body = {"apiVersion": resource.api_version, "kind": await run.writer.kind_of(resource), "metadata": metadata}
    apply = ["kubectl", "apply", "--server-side", "--force-conflicts", f"--field-manager={run.writer.name}", "-f", "-"]
    return f"printf %s {shlex.quote(json.dumps(body, separators=(',', ':')))} | {shlex.join(apply)}"


def _has_applied(run: RunWriter, obj: KubeObject, *, shared: bool) -> bool:
    """True when the operator holds applied fields. A share entitles to further shares, but not to the object."""
    name = run.writer.name
    return any(one in {name, creator_name(run)} or (shared and one.startswith(f"{name}/")) for one in applied(obj))


def report_adoption(run: RunWriter, resource: Resource, key: str) -> None:
    """Log and record that an object was taken over, although the author has not said so."""
    text = (
        f"took over {resource} {key}, which this operator had not made; it will be deleted with its owner."
        " Pass adopt=False to apply() to leave such objects alone, or adopt=True if this is intended"
    )
    extra = {"controller": run.controller, "key": run.key}
    _log.warning("controller %s: %s %s", run.controller, run.key, text, extra=extra)
    if run.own:
        run.writer.events.record(run.own.resource, run.own.object, "Adopted", text, warning=True)
