"""`Schema`, the form of OpenAPI in which a CRD describes its objects, and the keywords that decide which fields exist."""

from collections.abc import Mapping
from typing import Any, Final

type Schema = Mapping[str, Any]

EMBEDDED: Final = "x-kubernetes-embedded-resource"
INT_OR_STRING: Final = "x-kubernetes-int-or-string"
PRESERVE: Final = "x-kubernetes-preserve-unknown-fields"
ANYTHING: Final[Schema] = {PRESERVE: True}
OBJECT_MEMBERS: Final[Mapping[str, Schema]] = dict.fromkeys(("apiVersion", "kind", "metadata"), ANYTHING)
"""The fields that every object and every embedded resource has, whatever its schema says about them."""
