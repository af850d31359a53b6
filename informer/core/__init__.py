"""The values and errors that every layer passes on."""

from __future__ import annotations
