"""Generates programs that patch, edit and apply a Deployment's containers, beside another writer and lost responses.

The programs use only the public API. The `Judge` uses none of the library's logic: it reads the stored containers before
and after each request of a program, and knows them by name.
"""

import asyncio
import json
import random
from collections import Counter
from collections.abc import Collection
from contextlib import nullcontext
from itertools import count
from typing import Any
from unittest import mock

from informer import ApiError, KubeObject
from informer._client.http import single_request
from informer.controller import Context
from informer.resources import DEPLOYMENTS
from tests.controller.managing import managing
from tests.sending import request

type Containers = list[dict[str, Any]]

POINTER = "/spec/template/spec/containers"
APPLIED = "mine-applied"
STEPS = ("get", "label", "retag", "add", "remove", "replace", "append", "remove_by_index", "edit", "apply", "pause")
CACHES: list[dict[str, Any]] = [
    {},
    {},
    {"managed_fields": False},
    {"metadata_only": True},
    {"decode": lambda obj: KubeObject.parse(obj.raw)},
    {"field_selector": "metadata.name=a"},
]


def containers_of(deployment: Any) -> Containers:
    return deployment["spec"]["template"]["spec"]["containers"]


def with_containers(containers: Containers) -> dict[str, Any]:
    return {"spec": {"template": {"spec": {"containers": containers}}}}


def container(name: str) -> dict[str, Any]:
    return {"name": name, "image": "example.test/app:0"}


def deployment(name: str, containers: Containers) -> dict[str, Any]:
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": containers}}
    spec = {"replicas": 0, "paused": True, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


def with_defaults(body: Any) -> Any:
    """Add a default to each container in a request, as a real server does."""
    if isinstance(body, bytes):
        return json.dumps(with_defaults(json.loads(body))).encode()
    if isinstance(body, list):
        return [*map(with_defaults, body)]
    if isinstance(body, dict):
        defaults = {"imagePullPolicy": "IfNotPresent"} if "image" in body else {}
        return defaults | {name: with_defaults(value) for name, value in body.items()}
    return body


class Judge:
    """Finds the updates that one request of a program has lost.

    Attributes:
        removed: The containers that the other writer has removed.
        may_add: Those of them that the running call adds on purpose.
        may_drop: The containers that the running call is meant to remove. None stands for all of the program's own.
    """

    def __init__(self) -> None:
        self.removed: set[str] = set()
        self.may_add: Collection[str] = ()
        self.may_drop: Collection[str] | None = None
        self.losses: list[str] = []

    def compare(self, before: Containers, after: Containers) -> None:
        old, new = ({one["name"]: one for one in containers} for containers in (before, after))
        may_drop = [name for name in old if name.startswith("mine")] if self.may_drop is None else self.may_drop
        self.removed -= new.keys() & self.may_add
        self.losses += [f"{name} was deleted" for name in old if name not in new and name not in may_drop]
        self.losses += [f"{name} came back" for name in new if name not in old and name in self.removed]
        kept = [name for name in old if name in new and name != APPLIED]  # the server decides where an apply puts that
        if kept != [name for name in new if name in kept]:
            self.losses.append("the order was changed")
        self.losses += [
            f"{name} was reset" for name in kept if old[name].get("workingDir") != new[name].get("workingDir")
        ]


class Program:
    """One run of a series of steps. It builds each list from its latest read and from its own changes since then."""

    def __init__(self, history: History, context: Context, read: KubeObject) -> None:
        self.history, self.context, self.judge = history, context, history.judge
        self.name = read.name
        self.known = containers_of(read)
        self.knows_positions = True

    def new_container(self) -> dict[str, Any]:
        return container(f"mine-{next(self.history.numbers)}")

    async def patch(self, containers: Containers) -> None:
        await self.context.patch_object(DEPLOYMENTS, self.name, with_containers(containers))
        self.known = containers

    async def json_patch(self, **operation: Any) -> None:
        await self.context.json_patch(DEPLOYMENTS, self.name, [operation])

    async def get(self) -> None:
        self.known = containers_of(await self.context.get(DEPLOYMENTS, self.name))
        self.knows_positions = True

    async def pause(self) -> None:
        await asyncio.sleep(self.history.lag_seconds)

    async def label(self) -> None:
        labels = {"run": str(next(self.history.numbers))}
        await self.context.patch_object(DEPLOYMENTS, self.name, {"metadata": {"labels": labels}})

    async def retag(self) -> None:
        image = f"example.test/app:{next(self.history.numbers)}"
        await self.patch([one | {"image": image} for one in self.known])

    async def add(self) -> None:
        await self.patch([*self.known, self.new_container()])

    async def remove(self) -> None:
        await self.patch([one for one in self.known if not one["name"].startswith("mine")])

    async def replace(self) -> None:
        containers = [self.new_container(), *self.known]
        await self.json_patch(op="replace", path=POINTER, value=containers)
        self.known = containers

    async def append(self) -> None:
        new = self.new_container()
        await self.json_patch(op="add", path=f"{POINTER}/-", value=new)
        self.known = [*self.known, new]

    async def remove_by_index(self) -> None:
        if not self.knows_positions:
            await self.get()
        for _ in range(2):
            index = next((n for n, one in enumerate(self.known) if one["name"].startswith("mine")), None)
            if index is not None:
                self.judge.may_drop = [self.known[index]["name"]]
                await self.json_patch(op="remove", path=f"{POINTER}/{index}")
                self.known = self.known[:index] + self.known[index + 1 :]

    async def edit(self) -> None:
        image = f"example.test/app:{next(self.history.numbers)}"

        def retag(obj: dict[str, Any]) -> dict[str, Any]:
            for one in containers_of(obj):
                one["image"] = image
            return obj

        await self.context.edit(DEPLOYMENTS, self.name, retag)

    async def apply(self) -> None:
        """Apply a container. A later patch rolls that back, unless a `get` comes first."""
        self.knows_positions = False
        self.judge.may_add = [APPLIED]
        applied = container(APPLIED) | {"image": f"example.test/app:{next(self.history.numbers)}"}
        body = {"metadata": {"name": self.name}} | with_containers([applied])
        await self.context.apply(DEPLOYMENTS, body, shared=True, adopt=True)


class History:
    """Seeded programs for one Deployment. Each runs beside the other writer, and then alone until it succeeds.

    Args:
        lag_seconds: How long the cache needs to catch up.
        adds_defaults: Whether the server is one that adds defaults to containers.

    Attributes:
        outcomes: How many runs have succeeded, and how many have failed with each status.
    """

    def __init__(self, api: Any, namespace: str, seed: int, *, lag_seconds: float, adds_defaults: bool) -> None:
        self.api, self.namespace, self.lag_seconds, self.adds_defaults = api, namespace, lag_seconds, adds_defaults
        self.random = random.Random(seed)
        self.cache = CACHES[seed % len(CACHES)]
        self.target = self.random.choice("ab")
        self.judge = Judge()
        self.numbers = count(1)
        self.log: list[Any] = [self.target, self.cache]
        self.outcomes: Counter[object] = Counter()
        self.is_running = self.is_disturbed = False
        self.pending: list[tuple[list[str], asyncio.Future[bool]]] = []

    async def play(self, programs: int) -> None:
        for name in "ab":
            body = deployment(name, [container(f"first-{number}") for number in range(3)])
            await self.send("POST", DEPLOYMENTS.path(self.namespace), body=body)
        with mock.patch.object(single_request, "request", self.request):
            async with managing(nullcontext(self.api)) as manager:
                self.informer = manager.factory.informer(DEPLOYMENTS, namespace=self.namespace, **self.cache)
                self.controller = manager.controller(self.informer, self.reconcile, fight_backoff=False)
                for _ in range(programs):
                    steps = self.random.choices(STEPS, k=self.random.randint(1, 5))
                    for _ in range(2):
                        await self.run(steps, is_disturbed=True)
                    await asyncio.sleep(self.lag_seconds)
                    # The first failure may be due to a stale cache, and the second to a write without a precondition.
                    assert any([await self.run(steps, is_disturbed=False) for _ in range(3)]), self.log[-40:]

    async def run(self, steps: list[str], *, is_disturbed: bool) -> bool:
        """Run a program in the next reconcile, and return whether it has succeeded."""
        self.is_disturbed = is_disturbed
        self.pending.append((steps, done := asyncio.get_running_loop().create_future()))
        self.controller.add(f"{self.namespace}/a")
        has_succeeded = await done
        assert not self.judge.losses, (self.judge.losses, self.log[:2], self.log[-20:])
        return has_succeeded

    async def reconcile(self, obj: KubeObject, context: Context) -> None:
        if obj.name != "a" or not self.pending:
            return
        steps, done = self.pending.pop()
        self.log.append("reconcile")
        self.is_running = True
        try:
            await self.run_steps(steps, Program(self, context, await self.first_read(obj, context)))
        except Exception as error:
            status = error.status if isinstance(error, ApiError) else None
            self.log.append(str(error))
            self.outcomes[status] += 1
            if status in {409, 422, 500}:  # the server reports a missing index before a failed precondition
                done.set_result(False)
            else:
                done.set_exception(error)
        else:
            self.outcomes["succeeded"] += 1
            done.set_result(True)
        finally:
            self.is_running = False

    async def first_read(self, argument: KubeObject, context: Context) -> Any:
        cached = (
            argument
            if self.target == "a"
            else next((one for one in self.informer.lister.list() if one.name == "b"), None)
        )
        return cached if cached and cached.get("spec") else await context.get(DEPLOYMENTS, self.target)

    async def run_steps(self, steps: list[str], program: Program) -> None:
        for step in steps:
            self.log.append(step)
            self.judge.may_add, self.judge.may_drop = (), None
            try:
                await getattr(program, step)()
            except ApiError as error:
                if error.status != 500 or self.random.random() < 0.5:
                    raise
                program.knows_positions = False  # it goes on without knowing whether the write was stored

    # ------------------------------------------------------------------ the network and the other writer

    async def request(self, api: Any, method: str, path: str, **options: Any) -> bytes:
        """Send a request of the library. The other writer may come first, and the response may be lost."""
        if not self.is_running or "/deployments" not in path:
            return await request(api, method, path, **options)
        if self.is_disturbed and self.random.random() < 0.35:
            await self.interfere()
        before = await self.stored()
        response = await self.send(method, path, **options)
        self.judge.compare(before, await self.stored())
        if self.is_disturbed and method != "GET" and self.random.random() < 0.1:
            self.log.append("response lost")
            raise ApiError("the response was lost", status=500)
        return response

    async def interfere(self) -> None:
        containers = await self.stored()
        one = self.random.choice(containers)
        others = [other for other in containers if other is not one]
        action = self.random.choice(["add", "remove", "move", "change"])
        if action == "add":
            one = container(f"theirs-{next(self.numbers)}")
            containers.insert(self.random.randint(0, len(containers)), one)
        elif action == "remove" and one["name"] != "first-0":  # a Deployment needs a container
            containers = others
            self.judge.removed.add(one["name"])
        elif action == "move":
            containers = [*others, one]
        else:
            one["workingDir"] = f"/{next(self.numbers)}"
        self.log.append(f"other writer: {action} {one['name']}")
        options = {"content_type": "application/merge-patch+json", "query": {"fieldManager": "other"}}
        await self.send("PATCH", self.path, body=with_containers(containers), **options)

    @property
    def path(self) -> str:
        return DEPLOYMENTS.path(self.namespace, self.target)

    async def stored(self) -> Containers:
        return containers_of(json.loads(await self.send("GET", self.path)))

    async def send(self, method: str, path: str, **options: Any) -> bytes:
        if options.get("body") and not self.adds_defaults:
            options["body"] = with_defaults(options["body"])
        return await request(self.api, method, path, **{"timeout": 60} | options)
