"""Splits JSON and reads single fields from it without decoding whole objects. Also reads and writes YAML."""

from __future__ import annotations
