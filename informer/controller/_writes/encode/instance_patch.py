"""`InstanceBody` and `InstancePatch`: encoded bodies that know how their fields came from instances."""

from collections.abc import Mapping, Sequence
from typing import Any

from informer._codec.json_equality import same_json
from informer._core.objects import KubeObject
from informer._core.problems import Path
from informer.controller._writes.conditions import CONDITIONS
from informer.controller._writes.noop.merge_patch import value_at, with_value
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
        for path, value in self.passed_on.items():
            newer = value_at(stored, path)
            if not same_json(newer, value) and not self._is_own_value(path, newer):
                patch = with_value(patch, path, None)
        if self.has_empty_conditions and value_at(stored, CONDITIONS) is None:
            patch = with_value(patch, CONDITIONS, [])  # the schema or the model may require the field
        return patch

    def _is_own_value(self, path: Path, value: Any) -> bool:
        """Return whether this reconcile wrote a value, in a call that was in flight when the patch was encoded."""
        return self._baseline is not None and same_json(value_at(self._baseline.state.to_dict(), path), value)
