"""Read one object from the API server, for `Context.get`.

1. `_fetch` sends a GET, and decodes the response as an informer would.
2. `_read_model` turns it into an instance of the model.
3. The reconcile keeps the object as the baseline of that instance, so that a status patch sends only the caller's changes.
"""

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

from informer._cache.instances import instance_of
from informer._client.decoder import ItemDecoder
from informer._client.http import single_request
from informer._core.errors import ApiError, QuarantinedError, is_gone
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._degraded.validator import Validator
from informer._listerwatcher import timeouts
from informer._listerwatcher.protocol import Withheld
from informer._models.read.reader import Reader
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.send.writer import Writer
lazy from informer._client.http.api_errors import status_error

_MAX_READERS = 64
"""The most readers that are kept. A class that is defined inside a reconcile function is a new model each time."""


async def get(reconcile: ReconcileWriter, resource: Resource, name: str, namespace: str, model: type | None) -> Any:
    """Return the live object or its model instance, or None if it does not exist. `Context.get` documents the errors."""
    key = reconcile.key_of(resource, name, namespace)
    # This comes before the request, so that an unusable model is rejected even while the object does not exist.
    reader = None if model is None else _reader(reconcile.writer, resource, model)
    obj = await _fetch(reconcile.writer, resource, key)
    reconcile.observed.on_get(resource, key, obj)
    # The state of the reconciled object must stay the one that the reconcile function was given. `patch(exact=True)`
    # depends on it, and another writer's changes would otherwise look like changes that the caller reverts.
    if not reconcile.is_reconciled(resource, key):
        reconcile.observed.on_read(resource, key, obj)
    if obj is not None:
        reconcile.reads.add(resource, key, obj)
    if obj is None or reader is None:
        return obj
    instance = _read_model(reader, obj)
    reconcile.baselines.add(resource, obj, instance)
    return instance


def copier(writer: Writer, resource: Resource, model: type | None) -> Callable[[KubeObject], Any]:
    """Return the function with which `Context.edit` copies an object into a dict, or into an instance of a model."""
    if model is None:
        return KubeObject.to_dict
    _reader(writer, resource, model)  # rejects an unusable model before any request
    # The encoder finds the model in `writer.readers`, from which it may have been dropped by the time of the copy.
    return lambda obj: _read_model(_reader(writer, resource, model), obj)


def _reader(writer: Writer, resource: Resource, model: type) -> Reader[Any]:
    if (resource, model) not in writer.readers:
        writer.readers[resource, model] = Reader(model, resource)
        if len(writer.readers) > _MAX_READERS:
            del writer.readers[next(iter(writer.readers))]
    return writer.readers[resource, model]


async def _fetch(writer: Writer, resource: Resource, key: str) -> KubeObject | None:
    namespace, _, name = key.rpartition("/")
    path = resource.path(namespace or None, name)
    try:
        body = await single_request.request(
            writer.api, "GET", path, timeout=timeouts.ONE_OBJECT, sensitive=resource.sensitive
        )
    except ApiError as error:
        if is_gone(error):
            return None
        raise
    item = ItemDecoder(resource, max_object_bytes=len(body)).decode(body)
    if item is None or item.key != key:
        raise status_error(f"GET {path}", 200, body, {}, sensitive=resource.sensitive)
    if isinstance(item, Withheld):
        raise QuarantinedError(item.entry)
    return item.object


def _read_model(reader: Reader[Any], obj: KubeObject) -> Any:
    value, problems = Validator((), reader)(obj)
    if not problems:
        return instance_of(value)
    now = datetime.now(UTC)
    entry = QuarantinedObject(  # for a sensitive resource, the constructor discards all values
        reader.resource,
        obj.key,
        obj.uid,
        obj.resource_version,
        tuple(problems),
        first_seen=now,
        last_seen=now,
        times_seen=1,
        metadata=obj.metadata,
        raw=obj.raw,
    )
    raise QuarantinedError(entry)
