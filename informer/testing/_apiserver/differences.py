"""Points out writes that the fake server handles differently from a real one, so that a test could pass by mistake.

Existing tests may rely on the fake's result, so it stays, and the note must not fail them either. It therefore goes to
stderr: `warnings.warn` raises under `-W error`, and many tests assert that nothing was logged.
"""

import sys
from typing import Final

from attrs import Factory, define

from informer.testing._apiserver.managed_fields import lists_that_lose_data
from informer.testing._apiserver.patches import directives, without_directives

NOTE_PREFIX: Final = "informer.testing: "


@define(eq=False)
class Differences:
    """Checks the writes of one server, and prints each distinct note once."""

    _printed: set[str] = Factory(set)

    def check_strategic_patch(self, kind: str, before: object, patch: object) -> None:
        """Note what was lost or ignored because a strategic merge patch was treated as a JSON merge patch."""
        for directive in directives(patch):
            if not directive.startswith("$setElementOrder/"):  # kubectl sends one for each list, and it changes no data
                self._note(f"a strategic merge patch of a {kind} has {directive}, which only a real API server obeys")
        for path in lists_that_lose_data(before, without_directives(patch)):
            self._note(f"a strategic merge patch replaced {kind} {path}, which a real API server merges item by item")

    def _note(self, text: str) -> None:
        if text not in self._printed:
            self._printed.add(text)
            sys.stderr.write(f"{NOTE_PREFIX}{text}\n")
