"""`Metadata`: the `metadata` of a model."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Self

import msgspec

from informer.codec.metadata import ObjectMeta
from informer.core.objects import make_key
from informer.models.pydantic_types import schema


class Metadata(ObjectMeta, gc=False, frozen=True, rename="camel"):
    """The `metadata` of a model: what identifies the object, and all that `ObjectMeta` has. It cannot be changed."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""

    @property
    def key(self) -> str:
        """`namespace/name`, or `name` when cluster-scoped."""
        return make_key(self.namespace, self.name)

    def __hash__(self) -> int:  # labels have none, and a frozen model hashes its attributes
        return hash((self.name, self.namespace, self.uid, self.resource_version))

    @classmethod
    def __get_pydantic_core_schema__(cls, _source: object, _handler: object) -> Any:
        return schema(cls, cls._from_python, msgspec.to_builtins, "dict_schema")

    @classmethod
    def _from_python(cls, value: object) -> Self:
        if isinstance(value, dict):
            value = {key: member for key, member in value.items() if member is not None}
        try:
            return value if isinstance(value, cls) else msgspec.convert(value, cls)
        except msgspec.ValidationError as error:
            raise ValueError(str(error)) from None

    if not TYPE_CHECKING:  # a type checker refuses such an attribute by itself, and would then no longer

        def __getattr__(self, name: str) -> Any:
            raise AttributeError(f"Metadata has no attribute {name!r}; for more, declare a class of your own")
