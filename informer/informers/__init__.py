"""Puts a source, its checks and a cache together."""

from __future__ import annotations
