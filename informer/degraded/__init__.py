"""Quarantines invalid objects, logs them with a fix command, and admits them to the cache once they are fixed."""

from __future__ import annotations

from informer.checks.field_checks import Check, FieldCheck
from informer.degraded.lister_watcher import DegradedListerWatcher
from informer.degraded.quarantine import Quarantine, QuarantineChange, Transition
from informer.degraded.scan import ScanReport, scan

__all__ = [
    "Check",
    "DegradedListerWatcher",
    "FieldCheck",
    "Quarantine",
    "QuarantineChange",
    "ScanReport",
    "Transition",
    "scan",
]
