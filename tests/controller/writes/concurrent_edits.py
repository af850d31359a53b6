"""Generates reconciles whose writes are interleaved with another client's edits.

The expected state is computed without the library: each field has the value of whoever changed it last.
"""

import asyncio
import json
import random
from contextlib import nullcontext
from functools import partial
from itertools import count
from typing import Any

from informer import ApiError, Metadata, Resource
from informer.controller import Condition, Context
from tests.controller.managing import managing
from tests.controller.writes.judge import MERGE
from tests.controller.writes.stored_instances import replaced
from tests.models.reading import REQUIRED, make
from tests.sending import request

FIELDS = ("size", "weight", "limit", "ports")
INITIAL = {"size": 1, "weight": 1, "ports": [1]}


def site_model(library: str) -> type:
    fields = {"size": (int, 0), "weight": (int, 0), "limit": (int | None, None), "ports": (list[int] | None, None)}
    spec = make(library, "Spec", paused=(bool, False), **fields)
    status = make(library, "Status", conditions=(list[dict[str, Any]] | None, None), **fields)
    return make(library, "Site", metadata=(Metadata, REQUIRED), spec=(spec, REQUIRED), status=(status | None, None))


class ConcurrentEdits:
    """One seeded reconcile of the object `a`, which writes either `a` or the object `b` that it reads with `get`.

    Args:
        flowing: While it is not set, the server holds back watch events. None if the server cannot do that.
    """

    def __init__(
        self,
        api: Any,
        resource: Resource,
        namespace: str,
        library: str,
        seed: int,
        flowing: asyncio.Event | None = None,
    ) -> None:
        self.api, self.resource, self.namespace, self.flowing = api, resource, namespace, flowing
        self.model = site_model(library)
        self.random = random.Random(f"{library} {seed}")
        self.name = "ab"[seed % 2]
        self.numbers = count(2)
        self.expected = {"spec": dict(INITIAL), "status": dict(INITIAL)}
        self.condition_types: list[str] = []
        self.unseen: set[tuple[str, str]] = set()  # the fields that the other client has changed last
        self.steps: list[object] = []
        self.other_has_written = False
        self.successes = 0

    async def play(self, steps: int) -> None:
        head = {"apiVersion": self.resource.api_version, "kind": self.resource.kind}
        for name in "ab":
            await self.send(
                "POST", self.resource.path(self.namespace), head | {"metadata": {"name": name}, "spec": INITIAL}
            )
        await self.plain_patch("status", INITIAL)
        begun = asyncio.get_running_loop().create_future()
        ended = asyncio.Event()

        async def reconcile(site: Any, context: Context) -> None:
            if site.metadata.name == "a" and not begun.done():
                begun.set_result((site, context))
                await ended.wait()

        async with managing(nullcontext(self.api)) as manager:
            informer = manager.factory.informer(self.resource, namespace=self.namespace, model=self.model)
            await informer.wait_until(f"{self.namespace}/{self.name}", lambda site: bool(site and site.status))
            manager.controller(informer, reconcile)
            self.site, self.context = await begun
            try:
                if self.name == "b":
                    self.site = await self.context.get(self.resource, "b", model=self.model)
                actions = (
                    [self.write] * 4 + [self.other_edit] * 2 + [self.set_condition, self.other_condition, self.lag]
                )
                for _ in range(steps):
                    await self.random.choice(actions)()
                    await self.check()
            finally:
                ended.set()

    async def check(self) -> None:
        stored = await self.stored()
        assert [one["type"] for one in stored["status"].pop("conditions", [])] == self.condition_types, self.steps
        assert {part: stored[part] for part in self.expected} == self.expected, self.steps

    def new_edit(self) -> tuple[str, str, Any]:
        field = self.random.choice(FIELDS)
        number = next(self.numbers)
        return self.random.choice(["spec", "status"]), field, [number] if field == "ports" else number

    # ------------------------------------------------------------------ the reconcile function

    async def write(self) -> None:
        part, field, value = self.new_edit()
        old = getattr(self.site, part)
        if field in INITIAL and getattr(old, field) != INITIAL[field] and self.random.random() < 0.4:
            value = INITIAL[field]
        site = replaced(self.site, **{part: replaced(old, **{field: value})})
        forms = ["dict", "json"]
        if part == "status":
            forms += ["instance", "instance"]
        elif self.name == "a":
            forms.append("exact")
        form = self.random.choice(forms)
        self.steps.append((form, part, field, value))
        try:
            await self.write_as(form, site, part, field)
        except ApiError as error:
            undoes_list = field == "ports" and (part, field) in self.unseen
            if not (error.status == 409 and (undoes_list or (form == "exact" and self.other_has_written))):
                raise
            return
        assert (form != "exact" and field != "ports") or (part, field) not in self.unseen, self.steps
        self.site = site
        self.expected[part][field] = value
        self.unseen.discard((part, field))
        self.successes += 1

    async def write_as(self, form: str, site: Any, part: str, field: str) -> None:
        subresource = "status" if part == "status" else ""
        patch = partial(self.context.patch_object, self.resource, self.name, subresource=subresource)
        instance = getattr(site, part)
        value = getattr(instance, field)
        match form:
            case "instance" if self.name == "a":
                await self.context.patch_status(instance)
            case "instance":
                await patch({part: instance})
            case "dict":
                await patch({part: {field: value}})
            case "exact":
                await self.context.patch({part: {field: value}}, exact=True)
            case "json":
                operations = [{"op": "add", "path": f"/{part}/{field}", "value": value}]
                await self.context.json_patch(self.resource, self.name, operations, subresource=subresource)

    async def set_condition(self) -> None:
        self.steps.append("own condition")
        self.condition_types.append(f"Own{next(self.numbers)}")
        condition = Condition(self.condition_types[-1], True, "Set")
        await self.context.patch_object(self.resource, self.name, {}, condition, subresource="status")

    # ------------------------------------------------------------------ everyone else

    async def other_edit(self) -> None:
        part, field, value = self.new_edit()
        self.steps.append(("other", part, field, value))
        await self.plain_patch(part, {field: value})
        self.expected[part][field] = value
        self.unseen.add((part, field))
        self.other_has_written = True

    async def other_condition(self) -> None:
        self.steps.append("other condition")
        self.condition_types.append(f"Other{next(self.numbers)}")
        present = (await self.stored())["status"].get("conditions", [])
        await self.plain_patch("status", {"conditions": [*present, {"type": self.condition_types[-1]}]})
        self.other_has_written = True

    async def lag(self) -> None:
        if self.flowing:
            self.steps.append("lag begins" if self.flowing.is_set() else "lag ends")
            (self.flowing.clear if self.flowing.is_set() else self.flowing.set)()

    async def stored(self) -> Any:
        return await self.send("GET", self.resource.path(self.namespace, self.name))

    async def plain_patch(self, part: str, fields: Any) -> None:
        path = self.resource.path(self.namespace, self.name) + ("/status" if part == "status" else "")
        await self.send("PATCH", path, {part: fields}, content_type=MERGE)

    async def send(self, method: str, path: str, body: Any = None, **options: Any) -> Any:
        return json.loads(await request(self.api, method, path, body=body, timeout=60, **options))
