"""Reports how an informer is doing: as a snapshot, as probes and as metrics."""

from __future__ import annotations
