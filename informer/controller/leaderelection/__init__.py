"""Lets one of several processes work, by holding a Lease."""

from __future__ import annotations
