"""Turn the function of an edit into a merge patch for one state of the object.

1. The function is called with a private copy of the object (`Change._call`).
2. The changes to an instance are laid over the stored JSON (`InstanceWriter.encode_edited`).
3. The patch is the difference between the stored JSON and that result, provided that the model can read the result.
"""

from collections.abc import Callable
from typing import Any

from attrs import frozen

from informer._codec.json_equality import canonical_json
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._models.read.reader import UnfitError, trial_reader
from informer.controller._writes.encode.body import fix_micro_times, reconciled_model
from informer.controller._writes.encode.instances import InstanceWriter, StoredObject
from informer.controller._writes.noop import merge_patch
from informer.controller._writes.reconcile_writer import ReconcileWriter

_IDENTITY = ("name", "namespace", "uid", "resourceVersion")


@frozen
class Change:
    """What the caller of `Context.edit` wants done.

    Attributes:
        function: Receives a copy of the object, and returns the changed object.
        model: The class of the copy, or None for a dict.
        copy_of: Makes the copy.
    """

    function: Callable[[Any], Any]
    model: type | None
    copy_of: Callable[[KubeObject], Any]

    def encode(self, reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> dict[str, Any]:
        """Call the function, and return what it has changed as a merge patch. `Context.edit` documents the errors."""
        copy = self.copy_of(obj)
        instances = InstanceWriter(
            reconcile.writer,
            reconciled_model(reconcile),
            resource,
            whole_object=False,
            find_stored=lambda _metadata: StoredObject(obj),
            tracks_dicts=self.model is not None,
        )
        read = None if self.model is None else instances.snapshot(copy)  # before the function changes it in place
        edited = instances.encode_edited(self._call(copy), read, obj)

        stored = obj.to_dict()
        for name in _IDENTITY:
            # A fragment such as `{"spec": …}` would remove the rest, and an older instance would revert newer changes.
            if merge_patch.value_at(edited, ("metadata", name)) != stored["metadata"].get(name):
                raise ValueError(
                    "the function passed to edit() must return its argument or a copy of it,"
                    f" but its result has another metadata.{name}"
                )
        patch = merge_patch.difference(stored, edited)
        if patch and self.model is not None:
            try:
                trial_reader(resource, self.model).read(KubeObject.parse(canonical_json(edited)))
            except UnfitError as error:
                raise ValueError(f"this edit would make {resource} {obj.key} invalid: {error}") from None
        fix_micro_times(resource, patch)
        return patch

    def _call(self, copy: Any) -> Any:
        changed = self.function(copy)
        if not isinstance(changed, type(copy)):
            raise TypeError(
                f"the function passed to edit() must return a {type(copy).__name__}, not {type(changed).__name__};"
                " return its argument even if it was changed in place or not at all"
            )
        return changed
