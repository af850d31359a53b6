"""Reads objects into the program's own classes, and says why one does not fit."""

from __future__ import annotations
