"""Keeps a `decode` function from hiding the metadata that controllers and writes depend on.

A function that saves memory often keeps only the name of an object. Without the finalizers, adding a finalizer would
erase all others, and without the UID or the deletionTimestamp, the object would be stuck in Terminating.
"""

from msgspec.structs import replace

from informer._codec.json_equality import canonical_json
from informer._codec.metadata import read_metadata
from informer._core.objects import KubeObject


def with_identity_of(original: KubeObject, decoded: object) -> object:
    """Return the result of `decode`. If that is a `KubeObject`, restore the fields of `_identity` in it."""
    if not isinstance(decoded, KubeObject) or decoded.raw is original.raw:
        return decoded
    identity = _identity(original)
    if _identity(decoded) == identity:
        return decoded
    content = decoded.to_dict()
    metadata = {name: value for name, value in content.get("metadata", {}).items() if name not in identity}
    content["metadata"] = metadata | {name: value for name, value in identity.items() if value}
    raw = canonical_json(content)
    return replace(decoded, raw=raw, uid=original.uid, resource_version=original.resource_version, _metadata=None)


def _identity(obj: KubeObject) -> dict[str, object]:
    metadata = read_metadata(obj.raw)  # `obj.metadata` would keep the result, and `decode` is meant to save memory
    return {
        "uid": obj.uid,
        "resourceVersion": obj.resource_version,
        "finalizers": metadata.finalizers,
        "deletionTimestamp": metadata.deletion_timestamp,
    }
