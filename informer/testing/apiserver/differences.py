"""Points out writes that the fake server handles differently from a real one, so that a test could pass by mistake.

Existing tests may rely on the fake's result, so it stays, and the note must not fail them either. It therefore goes to
stderr: `warnings.warn` raises under `-W error`, and many tests assert that nothing was logged.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from typing import Any, Final

from attrs import Factory, define

from informer.testing.apiserver.managed_fields import lists_that_lose_data

NOTE_PREFIX: Final = "informer.testing: "

_BASE64: Final = re.compile(r"[A-Za-z0-9+/]*={0,2}")


@define(eq=False)
class Differences:
    """Checks the writes of one server, and prints each distinct note once."""

    _printed: set[str] = Factory(set)

    def check_secret(self, secret: Mapping[str, Any]) -> None:
        """Note each key of a Secret whose value is not base64. The value is never printed."""
        data = secret.get("data")
        if not isinstance(data, dict):
            return
        for key, value in data.items():
            if value is not None and not _is_base64(value):
                self._note(f"data[{key!r}] of a Secret is not base64, which a real API server rejects; use stringData")

    def check_strategic_patch(self, kind: str, before: object, patch: object) -> None:
        """Note each list that has lost data because a strategic merge patch was treated as a JSON merge patch."""
        for path in lists_that_lose_data(before, patch):
            if (kind, path) == ("ServiceAccount", "imagePullSecrets"):
                continue  # Unlike a pod's list of that name, this one is atomic.
            self._note(f"a strategic merge patch replaced {kind} {path}, which a real API server merges item by item")

    def _note(self, text: str) -> None:
        if text not in self._printed:
            self._printed.add(text)
            sys.stderr.write(f"{NOTE_PREFIX}{text}\n")


def _is_base64(value: object) -> bool:
    """Validate like Go's `base64.StdEncoding`, which requires padding and ignores line breaks."""
    if not isinstance(value, str):
        return False
    text = value.replace("\n", "").replace("\r", "")
    return len(text) % 4 == 0 and bool(_BASE64.fullmatch(text))
