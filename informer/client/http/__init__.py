"""Sends one request through the caller's client and reads its answer from aiohttp."""

from __future__ import annotations
