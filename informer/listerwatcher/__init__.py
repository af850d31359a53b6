"""The protocol between a source of objects and a cache, and the rules that all sources share."""

from __future__ import annotations
