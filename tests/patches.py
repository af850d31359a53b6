"""The patch in a fix command, before anybody has said which value is right."""

import json
import re
from typing import Any

# The shell variable that stands for a value; without quotes around it where a number or an object may be right.
_VARIABLE = re.compile(r'"?\$\{(VALUE[0-9]*):\?([^}]*)\}"?')
# The same inside the programs that escape a text, as `shlex.split` leaves it.
_ESCAPED = re.compile(r"\$\(printf \S+ (\$\{[^}]*\}).*? echo .\)")


def read(patch: str) -> Any:
    """The patch, with `$VALUE` in place of a value.

    Raises:
        ValueError: it is no patch.
    """
    return json.loads(_VARIABLE.sub(r'"$\1"', _ESCAPED.sub(r"\1", patch)), parse_constant=_no_constant)


def fill(patch: str, *values: str) -> str:
    """The patch as a shell hands it to kubectl when `VALUE1`, `VALUE2` … are these; the last one counts for all further ones."""
    patch = _ESCAPED.sub(r"\1", patch)
    return re.sub(r"\$\{VALUE([0-9]*):\?[^}]*\}", lambda name: values[min(int(name[1] or 1), len(values)) - 1], patch)


def _no_constant(name: str) -> float:
    raise ValueError(f"{name} is no JSON")
