"""A program that pickles public values and errors, and prints them as JSON."""

import asyncio
import base64
import json
import pickle
from datetime import UTC, datetime
from pathlib import Path

import eviction
import informer
from informer import controller


async def config_error():
    """The error that `connect` raises is of a subclass, which `except FileNotFoundError` or the like may catch."""
    try:
        async with informer.connect(Path("no-such-directory", "config")):
            pass
    except informer.ConfigError as error:
        return error
    raise AssertionError("a missing kubeconfig was accepted")


def values():
    """Fresh values by name."""
    at = datetime(2027, 1, 1, tzinfo=UTC)
    shops = informer.Resource("released.test", "v1", "shops", kind="Shop")
    secrets = informer.Resource("", "v1", "secrets", kind="Secret", sensitive=True)
    owner = {"apiVersion": "released.test/v1", "kind": "Market", "name": "main", "uid": "u0", "controller": True}
    metadata = {
        "name": "books",
        "namespace": "default",
        "uid": "u1",
        "generation": 2,
        "labels": {"team": "web"},
        "annotations": {"note": "by a person"},
        "finalizers": ["released.test/domain"],
        "ownerReferences": [owner],
    }
    bodies = ({"metadata": {**metadata, "resourceVersion": one}, "spec": {"refresh": one}} for one in "12")
    old, new = (informer.KubeObject.parse(json.dumps(body).encode()) for body in bodies)
    problem = informer.Problem(("spec", "refresh"), '"2"', "no unit", "a duration", expected_is_constant=True)
    entry, sensitive = (
        informer.QuarantinedObject(one, new.key, new.uid, "2", (problem,), at, at, 3, new.metadata, new.raw)
        for one in (shops, secrets)
    )
    health = ("failing", True, False, 1, 2.5, "refused", at, 4)
    item = informer.Item(old.key, old.uid, "1", {"team": "web"}, old)
    withheld = informer.Withheld(new.key, new.uid, "2", entry)
    pod = eviction.PodRef(name="db", namespace="default", uid="u2", labels={"app": "db"}, phase="Running", ready=True)
    refusal = eviction.Refusal(eviction.RefusalKind.BUDGET, "needs 2 healthy pods", "db", 10.0, 429)
    refused = eviction.EvictResult(pod, eviction.Outcome.REFUSED, refusal)
    denied = eviction.Denied("node-1", "interval", 30.0, refusal, 5.0)
    requeue = eviction.Requeue.after(30)
    progress = eviction.NodeProgress(
        "node-1", failed=True, problem="time is up", blocked={pod.key: "budget db"}, evicted=("a/b",), requeue=requeue
    )
    result = eviction.DrainResult({"node-1": progress, "node-2": eviction.NodeProgress("node-2", done=True)})
    causes = [{"reason": "DisruptionBudget", "message": "needs 2 healthy pods"}]
    one_of_each = [
        old,
        old.metadata,
        old.metadata.owner_references[0],
        shops,
        problem,
        entry,
        informer.Health(*health, installed=False, namespaces={"default": informer.Health(*health)}),
        informer.Added(old, True),
        informer.Updated(old, new, False),
        informer.Removed(old, True),
        informer.Quarantined(old, entry),
        informer.Transition.RECOVERED,
        informer.QuarantineChange(informer.Transition.ADDED, entry),
        informer.ScanReport(5, (entry,), 1),
        informer.Shard(1, 3),
        item,
        withheld,
        informer.Page((item, withheld), "2", "next"),
        informer.Bookmark("2", True),
        informer.Deleted(old.key, old.uid, "3", old),
        informer.ListOptions(resource_version="2", limit=10),
        informer.WatchOptions(resource_version="2", timeout=60.0),
        informer.InformerError("anything"),
        informer.ApiError("refused", status=429, reason="TooManyRequests", causes=causes, retry_after=10.0),
        informer.AnswerTooLargeError("the answer is too large"),
        informer.ItemTooLargeError("the item is too large"),
        informer.StreamBrokenError("the stream broke"),
        informer.ConfigError("no context"),
        informer.IncompleteError("one is withheld", [new.key]),
        informer.NotFollowedError("not followed"),
        informer.NotFoundError("not found"),
        informer.NotSyncedError("not synced"),
        informer.QuarantinedError(entry),
        informer.SyncError("not in time"),
        informer.TooManyBadObjectsError(11, 10),
        controller.Condition("Ready", False, "Waiting", "for a certificate"),
        controller.NotLeaderError("the lease is lost"),
        controller.RetryError("not yet"),
        controller.TerminalError("never"),
        requeue,
        pod,
        refusal.kind,
        refusal,
        refused.outcome,
        refused,
        denied,
        eviction.NodeResult("node-1", requeue, (refused,), denied),
        progress,
        result,
        eviction.DrainError(result),
    ]
    return {type(one).__name__: one for one in one_of_each} | {
        "Requeue.DONE": eviction.Requeue.DONE,
        "sensitive QuarantinedObject": sensitive,
    }


if __name__ == "__main__":
    everything = values() | {"ConfigError of connect": asyncio.run(config_error())}
    pickles = {name: base64.b64encode(pickle.dumps(one, protocol=4)).decode() for name, one in everything.items()}
    print(json.dumps(pickles, indent=4))
