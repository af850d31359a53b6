"""Quarantines invalid objects, logs them with a fix command, and admits them to the cache once they are fixed."""

from informer._degraded.lister_watcher import DegradedListerWatcher
from informer._degraded.quarantine import Quarantine
from informer._degraded.scan import ScanReport, scan
from informer._degraded.transitions import QuarantineChange, Transition
from informer.checks._field_checks import Check, FieldCheck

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
