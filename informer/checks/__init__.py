"""Conditions that an object must meet to be let into the cache: `from informer.checks import duration`.

To add one for a new format: its rule goes into `formats.py`, its function beside the others in `field_checks.py`, and its name into
`KINDS` of `by_name.py` and `_leaf` of `cli/cel.py`, for `--check` and `rules`.
"""

from __future__ import annotations

from informer.checks.field_checks import (
    Check,
    FieldCheck,
    SchemaCheck,
    duration,
    int_or_string,
    quantity,
    schema,
    timestamp,
)
from informer.checks.known_bad_keys import known_bad
from informer.checks.value_types import of_type

__all__ = [
    "Check",
    "FieldCheck",
    "SchemaCheck",
    "duration",
    "int_or_string",
    "known_bad",
    "of_type",
    "quantity",
    "schema",
    "timestamp",
]
