"""Value types, errors and asyncio helpers that all other layers share."""

from __future__ import annotations
