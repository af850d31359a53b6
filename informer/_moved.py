"""Keeps the module paths of earlier releases working, for the imports and pickles that name them."""

from __future__ import annotations

import sys
from importlib import import_module
from types import ModuleType

# For each package: the modules that it had, and where their names are now, relative to that package.
_MOVED = {
    "informer": {
        "_aio": "core._aio",
        "_base_errors": "core._base_errors",
        "activity": "listerwatcher.activity",
        "changes": "core.changes",
        "client.api_client": "client.http.api_client",
        "client.batching": "client.http.batching",
        "client.body": "client.http.body",
        "client.credentials": "client.http.credentials",
        "client.redirects": "client.http.redirects",
        "client.server_warnings": "client.http.server_warnings",
        "client.single_request": "client.http.single_request",
        "client.transport": "client.http.transport",
        "degraded.decode_errors": "models.decode_errors",
        "errors": "core.errors",
        "factory": "informers.factory",
        "fix_commands": "core.fix_commands",
        "health": "health.status",
        "listerwatcher": "listerwatcher.protocol",
        "metrics": "health.metrics",
        "objects": "core.objects",
        "options": "informers.options",
        "paging": "listerwatcher.paging",
        "probes": "health.probes",
        "problems": "core.problems core.quarantined",
        "quarantined": "core.quarantined",
        "resource": "core.resource",
        "scope": "informers.scope",
        "selectors": "core.selectors",
        "shared_informer": "informers.shared_informer",
        "storage_errors": "listerwatcher.storage_errors",
        "timeouts": "listerwatcher.timeouts",
        "waiting": "informers.waiting",
    },
    "informer.controller": {
        "apply": "writes.apply",
        "conditions": "writes.conditions",
        "events": "writes.events",
        "history": "writes.history",
        "leaderelection": "leaderelection.elector",
        "lease": "leaderelection.lease",
        "managed_fields": "writes.managed_fields",
        "merge_patch": "writes.merge_patch writes.encoder",
        "owner_references": "writes.owner_references",
        "ownership": "writes.ownership",
        "patch": "writes.patch",
        "quarrel": "writes.quarrel",
        "run_writer": "writes.run_writer",
        "writer": "writes.writer",
    },
}


def keep_old_paths(package: str) -> None:
    """Register the old paths of a package, at the end of its `__init__`: Python imports that first, then looks in `sys.modules`.

    A module that only moved is the same object under both paths, so a test may patch either.
    """
    for old, new in _MOVED[package].items():
        path = f"{package}.{old}"
        homes = [import_module(f"{package}.{home}") for home in new.split()]
        module = sys.modules.setdefault(path, homes[0] if len(homes) == 1 else ModuleType(path))
        for home in homes:
            for name, value in [*vars(home).items()]:
                if not name.startswith("__"):
                    vars(module).setdefault(name, value)
        parent, _, name = path.rpartition(".")
        setattr(sys.modules[parent], name, module)
