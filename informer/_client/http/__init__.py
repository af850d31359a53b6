"""Sends requests through the caller's client, and reads the responses from aiohttp."""

from __future__ import annotations
