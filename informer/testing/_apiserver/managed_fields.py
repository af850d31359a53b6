"""Field ownership (`metadata.managedFields`) and server-side apply.

A field is identified by a path of FieldsV1 elements, such as `("f:spec", "f:replicas")`. An item of a list that is
merged by key has an element such as `k:{"name":"web"}`. Lists in custom resources are atomic, as they are on a real
server if the CRD sets no `x-kubernetes-list-type`.

Throughout this module, "typed" means that the real server decodes the value into a Go struct. That is true of
built-in kinds, and of the metadata of every object.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from attrs import define, evolve, field, frozen

from informer._codec.json_equality import json_equal
from informer.testing._apiserver.encoding import copy, encode

type Path = tuple[str, ...]
type Object = dict[str, Any]

BEFORE_FIRST_APPLY: Final = "before-first-apply"

# These metadata fields identify the object or are set by the server, so no field manager owns them.
_NOT_OWNED: Final = frozenset(
    {
        *(
            "name",
            "namespace",
            "uid",
            "selfLink",
            "resourceVersion",
            "generation",
            "creationTimestamp",
            "managedFields",
        ),
        *("deletionTimestamp", "deletionGracePeriodSeconds", "clusterName"),
    }
)
_MAPS: Final = frozenset(
    {
        *("labels", "annotations", "data", "binaryData", "stringData", "matchLabels", "nodeSelector"),
        *("limits", "requests", "capacity", "allocatable", "hard", "used"),
    }
)
# The merge keys of the lists in metadata and in built-in kinds. An empty tuple marks a set, whose items are identified
# by their values.
_LIST_KEYS: Final[Mapping[str, tuple[str, ...]]] = {
    "conditions": ("type",),
    "containers": ("name",),
    "env": ("name",),
    "ephemeralContainers": ("name",),
    "finalizers": (),
    "hostAliases": ("ip",),
    "imagePullSecrets": ("name",),
    "initContainers": ("name",),
    "ownerReferences": ("uid",),
    "podIPs": ("ip",),
    "ports": ("containerPort", "port", "protocol"),  # `containerPort` in a container, `port` in a Service
    "secrets": ("name",),
    "topologySpreadConstraints": ("topologyKey", "whenUnsatisfiable"),
    "volumeDevices": ("devicePath",),
    "volumeMounts": ("mountPath",),
    "volumes": ("name",),
}
# An EndpointSlice's ports and a ServiceAccount's imagePullSecrets, unlike the lists of those names in a pod.
_ATOMIC_TOP_LEVEL_LISTS: Final = frozenset({("f:ports",), ("f:imagePullSecrets",)})
_KEY_DEFAULTS: Final = {"protocol": "TCP"}
_ATOMIC: Final = frozenset({"selector", "nodeSelector", "ownerReferences", "involvedObject", "related", "roleRef"})


class _Container:
    """The placeholder value of a map or list. A manager can own its existence separately from its contents."""


_CONTAINER: Final = _Container()


@frozen
class Manager:
    """The identity of one entry in `managedFields`: a field manager together with its operation and subresource."""

    name: str
    operation: str
    api_version: str
    subresource: str = ""


class Conflict(Exception):  # noqa: N818  # named after the API's error reason
    """An apply would change fields that other managers own. `found` has a (manager, path) pair for each field."""

    def __init__(self, found: Sequence[tuple[Manager, Path]]) -> None:
        super().__init__(_conflict_message(found))
        self.causes = [
            {"reason": "FieldManagerConflict", "message": f"conflict with {_shown(manager)}", "field": _dotted(path)}
            for manager, path in found
        ]


@define
class Ownership:
    """The owners of one object's fields."""

    built_in: bool
    _sets: dict[Manager, set[Path]] = field(factory=dict)
    _times: dict[Manager, str] = field(factory=dict)

    @classmethod
    def read(cls, entries: Sequence[Object], *, built_in: bool) -> Ownership:
        """Parse the entries of `metadata.managedFields`."""
        found = cls(built_in)
        for entry in entries:
            manager = Manager(
                entry.get("manager", ""), entry["operation"], entry.get("apiVersion", ""), entry.get("subresource", "")
            )
            found._sets[manager] = set(_decode_set(entry.get("fieldsV1") or {}))
            found._times[manager] = entry.get("time", "")
        return found

    def entries(self) -> list[Object]:
        """Return the entries for `metadata.managedFields`, in the real server's order."""
        found = [
            {
                "manager": manager.name,
                "operation": manager.operation,
                "apiVersion": manager.api_version,
                **({"time": time} if (time := self._times.get(manager)) else {}),
                "fieldsType": "FieldsV1",
                "fieldsV1": _encode_set(paths),
                **({"subresource": manager.subresource} if manager.subresource else {}),
            }
            for manager, paths in self._sets.items()
            if paths
        ]
        return sorted(found, key=lambda one: [str(one.get(name, "")) for name in _ORDER])

    def update(self, before: Object, after: Object, manager: Manager, now: str) -> None:
        """Record a write that is not an apply: the manager becomes the sole owner of every field that it changed."""
        changed = self._take(before, after)
        if own := _in_scope(changed, manager):
            self._sets[manager] = self._sets.get(manager, set()) | own
            self._times[manager] = now

    def apply(self, live: Object, config: Object, manager: Manager, now: str, *, force: bool) -> Object:
        """Merge an applied configuration into the live object, and return the result.

        A field that the manager applied before and now omits is removed, unless another manager also owns it.

        Raises:
            Conflict: The apply would change a field that another manager owns, and `force` is False.
        """
        own = _in_scope({path for path, _ in _fields(config, built_in=self.built_in, maps=False)}, manager)
        # A manager has a single Apply entry, whichever API version it last applied in.
        same = [one for one in self._sets if one != manager and evolve(one, api_version=manager.api_version) == manager]
        earlier = self._sets.get(manager, set()).union(*(self._sets.pop(one) for one in same))
        self._sets[manager] = own
        merged: Object = copy(_merge(live, config, (), typed=self.built_in))
        for path in sorted(earlier.difference(*self._sets.values()), key=len, reverse=True):
            _remove(merged, path, typed=self.built_in or path[0] == "f:metadata")
        if not self.built_in:
            for name in {path[0] for path in earlier if len(path) > 1}:
                if merged.get(name[2:]) == {}:
                    merged[name[2:]] = None
                    if not any((name,) in paths for paths in self._sets.values()):
                        del merged[name[2:]]
        self._take(live, merged, applying=manager, force=force)
        # If the apply changes no value and only adds shared ownership, the real server does not set the entry's time.
        if not json_equal(merged, live):
            self._times[manager] = now
        return merged

    def _take(self, before: Object, after: Object, *, applying: Manager | None = None, force: bool = True) -> set[Path]:
        """Remove the changed fields from the ownership of every manager except `applying`, and return those fields."""
        old, new = (dict(_fields(one, built_in=self.built_in, maps=True)) for one in (before, after))
        # In a built-in kind, a new null is not a change, because Go serializes an unset timestamp as null.
        changed = {
            path
            for path, value in new.items()
            if not _same(old.get(path), value) or (path not in old and not self.built_in)
        }
        # An applied empty value is not stored. It still counts as a change if it replaces an atomic value or adds a
        # map.
        if applying:
            for path in self._sets[applying] - new.keys():
                if (old[path] is not _CONTAINER) if path in old else (path[-1][2:] in _MAPS):
                    changed.add(path)
        others = {manager: paths for manager, paths in self._sets.items() if manager != applying}
        if not force:
            found = [(manager, path) for manager, paths in others.items() for path in paths & changed]
            if found:
                raise Conflict(sorted(found, key=lambda one: (one[0].name, _place(one[1]))))
        for paths in others.values():
            paths.difference_update(changed, old.keys() - new.keys())
        return changed


def _place(path: Path) -> list[tuple[bool, str]]:
    """Return a sort key that puts the leaf fields of each level before the fields nested below that level."""
    return [(at < len(path) - 1, element) for at, element in enumerate(path)]


_ORDER: Final = ("operation", "time", "manager", "apiVersion", "subresource")


def _in_scope(paths: set[Path], manager: Manager) -> set[Path]:
    """Keep only the paths that a manager can own: status fields for the `status` subresource, otherwise the rest."""
    return {path for path in paths if (path[0] == "f:status") == (manager.subresource == "status")}


def _fields(obj: Object, *, built_in: bool, maps: bool) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of each ownable field. With `maps`, also yield the maps and lists that hold fields."""
    for name, value in obj.items():
        if name == "metadata":
            for inner, part in value.items():
                if inner not in _NOT_OWNED:
                    yield from _walk(part, ("f:metadata", f"f:{inner}"), typed=True, maps=maps)
        elif name not in ("kind", "apiVersion"):
            yield from _walk(value, (f"f:{name}",), typed=built_in, maps=maps)


def _walk(value: Any, path: Path, *, typed: bool, maps: bool) -> Iterator[tuple[Path, Any]]:
    name = path[-1][2:]
    if typed and maps and (value in ({}, []) or (value == "" and len(path) == 1)):
        return  # Go omits empty values when it stores a typed object
    if isinstance(value, dict) and not (typed and name in _ATOMIC):
        # The fake assumes a CRD that declares top-level fields such as `spec`, and preserves unknown fields below them.
        if not value or (not typed and (maps or len(path) > 1)) or (maps and name in _MAPS):
            yield path, _CONTAINER
        for inner, part in value.items():
            yield from _walk(part, (*path, f"f:{inner}"), typed=typed, maps=maps)
    elif typed and isinstance(value, list) and _has_keys(path):
        if maps:
            yield path, _CONTAINER
        for item in value:
            place = (*path, _element(name, item))
            if not isinstance(item, dict) or name in _ATOMIC:
                yield place, item
                continue
            yield place, _CONTAINER
            for inner, part in item.items():
                yield from _walk(part, (*place, f"f:{inner}"), typed=typed, maps=maps)
    else:
        yield path, value


def lists_that_lose_data(live: Any, patch: Any, path: Path = ()) -> Iterator[str]:
    """Yield the field path of each list in a patch that omits an item or a field which merging by key would keep."""
    if isinstance(live, dict) and isinstance(patch, dict):
        for name, value in patch.items():
            yield from lists_that_lose_data(live.get(name), value, (*path, f"f:{name}"))
    elif _omits_data(live, patch, path):
        yield ".".join(step[2:] for step in path)


def _omits_data(live: Any, patch: Any, path: Path) -> bool:
    if isinstance(live, list) and isinstance(patch, list) and _has_keys(path):
        live = _by_key(path[-1][2:], live)
        patch = _by_key(path[-1][2:], patch)
    if not isinstance(live, dict) or not isinstance(patch, dict):
        return False
    return any(key not in patch or _omits_data(value, patch[key], (*path, f"f:{key}")) for key, value in live.items())


def _by_key(name: str, items: list[Any]) -> Object:
    """Index a list by its merge key. Malformed items, which a test may have stored on purpose, are left out."""
    return {_element(name, item): item for item in items if isinstance(item, dict) or not _LIST_KEYS[name]}


def _has_keys(path: Path) -> bool:
    return path[-1][2:] in _LIST_KEYS and path not in _ATOMIC_TOP_LEVEL_LISTS


def _element(name: str, item: Any) -> str:
    if keys := _LIST_KEYS[name]:
        item = _KEY_DEFAULTS | item
        return "k:" + encode({key: item.get(key) for key in sorted(keys) if key in item or name != "ports"}).decode()
    return "v:" + encode(item).decode()


def _merge(live: Any, config: Any, path: Path, *, typed: bool) -> Any:
    name = path[-1][2:] if path else ""
    if isinstance(live, dict) and isinstance(config, dict) and not (typed and name in _ATOMIC):
        merged = dict(live)
        for inner, value in config.items():
            below = typed or (not path and inner == "metadata")
            merged[inner] = (
                _merge(live.get(inner), value, (*path, f"f:{inner}"), typed=below) if inner in live else value
            )
        return merged
    if typed and isinstance(live, list) and isinstance(config, list) and _has_keys(path):
        items = {_element(name, item): item for item in live}
        order = _merged_order(list(items), [_element(name, item) for item in config])
        for item in config:
            place = _element(name, item)
            items[place] = _merge(items.get(place), item, (*path, "k:"), typed=True) if name not in _ATOMIC else item
        return [items[place] for place in order]
    return config


def _merged_order(live: list[str], applied: list[str]) -> list[str]:
    """Order the keys of a merged list as structured-merge-diff does.

    The applied items get the applied order. The other items keep their order, and stay between the applied items that
    did not move.
    """
    order: list[str] = []
    shared = [key for key in applied if key in live]
    for key in live:
        if key not in applied:
            order.append(key)
        elif key == shared[0]:
            shared.pop(0)
            order += applied[: applied.index(key) + 1]
    return list(dict.fromkeys(order + applied))  # the first occurrence of each key counts


def _remove(value: Any, path: Path, *, typed: bool, top: bool = True) -> None:
    """Remove the field at a path, unless it is a map that still has fields. A list item is removed whole.

    As on a real server, a parent that becomes empty is dropped from a typed object, and becomes null in a custom
    resource. A top-level parent such as `spec` is left to the caller.
    """
    element, rest = path[0], path[1:]
    if isinstance(value, list):
        keys = set(json.loads(element[2:])) if element.startswith("k:") else set()
        for item in [item for item in value if _matches(item, element)]:
            if rest and not (len(rest) == 1 and rest[0][2:] in keys):
                _remove(item, rest, typed=typed, top=False)
            elif not rest:
                value.remove(item)
        return
    name = element[2:]
    if not isinstance(value, dict) or name not in value:
        return
    if not rest:
        if not isinstance(value[name], dict) or not value[name] or name in _ATOMIC:
            del value[name]
        return
    if isinstance(value[name], list) and rest[0].startswith("f:"):
        return  # the parent was a map and has been replaced by a list
    _remove(value[name], rest, typed=typed, top=False)
    if value[name] in ({}, []) and not top:
        if typed:
            del value[name]
        else:
            value[name] = None


def _matches(item: Any, element: str) -> bool:
    wanted = json.loads(element[2:])
    if element.startswith("v:"):
        return bool(item == wanted)
    return isinstance(item, dict) and all((_KEY_DEFAULTS | item).get(key) == value for key, value in wanted.items())


def _same(one: Any, other: Any) -> bool:
    # In Python, True == 1, but in JSON they are different values.
    return one is other or (type(one) is type(other) and encode(one, sort=True) == encode(other, sort=True))


def _decode_set(tree: Mapping[str, Any], path: Path = ()) -> Iterator[Path]:
    for element, inner in tree.items():
        if element == ".":
            yield path
        elif inner:
            yield from _decode_set(inner, (*path, element))
        else:
            yield (*path, element)


def _encode_set(paths: set[Path]) -> Object:
    tree: Object = {}
    for path in sorted(paths):
        node = tree
        for element in path:
            node = node.setdefault(element, {})
    for path in paths:
        node = tree
        for element in path:
            node = node[element]
        if node:
            node["."] = {}
    return _sorted(tree)


def _sorted(tree: Object) -> Object:
    return {name: _sorted(tree[name]) for name in sorted(tree)}


def _shown(manager: Manager) -> str:
    text = json.dumps(manager.name)
    if manager.subresource:
        text += f' with subresource "{manager.subresource}"'
    return text if manager.operation == "Apply" else f"{text} using {manager.api_version}"


def _dotted(path: Path) -> str:
    return "".join(f".{element[2:]}" if element.startswith("f:") else _bracketed(element) for element in path)


def _bracketed(element: str) -> str:
    value = json.loads(element[2:])
    if element.startswith("v:"):
        return f"[={json.dumps(value)}]"
    return "[" + ",".join(f"{key}={json.dumps(part)}" for key, part in value.items()) + "]"


def _conflict_message(found: Sequence[tuple[Manager, Path]]) -> str:
    if len(found) == 1:
        ((manager, path),) = found
        return f"Apply failed with 1 conflict: conflict with {_shown(manager)}: {_dotted(path)}"
    lines = []
    for manager in dict.fromkeys(manager for manager, _ in found):
        lines.append(f"conflicts with {_shown(manager)}:")
        lines += [f"- {_dotted(path)}" for one, path in found if one == manager]
    return f"Apply failed with {len(found)} conflicts: " + "\n".join(lines)
