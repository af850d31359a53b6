"""Generates reconciles that use every verb, while a second client may write before each of their requests.

The judge does not use the library. It remembers what the second client has stored and removed, and compares that with
the server's objects after every call. The generated program never names that client's keys or items, and never passes
`adopt=True` or `foreign=True`.
"""

import asyncio
import json
import random
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from itertools import count
from typing import Any
from unittest import mock

from informer import ApiError, KubeObject, Resource
from informer._cache.read_hook import current_reads
from informer._client.http import single_request
from informer.controller import Condition, Context, RetryError
from informer.resources import CONFIG_MAPS
from tests.controller.managing import managing
from tests.controller.writes.judge import MERGE
from tests.sending import request

LISTS = (("spec", "items"), ("status", "items"), ("status", "conditions"), ("metadata", "finalizers"))
MAPS = (("spec", "keys"), ("status", "keys"), ("metadata", "labels"))
VERBS = ("patch", "status", "condition", "json_patch", "edit", "apply_to_parent", "apply", "create", "delete")


def nested(path: tuple[str, str], value: Any) -> dict[str, Any]:
    return {path[0]: {path[1]: value}}


def at(obj: Any, path: tuple[str, str]) -> Any:
    return (obj.get(path[0]) or {}).get(path[1]) or []


def item(path: tuple[str, str], name: str) -> Any:
    return {"type": name} if path[1] == "conditions" else f"example.test/{name}"


class SecondClient:
    """Writes to the parents `a` and `b` and to ConfigMaps, and checks that none of its changes is undone."""

    def __init__(self, api: Any, parents: Resource, namespace: str, rng: random.Random, log: list[Any]) -> None:
        self.api, self.parents, self.namespace, self.random, self.log = api, parents, namespace, rng, log
        self.numbers = count()
        self.present: list[tuple[str, tuple[str, str], Any]] = []  # the parent, the path, and a list item or map key
        self.removed: list[tuple[str, tuple[str, str], Any]] = []
        self.objects: dict[str, Any] = {}  # the ConfigMaps that this client has created, by name
        self.keys: list[tuple[str, str, str]] = []  # the name, uid and key of what it has added to the operator's

    async def send(self, method: str, resource: Resource, name: str = "", body: Any = None, below: str = "") -> Any:
        """Return the response, or None for 404."""
        path = resource.path(self.namespace, name or None) + below
        options = {"content_type": MERGE} if method == "PATCH" else {}
        if method == "POST":
            body = {"apiVersion": resource.api_version, "kind": resource.kind} | body
        query = {"fieldManager": "second"} if body else {}
        try:
            return json.loads(await request(self.api, method, path, body=body, query=query, timeout=60, **options))
        except ApiError as error:
            if error.status != 404:
                raise
            return None

    async def change_parent(self, name: str, part: str) -> None:
        """Add a key or a list item to a parent, or remove an item that this client has added."""
        path = self.random.choice([one for one in (*LISTS, *LISTS, *MAPS) if one[0] == part])
        new = f"theirs-{next(self.numbers)}"
        stored = at(await self.send("GET", self.parents, name), path)
        own = [one for one in self.present if one[:2] == (name, path)]
        if path in MAPS:
            value: Any = {new: "x"}
            self.present.append((name, path, new))
        elif own and self.random.random() < 0.3:
            self.present.remove(own[0])
            self.removed.append(own[0])
            value = [one for one in stored if one != own[0][2]]
        else:
            self.present.append((name, path, item(path, new)))
            value = [*stored, item(path, new)]
        self.log.append(("second client", name, path, value))
        await self.send("PATCH", self.parents, name, nested(path, value), "/status" if part == "status" else "")

    async def change_child(self, name: str) -> None:
        """Take a free name, add a key to the operator's ConfigMap, or replace that with one of this client."""
        if name in self.objects:
            return
        stored = await self.send("GET", CONFIG_MAPS, name)
        if stored and self.random.random() < 0.6:
            key = f"theirs-{next(self.numbers)}"
            self.log.append(("second client adds", key, name))
            await self.send("PATCH", CONFIG_MAPS, name, {"data": {key: "x"}})
            self.keys.append((name, stored["metadata"]["uid"], key))
        elif self.random.random() < 0.5:
            self.log.append(("second client creates", name))
            await self.send("DELETE", CONFIG_MAPS, name)
            body = {"metadata": {"name": name}, "data": {"value": "theirs"}}
            self.objects[name] = await self.send("POST", CONFIG_MAPS, body=body)

    async def check(self) -> None:
        parents = {one["metadata"]["name"]: one for one in (await self.send("GET", self.parents))["items"]}
        assert [one for one in self.present if one[2] not in at(parents[one[0]], one[1])] == [], self.log
        assert [one for one in self.removed if one[2] in at(parents[one[0]], one[1])] == [], self.log
        children = {one["metadata"]["uid"]: one for one in (await self.send("GET", CONFIG_MAPS))["items"]}
        for made in self.objects.values():
            stored = children.get(made["metadata"]["uid"])
            assert stored, self.log
            assert (stored["data"]["value"], stored["metadata"].get("ownerReferences")) == ("theirs", None), self.log
        assert [one for one in self.keys if one[1] in children and one[2] not in children[one[1]]["data"]] == [], (
            self.log
        )

    async def release(self) -> None:
        """Remove all finalizers, so that the parents can be deleted."""
        for name in "ab":
            await self.send("PATCH", self.parents, name, {"metadata": {"finalizers": None}})


class Interleaving:
    """One seeded series of reconciles of the parent `a`.

    Args:
        flowing: While it is not set, the server holds back watch events. None if the server cannot do that.

    Attributes:
        stored: How many calls of each verb have succeeded.
        refused: How many have raised.
    """

    def __init__(
        self, api: Any, parents: Resource, namespace: str, seed: int, flowing: asyncio.Event | None = None
    ) -> None:
        self.api, self.parents, self.namespace, self.flowing = api, parents, namespace, flowing
        self.random = random.Random(seed)
        self.log: list[Any] = []
        self.second = SecondClient(api, parents, namespace, self.random, self.log)
        self.numbers = count()
        self.stored: Counter[str] = Counter()
        self.refused: Counter[str] = Counter()
        self.interfere: Callable[[], Any] | None = None  # writes to the target of the running call

    async def play(self, reconciles: int) -> None:
        for name in "ab":
            await self.second.send("POST", self.parents, body={"metadata": {"name": name}, "spec": {"size": 1}})
        pending: list[asyncio.Future[None]] = []

        async def reconcile(parent: KubeObject, context: Context) -> None:
            if parent.name == "a" and pending:
                done = pending.pop()
                try:
                    done.set_result(await self.reconcile(parent, context))
                except Exception as error:
                    done.set_exception(error)

        with mock.patch.object(single_request, "request", self.request):
            async with managing(nullcontext(self.api)) as manager:
                self.informer = manager.factory.informer(self.parents, namespace=self.namespace)
                controller = manager.controller(self.informer, reconcile, fight_backoff=False)
                self.children = None
                if self.random.random() < 0.7:
                    options = self.random.choice([{}, {}, {"metadata_only": True}, {"managed_fields": False}])
                    self.children = manager.factory.informer(CONFIG_MAPS, namespace=self.namespace, **options)
                    controller.owns(self.children)
                try:
                    for _ in range(reconciles):
                        pending.append(done := asyncio.get_running_loop().create_future())
                        controller.add(f"{self.namespace}/a")
                        await done
                finally:
                    if self.flowing:
                        self.flowing.set()
                    await self.second.release()

    async def request(self, *args: Any, **options: Any) -> bytes:
        """Send a request of the library, perhaps after a write of the second client."""
        if self.interfere and current_reads.get() and self.random.random() < 0.4:
            await self.interfere()
        return await request(*args, **options)

    # ------------------------------------------------------------------ the reconcile function

    async def reconcile(self, parent: KubeObject, context: Context) -> None:
        self.parent, self.context = parent, context
        self.child = f"child-{self.random.randrange(3) + len(self.second.objects)}"
        self.log.append("reconcile")
        if self.flowing:
            (self.flowing.clear if self.random.random() < 0.3 else self.flowing.set)()
        for _ in range(self.random.randint(1, 4)):
            verb = self.random.choice(VERBS)
            try:
                await getattr(self, verb)()
                self.stored[verb] += 1
            except (ApiError, RetryError, ValueError) as error:
                if isinstance(error, ApiError) and error.status != 409:
                    raise
                self.log.append(str(error))
                self.refused[verb] += 1
            finally:
                self.interfere = None
            await self.second.check()

    async def read(self, verb: str, part: str, names: str = "ab") -> Any:
        """Choose a parent as the target of a call, and read it in one of the ways that a program can."""
        name = self.random.choice(names)
        way = self.random.choice(["get", "lister", "list", *(["argument"] if name == "a" else [])])
        self.log.append((verb, part, name, way))
        self.interfere = lambda: self.second.change_parent(name, part)
        match way:
            case "get":
                return await self.context.get(self.parents, name)
            case "lister":
                return self.informer.lister.get(name, namespace=self.namespace)
            case "list":
                return next(one for one in self.informer.lister.list() if one.name == name)
        return self.parent

    def changed(self, obj: Any, part: str) -> tuple[tuple[str, str], Any]:
        """Return a field of a parent, and a value that adds or removes only what is the operator's."""
        path = self.random.choice([one for one in (*LISTS, *LISTS, *MAPS) if one[0] == part])
        new = f"mine-{next(self.numbers)}"
        if path in MAPS:
            return path, {new: "x"}
        if self.random.random() < 0.3:
            return path, [one for one in at(obj, path) if "mine" not in str(one)] or None
        return path, [*at(obj, path), item(path, new)]

    async def patch(self) -> None:
        part = self.random.choice(["spec", "metadata"])
        obj = await self.read("patch", part)
        patch = nested(*self.changed(obj, part))
        await (self.context.patch(patch) if obj.name == "a" else self.context.patch_object(self.parents, "b", patch))

    async def status(self) -> None:
        obj = await self.read("status", "status")
        path, value = self.changed(obj, "status")
        replace = path in LISTS and self.random.random() < 0.3
        if obj.name == "a":
            await self.context.patch_status({path[1]: value}, replace=replace)
        else:
            await self.context.patch_object(
                self.parents, "b", nested(path, value), subresource="status", replace=replace
            )

    async def condition(self) -> None:
        obj = await self.read("condition", "status")
        condition = Condition(f"mine-{next(self.numbers)}", True, "Set")
        await self.context.patch_object(self.parents, obj.name, {}, condition, subresource="status")

    async def json_patch(self) -> None:
        obj = await self.read("json_patch", "spec")
        operation = {"op": "add", "path": "/spec/items", "value": [*at(obj, LISTS[0]), f"mine-{next(self.numbers)}"]}
        await self.context.json_patch(self.parents, obj.name, [operation])

    async def edit(self) -> None:
        part = self.random.choice(["spec", "status", "metadata"])
        name = (await self.read("edit", part)).name

        def change(obj: dict[str, Any]) -> dict[str, Any]:
            path, value = self.changed(obj, part)
            obj.setdefault(part, {})[path[1]] = dict(at(obj, path)) | value if path in MAPS else value
            return obj

        await self.context.edit(self.parents, name, change, subresource="status" if part == "status" else "")

    async def apply_to_parent(self) -> None:
        obj = await self.read("apply", "spec", "a")
        new = f"mine-{next(self.numbers)}"
        spec = self.random.choice([{"items": [new]}, {"items": [*at(obj, LISTS[0]), new]}, {"keys": {new: "x"}}])
        self.log.append(spec)
        await self.context.apply(self.parents, {"metadata": {"name": "a"}, "spec": spec})

    def child_body(self, *call: Any) -> dict[str, Any]:
        """Make the ConfigMap of this reconcile the target of a call, and return a body for it."""
        self.log.append((*call, self.child))
        self.interfere = lambda: self.second.change_child(self.child)
        return {"metadata": {"name": self.child}, "data": {"value": str(next(self.numbers))}}

    async def apply(self) -> None:
        options = self.random.choice([{}, {}, {"owned": False}, {"shared": True}])
        await self.context.apply(CONFIG_MAPS, self.child_body("apply", options), **options)

    async def create(self) -> None:
        verb = self.random.choice(["create", "get_or_create"])
        await getattr(self.context, verb)(CONFIG_MAPS, self.child_body(verb))

    async def delete(self) -> None:
        options = self.random.choice([{}, {"foreign": False}])
        self.child_body("delete", options)
        await self.context.delete(CONFIG_MAPS, self.child, **options)
