"""Judges an operator's writes by a client that skips nothing.

The operator writes in one namespace. A plain client sends each of the same writes to a twin namespace, and other writers act in
both. After each call the two must hold the same.
"""

import asyncio
import json
import random
import re
from collections import Counter
from contextlib import AsyncExitStack
from typing import Any

from prometheus_client import CollectorRegistry

from informer import ApiError, InformerOptions, Resource
from informer.controller import Condition, Manager
from tests.controller.operating import CONFIG_MAPS, reference
from tests.sending import request

NAME = "judged"
CACHES = [{}, {}, {}, None, {"label_selector": "state=idle"}, {"managed_fields": False}, {"metadata_only": True}]
MERGE, APPLY = "application/merge-patch+json", "application/apply-patch+yaml; charset=utf-8"
OWN_CALLS = ["patch", "patch_status", "replace_status", "condition", "apply_own", "wrote_own", "status_of_other"]
CHILD_CALLS = ["apply", "apply", "apply_unowned", "share", "get_or_create", "patch_child", "wrote_child", "delete"]


class Judge:
    """One seeded history. Runs for the objects `a` and `b` are under way at once, and last until the history ends them.

    Args:
        api: For the operator and for the plain client.
        owners: A custom resource with a status.
        namespaces: The operator's, and its twin.
        flowing: While it is not set, the server holds back the events of watches. None if the server cannot.
    """

    def __init__(
        self, api: Any, owners: Resource, namespaces: list[str], seed: int, flowing: asyncio.Event | None = None
    ) -> None:
        self.api, self.owners, self.flowing = api, owners, flowing
        self.here, self.twin = namespaces
        self.random = random.Random(seed)
        self.cache = CACHES[seed % len(CACHES)]
        self.calls = self.random.sample(OWN_CALLS, 3) + self.random.sample(CHILD_CALLS, 4)  # few, so that they meet
        self.steps: list[str] = [f"cache: {self.cache}"]
        self.counts: Counter[str] = Counter()
        self.unheard: set[str] = set()  # changed by another writer, of which the operator cannot know yet
        self.deleted: set[tuple[str, str]] = set()  # a run, and an object that was deleted behind its back
        self.stack = AsyncExitStack()

    async def play(self, steps: int) -> None:
        self.uids = {}
        for namespace in (self.here, self.twin):
            for name in "ab":
                head = {"apiVersion": self.owners.api_version, "kind": self.owners.kind}
                body = head | {"metadata": {"name": name}, "spec": {"size": 0}}
                self.uids[namespace, name] = await self.send("POST", self.owners.path(namespace), body)
        async with self.stack:
            await self.restart()
            events = [self.call] * 14 + [self.two_calls, self.other_writer, self.other_writer]
            for _ in range(steps):
                await self.random.choice([*events, self.next_run, self.lag, self.restart])()

    # ------------------------------------------------------------------ the operator's life

    async def restart(self) -> None:
        self.steps.append("restart")
        await self.stack.aclose()
        self.runs, self.begun = {}, {name: asyncio.Queue() for name in "ab"}
        self.unheard.clear()
        self.deleted.clear()
        if self.flowing:
            self.flowing.set()

        async def reconcile(obj, context):
            if obj.name in self.begun:
                ended = asyncio.Event()
                self.begun[obj.name].put_nowait((context, ended))
                await ended.wait()

        self.registry = CollectorRegistry()
        options = InformerOptions(registry=self.registry)
        quiet = {"leader_election": False, "port": None, "handle_signals": False, "on_fatal": print}
        manager = Manager(NAME, api=self.api, options=options, **quiet)
        await manager.start()
        self.stack.push_async_callback(manager.stop)
        self.stack.callback(lambda: [ended.set() for _, ended in self.runs.values()])
        self.informers = {self.owners: manager.factory.informer(self.owners, namespace=self.here)}
        if self.cache is not None:
            self.informers[CONFIG_MAPS] = manager.factory.informer(CONFIG_MAPS, namespace=self.here, **self.cache)
        self.controller = manager.controller(self.informers[self.owners], reconcile, name="c", timeout=3600)
        for name in "ab":
            self.runs[name] = await self.begun[name].get()
        await self.catch_up()

    async def next_run(self) -> None:
        name = self.random.choice("ab")
        self.steps.append(f"next run for {name}")
        self.runs[name][1].set()
        self.controller.add(f"{self.here}/{name}")
        self.runs[name] = await self.begun[name].get()

    async def lag(self) -> None:
        if self.flowing and self.flowing.is_set():
            self.steps.append("caches lag")
            self.flowing.clear()
        else:
            await self.catch_up()

    async def catch_up(self) -> None:
        """Return once the caches have all that was written, which a last write to each resource shows."""
        self.steps.append("caches catch up")
        if self.flowing:
            self.flowing.set()
            await asyncio.sleep(0.1)
        else:
            for resource, informer in self.informers.items():
                metadata = {"labels": {"state": "idle"}, "annotations": {"n": str(len(self.steps))}}
                last = await self.plain_apply(resource, self.here, "z", {"metadata": metadata}, "judge")
                await informer.wait_for_version(last["metadata"]["resourceVersion"], timeout=60)
        self.unheard.clear()

    # ------------------------------------------------------------------ writes

    async def other_writer(self) -> None:
        name, value = self.random.choice(["a", "b", "of-a", "common"]), self.random.choice(["idle", "busy"])
        resource = self.resource_of(name)
        changes = [{"metadata": {"labels": {"state": value}}}]
        changes += [{"status": {"phase": value}}] if name in {"a", "b"} else [{"data": {"a": value}}, None]
        change = self.random.choice(changes)
        self.steps.append(f"another writer: {name} {change}")
        for namespace in (self.here, self.twin):
            if change is None:
                await self.send("DELETE", resource.path(namespace, name), None)
                self.deleted |= {(run, name) for run in "ab"}
            else:
                await self.plain_patch(resource, namespace, name, change, "person")
        if resource in self.informers:
            self.unheard.add(name)
        if self.random.random() < 0.7 and (not self.flowing or self.flowing.is_set()):
            await self.catch_up()

    async def call(self) -> None:
        await self.judge(self.random.choice("ab"), [self.random.choice(self.calls)])

    async def two_calls(self) -> None:
        """Calls that a run makes at once count in the order in which it has made them."""
        await self.catch_up()
        await self.judge(self.random.choice("ab"), self.random.choices(["patch", "apply_own", "patch_status"], k=2))

    async def judge(self, run: str, calls: list[str]) -> None:
        writes = [self.write(run, call) for call in calls]
        name, context = writes[0][0], self.runs[run][0]
        before, sent = await self.state(self.here, name), len(context._reconcile.writes)
        try:
            await asyncio.gather(*(ours(context) for _, ours, _ in writes))
        except ApiError as error:
            meant_another = error.status == 409 and (run, name) in self.deleted
            assert meant_another or (error.status, before) == (404, None), self.story(error)
            self.counts["refused"] += 1
        else:
            self.counts["sent" if len(context._reconcile.writes) > sent else "skipped"] += 1
            for _, _, plain in writes:
                await plain(self.twin)
            if len(context._reconcile.writes) > sent:
                self.unheard.discard(name)
                self.deleted.discard((run, name))
            elif name in self.unheard or (calls == ["delete"] and (run, name) in self.deleted):
                # The event that is on its way causes the run which makes up for it. An object made anew is not deleted.
                await writes[0][2](self.here)
                self.unheard.add(name)
            if calls == ["delete"]:
                self.deleted |= {(one, name) for one in "ab"}
        found, wanted = await self.state(self.here, name), await self.state(self.twin, name)
        assert found == wanted, self.story(f"{found}\ninstead of\n{wanted}")

    def write(self, run: str, call: str) -> tuple[str, Any, Any]:
        """Return the name of the object, the operator's call, and the same as a plain request in a namespace."""
        value = self.random.choice(["idle", "idle", "busy", None])
        members = {"a": value} if value else {}
        labels = {"metadata": {"labels": {"state": value}}}
        child = self.random.choice([f"of-{run}", "common"])
        self.steps.append(f"run for {run}: {call} {value} ({child})")

        def patching(name, patch, manager=NAME):
            return lambda namespace: self.plain_patch(self.resource_of(name), namespace, name, patch, manager)

        def applying(name, body, manager=NAME, **options):
            async def plain(namespace):
                owner = reference(self.uids[namespace, run], controller=True, blockOwnerDeletion=True)
                metadata = body["metadata"] | ({} if options else {"ownerReferences": [owner]})
                if options.get("shared") and "data" not in body and not await self.state(namespace, name):
                    return
                await self.plain_apply(self.resource_of(name), namespace, name, body | {"metadata": metadata}, manager)

            named = body | {"metadata": body["metadata"] | {"name": name}}
            return name, lambda context: context.apply(self.resource_of(name), named, adopt=True, **options), plain

        def with_another_client(name, patch):
            async def ours(context):
                if answer := await patching(name, patch, "client")(self.here):
                    context.wrote(self.resource_of(name), answer)

            return name, ours, patching(name, patch, "client")

        async def create(namespace):
            if not await self.state(namespace, f"of-{run}"):
                await applying(f"of-{run}", {"metadata": {}, "data": {"a": "new"}}, f"{NAME}/created")[2](namespace)

        status, labelled = {"status": {"phase": value}}, labels if value else {"metadata": {}}
        match call:
            case "patch":
                return run, lambda context: context.patch(labels), patching(run, labels)
            case "patch_status":
                return run, lambda context: context.patch_status(status["status"]), patching(run, status)
            case "replace_status":
                whole = {"status": {"map": {"idle": None, "busy": None, str(value): "1"} | {"None": None}}}
                given = {"map": {value: "1"} if value else {}}
                return run, lambda context: context.patch_status(given, replace=True), patching(run, whole)
            case "condition":
                entry = {"type": "Ready", "status": "True", "reason": str(value), "message": ""}
                plain = patching(run, {"status": {"conditions": [entry]}})
                return run, lambda context: context.patch_status({}, Condition("Ready", True, str(value))), plain
            case "apply_own":
                return applying(run, labelled, owned=False)
            case "wrote_own":
                return with_another_client(run, self.random.choice([labels, status]))
            case "status_of_other":
                name = self.random.choice("ab")
                plain = patching(name, status)
                return name, lambda one: one.patch_object(self.owners, name, status, subresource="status"), plain
            case "apply":
                return applying(f"of-{run}", labelled | {"data": members | {"b": "1"}})
            case "apply_unowned":
                return applying("common", labelled | {"data": members | {"b": "1"}}, owned=False)
            case "share":
                body = {"metadata": {}} | ({"data": {run: value}} if value else {})
                return applying("common", body, f"{NAME}/c/{self.here}/{run}", shared=True)
            case "get_or_create":
                body = {"metadata": {"name": f"of-{run}"}, "data": {"a": "new"}}
                return f"of-{run}", lambda context: context.get_or_create(CONFIG_MAPS, body), create
            case "patch_child":
                patch = self.random.choice([labels, {"data": {"a": value}}])
                return child, lambda context: context.patch_object(CONFIG_MAPS, child, patch), patching(child, patch)
            case "wrote_child":
                return with_another_client(child, {"data": {"a": value}})
            case _:
                return (
                    child,
                    lambda context: context.delete(CONFIG_MAPS, child),
                    lambda namespace: self.send("DELETE", CONFIG_MAPS.path(namespace, child), None),
                )

    # ------------------------------------------------------------------ the client that skips nothing

    async def send(self, method: str, path: str, body: Any, **options: Any) -> Any:
        try:
            return json.loads(await request(self.api, method, path, body=body, timeout=60, **options))
        except ApiError as error:
            if error.status != 404:
                raise
            return None

    async def plain_patch(self, resource: Resource, namespace: str, name: str, patch: Any, manager: str) -> Any:
        path = resource.path(namespace, name) + "/status" * ("status" in patch)
        return await self.send("PATCH", path, patch, content_type=MERGE, query={"fieldManager": manager})

    async def plain_apply(self, resource: Resource, namespace: str, name: str, body: Any, manager: str) -> Any:
        head = {"apiVersion": resource.api_version, "kind": resource.kind}
        text = json.dumps(head | body | {"metadata": body["metadata"] | {"name": name}}).encode()
        query = {"fieldManager": manager, "force": "true"}
        return await self.send("PATCH", resource.path(namespace, name), text, content_type=APPLY, query=query)

    async def state(self, namespace: str, name: str) -> Any:
        """Return an object and who has applied which fields, without what differs between twins."""
        obj = await self.send("GET", self.resource_of(name).path(namespace, name), None)
        if obj is None:
            return None
        metadata = obj.pop("metadata")
        for condition in obj.get("status", {}).get("conditions", ()):
            for added in ("lastTransitionTime", "observedGeneration"):
                condition.pop(added, None)
        applied = {
            entry["manager"]: re.sub(r"k:\{[^}]*uid[^}]*\}", "owner", json.dumps(entry["fieldsV1"], sort_keys=True))
            for entry in metadata.get("managedFields", ())
            if entry["operation"] == "Apply"
        }
        owners = [one["name"] for one in metadata.get("ownerReferences", ())]
        return obj | {"labels": metadata.get("labels") or {}, "owners": owners, "applied": applied}

    def resource_of(self, name: str) -> Resource:
        return self.owners if name in {"a", "b"} else CONFIG_MAPS

    def story(self, end: object) -> str:
        return "\n".join([*self.steps, str(end)])
