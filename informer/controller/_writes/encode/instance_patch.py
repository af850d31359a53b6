"""`InstanceBody` and `InstancePatch`: encoded bodies that know how their fields came from instances."""

from collections.abc import Mapping, Sequence
from typing import Any

from informer._codec.json_equality import same_json
from informer._core.invalid.problems import Path
from informer._core.objects import KubeObject
from informer.controller._writes.conditions import CONDITIONS
from informer.controller._writes.noop.merge_patch import value_at, with_value, with_values
from informer.controller._writes.states.baseline import Baseline


class InstanceBody(dict[str, Any]):
    """A body that was encoded from instances.

    Attributes:
        guessed_keys: The path of each key that was derived from an attribute's name, and that the schema may spell
            differently.
    """

    guessed_keys: Sequence[Path] = ()


class InstancePatch(InstanceBody):
    """A merge patch that was encoded from model instances.

    A status is sent in full, so that its defaults are written too. Whether one of its unchanged fields would undo
    another client's change is decided for each attempt, against the state that the attempt has as its precondition.

    Attributes:
        passed_on: For each field that is sent although the caller has not changed it, the stored value that was read.
        has_empty_conditions: The status had an empty list of conditions, which is sent only if none is stored.
    """

    def __init__(
        self,
        fields: Mapping[str, Any],
        passed_on: Mapping[Path, Any],
        baseline: Baseline | None = None,
    ) -> None:
        super().__init__(fields)
        self.passed_on = passed_on
        self.has_empty_conditions = False
        self._baseline = baseline

    def without_outdated(self, state: KubeObject) -> dict[str, Any]:
        """Return the patch without the passed-on fields that another client has changed in a newer state."""
        patch: dict[str, Any] = self
        stored = state.to_dict() if self.passed_on or self.has_empty_conditions else {}
        changed = [path for path, value in self.passed_on.items() if not same_json(value_at(stored, path), value)]
        if changed and self._baseline is not None:
            # This reconcile may have written the newer value, in a call that was in flight when the patch was encoded.
            own = self._baseline.state.to_dict()
            changed = [path for path in changed if not same_json(value_at(own, path), value_at(stored, path))]
        if changed:
            patch = with_values(patch, dict.fromkeys(changed))
        if self.has_empty_conditions and value_at(stored, CONDITIONS) is None:
            patch = with_value(patch, CONDITIONS, [])  # the schema or the model may require the field
        return patch
