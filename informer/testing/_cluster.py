"""`FakeCluster`: the object store behind `FakeApiServer` and `FakeListerWatcher`. It involves no HTTP."""

import random
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from typing import Any, Final

from informer._core.concurrency.loop_thread import LoopThread
from informer._core.resource import Resource, built_in_kind, singular
from informer._core.selectors import compile_label_selector
from informer.testing._apiserver import builtin
from informer.testing._apiserver.history import History, Key
from informer.testing._apiserver.objects import Objects, Propagation, Served, Validator, WriteOptions
from informer.testing._threads import in_serving_thread, other_thread
from informer.testing._virtual import now as loop_now

type PathParts = tuple[str, str, str]

_AS_GIVEN: Final = WriteOptions(direct=True)


class FakeCluster:
    """An in-memory object store that follows the API server's rules for resource versions, finalizers and status.

    `FakeApiServer` is a `FakeCluster` that also serves its objects over HTTP, and `FakeListerWatcher` reads from a
    `FakeCluster` directly. Methods that take a resource raise `LookupError` if the resource has not been added,
    and those that address one object raise `ValueError` if a namespace is given for a cluster-scoped resource.

    Args:
        resources: The resources that exist initially. Add more later with `add_resource`.
        now: Returns the time for timestamps. The default follows the clock of a virtual loop.
        seed: The seed for UIDs and generated names, which are therefore the same in every test run.
    """

    _serving_thread: LoopThread[Any] | None = None  # set inside `with FakeApiServer(...)`

    def __init__(
        self, resources: Iterable[Resource] = (), *, now: Callable[[], datetime] = loop_now, seed: int = 0
    ) -> None:
        self._random = random.Random(seed)
        self._history = History()
        self._served: dict[PathParts, Served] = {}
        self._removed: set[PathParts] = set()
        self._objects = Objects(self._history, self._served, now, self._random)
        for resource in resources:
            self.add_resource(resource)

    # ------------------------------------------------------------------ resources

    @in_serving_thread
    def add_resource(
        self,
        resource: Resource,
        *,
        status: bool | None = None,
        scale: bool | None = None,
        typed_items: bool = False,
        validate: Validator | None = None,
    ) -> None:
        """Start serving a resource, as if its CRD had been installed.

        Args:
            resource: The resource to serve. Set `kind` for a custom resource; otherwise it is guessed from the
                plural.
            status: Whether the resource has a `status` subresource. By default, a built-in resource behaves as in
                Kubernetes, and a custom resource has the subresource.
            scale: Whether the resource has a `scale` subresource for `spec.replicas`. By default, a built-in
                resource behaves as in Kubernetes, and a custom resource does not have the subresource.
            typed_items: Whether the items in a LIST response of a built-in resource include `kind` and `apiVersion`,
                which Kubernetes omits (kubernetes#3030). The items of a custom resource always include them.
            validate: Called with each object that is about to be created or changed, except by `put_raw` or a
                deletion. It yields a `(field path, message)` pair for each problem, and the write is then rejected
                with 422.

        Raises:
            ValueError: The resource is already served.
        """
        path = _path(resource)
        if path in self._served:
            raise ValueError(f"{resource} is already served; add each resource only once")
        kind = resource.kind or built_in_kind(resource) or singular(resource.plural).capitalize()
        rules = builtin.built_in(resource) or builtin.BuiltIn()
        status = rules.status if status is None else status
        scale = rules.scale if scale is None else scale
        self._served[path] = Served(resource, self._history.table(), kind, status, typed_items, validate, scale)
        self._removed.discard(path)

    @in_serving_thread
    def remove_resource(self, resource: Resource) -> None:
        """Delete a resource and all its objects, as if its CRD had been deleted. Finalizers are ignored."""
        served = self._find(resource)
        for key in list(served.table.objects):
            self._objects.remove(served, key)
        del self._served[_path(resource)]
        self._removed.add(_path(resource))

    # ------------------------------------------------------------------ objects, without HTTP

    @in_serving_thread
    def create(self, resource: Resource, obj: Mapping[str, Any]) -> dict[str, Any]:
        """Create an object. Unlike a POST request, this also stores the object's `status`.

        Args:
            resource: The object's resource.
            obj: The object. `apiVersion` and `kind` may be omitted, and `metadata.namespace` defaults to `default`.

        Returns:
            A copy of the stored object, with its UID and resource version.

        Raises:
            StatusError: The object already exists (409) or is invalid (422).
        """
        served = self._find(resource)
        namespace = (obj.get("metadata") or {}).get("namespace")
        return self._objects.create(served, self._key(served, "", namespace)[0], obj, _AS_GIVEN).copy()

    @in_serving_thread
    def update(self, resource: Resource, obj: Mapping[str, Any]) -> dict[str, Any]:
        """Replace an object. Unlike a PUT request, this also replaces the object's `status`.

        Args:
            resource: The object's resource.
            obj: The whole new object. If it has a `metadata.resourceVersion`, that version must be the current one.

        Returns:
            A copy of the stored object.

        Raises:
            StatusError: The object does not exist (404), has another resource version or UID (409), or is invalid
                (422).
        """
        served, meta = self._find(resource), obj.get("metadata") or {}
        key = self._key(served, meta.get("name", ""), meta.get("namespace"))
        return self._objects.update(served, key, obj, _AS_GIVEN).copy()

    @in_serving_thread
    def patch(
        self,
        resource: Resource,
        name: str,
        patch: Mapping[str, Any] | list[dict[str, Any]],
        *,
        namespace: str | None = None,
    ) -> dict[str, Any]:
        """Patch an object. Unlike a PATCH request, this can also change the object's `status`.

        Args:
            resource: The object's resource.
            name: The object's name.
            patch: A dict for a JSON merge patch, or a list of operations for a JSON patch.
            namespace: The object's namespace. For a namespaced resource, the default is `default`.

        Returns:
            A copy of the stored object.

        Raises:
            StatusError: The object does not exist (404), the patch names an outdated resource version (409), or the
                patch or its result is invalid (422).
        """
        served = self._find(resource)
        return self._objects.patch(served, self._key(served, name, namespace), patch, _AS_GIVEN).copy()

    @in_serving_thread
    def delete(
        self, resource: Resource, name: str, *, namespace: str | None = None, propagation: Propagation | None = None
    ) -> None:
        """Delete an object. If it has finalizers, it gets a `deletionTimestamp` and remains until they are removed.

        A pod is treated like any other object: it has no grace period.

        Args:
            resource: The object's resource.
            name: The object's name.
            namespace: The object's namespace. For a namespaced resource, the default is `default`.
            propagation: The `propagationPolicy` of the deletion. `finish_deletions` describes its effect.

        Raises:
            StatusError: The object does not exist (404).
        """
        served = self._find(resource)
        self._objects.delete(served, self._key(served, name, namespace), propagation=propagation)

    @property
    def finish_deletions(self) -> bool:
        """Whether the garbage collector's finalizer is removed immediately after a deletion. The default is True.

        An orphaning or foreground deletion adds the finalizer `orphan` or `foregroundDeletion`, which the garbage
        collector of a real cluster removes later. Set this to False to keep the finalizer until the test removes it.
        There is no garbage collector here, so dependents are never changed in either case.
        """
        return self._objects.finish_deletions

    @finish_deletions.setter
    def finish_deletions(self, finish: bool) -> None:
        self._objects.finish_deletions = finish

    @in_serving_thread
    def get(self, resource: Resource, name: str, *, namespace: str | None = None) -> dict[str, Any]:
        """Return a copy of an object, as a plain dict.

        Args:
            resource: The object's resource.
            name: The object's name.
            namespace: The object's namespace. For a namespaced resource, the default is `default`.

        Raises:
            StatusError: The object does not exist (404).
            ValueError: `put_raw` stored bytes that are not valid JSON.
        """
        served = self._find(resource)
        return served.get(self._key(served, name, namespace)).copy()

    @in_serving_thread
    def objects(
        self, resource: Resource, *, namespace: str | None = None, label_selector: str = ""
    ) -> list[dict[str, Any]]:
        """Return copies of a resource's objects, as plain dicts sorted by namespace and name.

        Args:
            resource: The resource to list.
            namespace: If given, only objects in this namespace are returned.
            label_selector: If given, only matching objects are returned. The syntax is that of `kubectl -l`.

        Raises:
            ValueError: The selector is malformed, or `put_raw` stored bytes that are not valid JSON.
        """
        matches = compile_label_selector(label_selector)
        stored = sorted(self._find(resource).table.objects.items())
        return [one.copy() for key, one in stored if namespace in (None, key[0]) and matches(one.labels)]

    @in_serving_thread
    def put_raw(
        self, resource: Resource, name: str, raw: bytes | Callable[[str], bytes], *, namespace: str | None = None
    ) -> str:
        """Store arbitrary bytes as an object, without validating them or setting any field.

        Use this to simulate an object that is corrupt, or that was stored before a schema became stricter.

        Args:
            resource: The resource to store the bytes under.
            name: The name to store the bytes under, regardless of any name that they contain.
            raw: The bytes, or a function that receives the new resource version and returns the bytes. They must not
                contain a newline, because a watch sends one event per line.
            namespace: The namespace to store the bytes under. For a namespaced resource, the default is `default`.

        Returns:
            The new resource version.
        """
        served = self._find(resource)
        return str(self._objects.put_raw(served, self._key(served, name, namespace), raw).version)

    # ------------------------------------------------------------------ versions and history

    @property
    def resource_version(self) -> str:
        """The resource version of the latest write to any resource.

        Assign a higher version to skip ahead. Assigning a lower version raises `ValueError`; use `restore` for that.
        """
        return str(self._history.version)

    @resource_version.setter
    @in_serving_thread
    def resource_version(self, version: str) -> None:
        if int(version) < self._history.version:
            raise ValueError(
                f"resource_version cannot be set below its current value, {self._history.version}; to go back,"
                " use restore()"
            )
        self._history.version = int(version)

    @in_serving_thread
    def compact(self, version: str | None = None) -> None:
        """Discard the history of changes up to a resource version, as etcd compaction does.

        Afterwards, these requests fail with 410 Expired: a WATCH from an older version, and a LIST at an older exact
        version or with an older continue token. An open watch that had not yet sent a discarded change ends with an
        ERROR event.

        Args:
            version: The last resource version to discard. The default is the current version.

        Raises:
            ValueError: The version is newer than the current version.
        """
        self._history.compact(self._history.version if version is None else int(version))

    @in_serving_thread
    def restore(self, version: str) -> None:
        """Roll all objects back to an earlier resource version, as restoring an etcd backup does.

        The resource version counter is rolled back too. A client that watches from a later version therefore
        receives no events until the counter has caught up (kubernetes#107457).

        Args:
            version: An earlier value of `resource_version`.

        Raises:
            ValueError: The version has been compacted, or is newer than the current version.
        """
        self._history.restore(int(version))

    @contextmanager
    def drop_events(self) -> Iterator[None]:
        """Return a context manager inside which changes are stored, but never sent as watch events."""
        self._count_silence(+1)
        try:
            yield
        finally:
            self._count_silence(-1)

    @in_serving_thread
    def _count_silence(self, change: int) -> None:
        self._history.silencers += change

    def _table(self, resource: Resource) -> tuple[Served, History]:
        """Return the internal storage of a resource and the shared history. Only this package's fakes need them."""
        if other_thread(self):
            raise RuntimeError(
                "a FakeListerWatcher cannot read from a FakeApiServer that serves from a thread; "
                "start the server with `async with`, or read from it over HTTP"
            )
        return self._find(resource), self._history

    def _add_if_missing(self, resource: Resource) -> None:
        if _path(resource) not in self._served:
            self.add_resource(resource)

    def _find(self, resource: Resource) -> Served:
        try:
            return self._served[_path(resource)]
        except KeyError:
            raise LookupError(f"{resource} is not served; call add_resource() first") from None

    @staticmethod
    def _key(served: Served, name: str, namespace: str | None) -> Key:
        if served.resource.namespaced:
            return (namespace or "default", name)
        if namespace:
            raise ValueError(f"{served.resource} is cluster-scoped, so it takes no namespace; omit {namespace!r}")
        return ("", name)


def _path(resource: Resource) -> PathParts:
    return (resource.group, resource.version, resource.plural)
