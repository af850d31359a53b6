"""Checks that an object must pass before it enters the cache, such as `checks.duration("spec.timeout")`.

To add a check for a new format, put its rule in `_formats.py` and its public function in `_field_checks.py`. Then add
its name to `KINDS` in `_by_name.py` for the `--check` flag, and to `_cli/cel.py` for `scan --print-rules`.
"""

from informer.checks._crd_schema import SchemaCheck
from informer.checks._field_checks import (
    Check,
    FieldCheck,
    duration,
    int_or_string,
    quantity,
    schema,
    timestamp,
)
from informer.checks._known_bad_keys import known_bad
from informer.checks._value_types import of_type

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
