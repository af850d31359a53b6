"""Generates calls of `Context.edit` that race with another client.

Each change works on a dict and on an instance alike. The expected object is the change applied to the server's plain
JSON, so it is computed without the library's encoder.
"""

import asyncio
import json
import random
from contextlib import nullcontext
from copy import deepcopy
from typing import Any
from unittest.mock import patch

import pytest

from informer import ApiError, Duration, Metadata, Resource
from informer._client.http import single_request
from informer.testing import faults, match
from tests.controller.managing import managing
from tests.models.reading import LIBRARIES, REQUIRED, make
from tests.sending import request

each_form = pytest.mark.parametrize("form", ["dict", *LIBRARIES])

INITIAL = {"size": 1, "timeout": "60s", "tags": {"a": "b"}, "ports": [], "undeclared": 1}
LOST = [faults.NoAnswer(faults.End.RESET), faults.status_answer(504, "Timeout", "try again", retry_after=1)]


def losing_response(server: Any, resource: Resource, name: str, failure: Any) -> Any:
    """Return a fault that stores a merge patch, and then fails the request."""

    async def fault(exchange: Any, proceed: Any) -> None:
        server.patch(resource, name, json.loads(exchange.request.body), namespace="shop")
        await failure(exchange, proceed)

    return fault


def get(value: Any, name: str) -> Any:
    return value[name] if isinstance(value, dict) else getattr(value, name)


def put(value: Any, name: str, field: Any) -> None:
    if not isinstance(value, dict):
        setattr(value, name, field)
    elif field is None:
        value.pop(name, None)
    else:
        value[name] = field


def mutate(part: Any, seed: float, new_port: Any) -> None:
    """Change a spec or a status in place. The counter shows a change that is lost or made twice."""
    rng = random.Random(seed)
    put(part, "size", get(part, "size") + 1)
    tags, ports = get(part, "tags"), get(part, "ports")
    for _ in range(3):
        number = rng.randrange(10**9)
        match rng.choice(["limit", "tag", "untag", "insert", "insert", "remove", "rewrite", "shuffle"]):
            case "limit":
                put(part, "limit", rng.choice([None, number]))
            case "tag":
                tags[rng.choice("abc")] = str(number)
            case "untag":
                tags.pop(rng.choice("abc"), None)
            case "insert":
                ports.insert(rng.randint(0, len(ports)), new_port(name=f"p{number}", number=number))
            case "remove" if ports:
                del ports[rng.randrange(len(ports))]
            case "rewrite" if ports:
                port = rng.choice(ports)
                put(port, "name", f"p{number}")
                put(port, "number", rng.choice([None, number]))
            case "shuffle":
                rng.shuffle(ports)


class GeneratedEdits:
    """One seeded reconcile of the object `a`, which edits either `a` or `b`."""

    def __init__(self, api: Any, resource: Resource, namespace: str, form: str, seed: int) -> None:
        self.api, self.resource, self.namespace = api, resource, namespace
        self.random = random.Random(f"{form} {seed}")
        self.name = "ab"[seed % 2]
        self.path = resource.path(namespace, self.name)
        self.model, self.port = None, dict
        if form != "dict":
            self.port = make(form, "Port", name=(str, REQUIRED), number=(int | None, None))
            part = make(
                form,
                "Part",
                size=(int, 0),
                limit=(int | None, None),
                paused=(bool, False),
                timeout=(Duration, REQUIRED),
                tags=(dict[str, str], REQUIRED),
                ports=(list[self.port], REQUIRED),
            )
            self.model = make(form, metadata=(Metadata, REQUIRED), spec=(part, REQUIRED), status=(part, REQUIRED))
        self.expected = {"spec": deepcopy(INITIAL), "status": deepcopy(INITIAL)}
        self.conflicts = 0

    async def play(self, steps: int, fake: Any = None, flowing: asyncio.Event | None = None) -> None:
        """Run the reconcile. A fake server also loses responses, and holds back events while `flowing` is not set."""
        flowing = flowing or asyncio.Event()
        flowing.set()
        head = {"apiVersion": self.resource.api_version, "kind": self.resource.kind, "spec": INITIAL}
        for name in "ab":
            await self.send("POST", self.resource.path(self.namespace), head | {"metadata": {"name": name}})
        await self.store("status")
        begun = asyncio.get_running_loop().create_future()
        ended = asyncio.Event()

        async def reconcile(obj: Any, context: Any) -> None:
            if obj.name == "a" and not begun.done():
                begun.set_result(context)
                await ended.wait()

        async with managing(nullcontext(self.api)) as manager:
            manager.controller(manager.factory.informer(self.resource, namespace=self.namespace), reconcile)
            context = await begun
            try:
                with patch.object(single_request, "request", self.request_after_other_client):
                    for _ in range(steps):
                        self.random.choice([flowing.set, flowing.clear])()
                        await self.edit(context, fake)
            finally:
                ended.set()

    async def edit(self, context: Any, fake: Any) -> None:
        part, seed = self.random.choice(["spec", "status"]), self.random.random()
        scene = self.random.choice(["plain", "plain", "cancelled", "lost" if fake else "plain"])
        conflicts = self.conflicts = 0 if scene == "lost" else self.random.randrange(3)
        calls = []

        def change(obj: Any) -> Any:
            calls.append(obj)
            mutate(get(obj, part), seed, self.port)
            if scene == "cancelled":
                call.cancel()
            return obj

        await self.other_edit()
        subresource = "status" if part == "status" else ""
        call = asyncio.create_task(
            context.edit(self.resource, self.name, change, model=self.model, subresource=subresource)
        )
        if scene == "lost" and not self.is_ambiguous(part, seed):
            fake.faults.add(match("patch"), losing_response(fake, self.resource, self.name, self.random.choice(LOST)))
        await asyncio.wait([call])
        await context._reconcile.calls.finish()

        is_refused = self.is_ambiguous(part, seed)
        if scene == "cancelled":
            assert call.cancelled()
        elif is_refused:
            with pytest.raises(ValueError, match="must keep undeclared"):
                call.result()
        else:
            with pytest.raises(ApiError) if scene == "lost" else nullcontext():
                call.result()
        if not is_refused:
            mutate(self.expected[part], seed, dict)
        stored = await self.send("GET", self.path)
        assert {part: stored[part] for part in self.expected} == self.expected, scene
        assert len(calls) == conflicts - self.conflicts + 1
        assert is_refused or not self.conflicts

    def is_ambiguous(self, part: str, seed: float) -> bool:
        """Return whether a change adds a port that may be a renamed copy of a removed one with an undeclared field."""
        changed = deepcopy(self.expected[part])
        old = [*changed["ports"]]
        mutate(changed, seed, dict)
        kept = {*map(id, old)} & {*map(id, changed["ports"])}
        removes = any("undeclared" in port and id(port) not in kept for port in old)
        return self.model is not None and removes and len(changed["ports"]) > len(kept)

    async def request_after_other_client(self, api: Any, method: str, path: str, **options: Any) -> bytes:
        if method == "PATCH" and self.conflicts:
            self.conflicts -= 1
            await self.other_edit()
        return await request(api, method, path, **options)

    async def other_edit(self) -> None:
        part = self.random.choice(["spec", "status"])
        mutate(self.expected[part], self.random.random(), lambda **port: port | {"undeclared": port["number"]})
        await self.store(part)

    async def store(self, part: str) -> None:
        operations = [{"op": "add", "path": f"/{part}", "value": self.expected[part]}]
        path = self.path + ("/status" if part == "status" else "")
        await self.send("PATCH", path, operations, content_type="application/json-patch+json")

    async def send(self, method: str, path: str, body: Any = None, **options: Any) -> Any:
        return json.loads(await request(self.api, method, path, body=body, timeout=60, **options))
