"""`Metadata`: a ready-made class for the `metadata` attribute of a model."""

from typing import TYPE_CHECKING, Any, Self

import msgspec

from informer._codec.metadata import ObjectMeta
from informer._core.objects import make_key
from informer._models.values.pydantic_types import schema, unpruned_json_schema


class Metadata(ObjectMeta, gc=False, frozen=True, rename="camel"):
    """The `metadata` of any object, for use as an attribute of a model: `metadata: Metadata`.

    It is immutable, and works in attrs classes, dataclasses, msgspec Structs and pydantic models. An absent or null
    field is read as empty. For a field that it lacks, such as `generateName`, declare a class of your own.

    Attributes:
        name: The name of the object.
        namespace: The namespace. It is empty for a cluster-scoped object.
        uid: The UID, which changes if the object is deleted and recreated.
        resource_version: The `resourceVersion` at which the object was read.
        generation: The `generation`, or 0 for a kind that has none.
        creation_timestamp: The time of creation as an RFC 3339 string, or None.
        deletion_timestamp: An RFC 3339 string if the object is being deleted, and otherwise None.
        labels: The labels, as a read-only mapping.
        annotations: The annotations, as a read-only mapping.
        finalizers: The finalizers, as a tuple.
        owner_references: The `kind`, `name`, `uid` and `controller` of each owner, as a tuple.
    """

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""

    @property
    def key(self) -> str:
        """The object's cache key: `namespace/name`, or only the name if the object is cluster-scoped."""
        return make_key(self.namespace, self.name)

    def __hash__(self) -> int:
        # A frozen model hashes its attributes, and msgspec's own hash would fail on the labels.
        return hash((self.name, self.namespace, self.uid, self.resource_version))

    @classmethod
    def __get_pydantic_core_schema__(cls, _source: object, _handler: object) -> Any:
        return schema(cls, cls._convert, msgspec.to_builtins, "dict_schema")

    @classmethod
    def __get_pydantic_json_schema__(cls, _schema: object, _handler: object) -> dict[str, Any]:
        return unpruned_json_schema(type="object")

    @classmethod
    def _convert(cls, value: object) -> tuple[Self | None, str | None]:
        if isinstance(value, dict):
            value = {key: item for key, item in value.items() if item is not None}  # null counts as absent
        try:
            return value if isinstance(value, cls) else msgspec.convert(value, cls), None
        except msgspec.ValidationError as error:
            return None, str(error)

    if not TYPE_CHECKING:  # a type checker that saw `__getattr__` would stop reporting misspelled attributes

        def __getattr__(self, name: str) -> Any:
            raise AttributeError(f"Metadata has no attribute {name!r}; for more, declare a class of your own")
