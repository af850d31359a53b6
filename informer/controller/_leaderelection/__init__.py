"""Leader election with a Lease, so that only one of several replicas is active."""

from __future__ import annotations
