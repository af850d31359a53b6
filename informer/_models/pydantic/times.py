"""Recognize the strings that pydantic reads as a time although Go would reject them.

Even in strict mode, pydantic takes `"20300101"` for seconds since 1970, and accepts a `datetime` without a time zone.
"""

import re
from collections.abc import Sequence
from datetime import date, datetime
from typing import Annotated, Any, NamedTuple

import msgspec

from informer._models.pydantic.schemas import Schema

_NUMBER = re.compile(r"[+-]?[0-9]*+\.?[0-9]*+(?:[eE][+-]?[0-9]++)?")
_DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_ZONE = re.compile(r"(?:[zZ]|[+-][0-9]{2}:?[0-9]{2})$")


class TimeRule(NamedTuple):
    """What a string must look like at a position that has a `date` or a `datetime`.

    Attributes:
        allows_number: Another branch of the union, such as `Quantity`, reads a number in a string.
        allows_date: A date without a time is valid.
        needs_zone: A `datetime` must have a time zone. Only `NaiveDatetime` need not.
        literals: The strings that a `Literal` or an enum in the same union lists.
    """

    allows_number: bool
    allows_date: bool
    needs_zone: bool
    literals: frozenset[str]

    @property
    def decoded_as(self) -> Any:
        """A type with which msgspec accepts the usual valid strings, and none that `rejects` would."""
        if self.needs_zone:
            return Annotated[datetime, msgspec.Meta(tz=True)]
        return date if self.allows_date else datetime

    def rejects(self, text: str) -> str | None:
        """Return why a string is invalid although pydantic may accept it, or None."""
        if text in self.literals:
            return None
        if text and _NUMBER.fullmatch(text):
            return None if self.allows_number else "not an RFC 3339 date or timestamp"
        day = _DATE.match(text)
        if day is None or not self.needs_zone:
            return None
        if self.allows_date and day.end() == len(text):
            return None
        return None if _ZONE.search(text, day.end()) else "not an RFC 3339 timestamp: it has no time zone"


def rule_for(branches: Sequence[Schema]) -> TimeRule | None:
    """Return the rule for a position with these types, or None if it has no time or accepts other strings as they are."""
    kinds = {branch["type"] for branch in branches}
    if not kinds & {"date", "datetime"} or kinds & {"str", "any"}:
        return None
    zones = [branch.get("tz_constraint") for branch in branches if branch["type"] == "datetime"]
    listed = [value for branch in branches for value in branch.get("expected", branch.get("members", ()))]
    values = [getattr(value, "value", value) for value in listed]  # unwraps the member of an enum
    return TimeRule(
        allows_number=bool(kinds & {"decimal", "function-wrap"}),  # the second is one of our own types
        allows_date="date" in kinds,
        needs_zone=bool(zones) and "naive" not in zones,
        literals=frozenset(value for value in values if isinstance(value, str)),
    )
