"""Decides what a run sends to the API server, and sends it."""

from __future__ import annotations
