"""`Duration`: a `timedelta` in Go's spelling."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Self, overload

from informer.checks.formats import DurationError, parse_duration
from informer.models.pydantic_types import text_schema

_MICROSECOND = timedelta(microseconds=1)


def _keeps_type(operation: Callable[..., object]) -> Callable[..., object]:
    def method(*operands: object) -> object:
        result = operation(*operands)
        return Duration.of(result) if isinstance(result, timedelta) else result

    return method


class Duration(timedelta):
    """A `timedelta` that is read and written as Go does: `10m`, `1h30m0s`. Arithmetic returns a `Duration`.

    Like any `timedelta` it counts microseconds, so `1500ns` is read as `1µs`.
    """

    __slots__ = ()

    if not TYPE_CHECKING:  # the arguments are those of a timedelta

        def __new__(cls, *parts: Any, **named: Any) -> Self:  # noqa: D102
            if parts and isinstance(parts[0], str):
                raise TypeError(f"a text is read by Duration.parse({parts[0]!r})")
            return super().__new__(cls, *parts, **named)

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read a text such as `1h30m`.

        Raises:
            ValueError: Go's `time.ParseDuration` refuses it.
        """
        try:
            nanoseconds = parse_duration(str.__str__(text))  # a TypeError for a number
        except DurationError as error:
            raise ValueError(f"not a duration: {error}") from None
        return cls(microseconds=nanoseconds // 1000 if nanoseconds >= 0 else -(-nanoseconds // 1000))

    @classmethod
    def of(cls, value: timedelta) -> Self:
        """Return a `timedelta` as a `Duration`."""
        return cls(value.days, value.seconds, value.microseconds)

    def __str__(self) -> str:
        total = self // _MICROSECOND
        sign, total = "-" if total < 0 else "", abs(total)
        if 0 < total < 1000:
            return f"{sign}{total}\u00b5s"
        if 0 < total < 1_000_000:
            return f"{sign}{_decimal(total, 3)}ms"
        minutes, rest = divmod(total, 60_000_000)
        hours = f"{minutes // 60}h" if minutes >= 60 else ""
        return f"{sign}{hours}{f'{minutes % 60}m' if minutes else ''}{_decimal(rest, 6)}s"

    def __repr__(self) -> str:
        return f"Duration.parse({str(self)!r})"

    @classmethod
    def __get_pydantic_core_schema__(cls, _source: object, _handler: object) -> Any:
        return text_schema(cls, cls._from_python)

    @classmethod
    def _from_python(cls, value: object) -> Self:
        if isinstance(value, str):
            return cls.parse(value)
        if isinstance(value, timedelta):
            return cls.of(value)
        raise ValueError("not a duration, which is a string such as 10m")

    def __divmod__(self, other: timedelta, /) -> tuple[int, Duration]:
        return self // other, self % other

    if TYPE_CHECKING:

        def __add__(self, other: timedelta, /) -> Duration: ...
        def __radd__(self, other: timedelta, /) -> Duration: ...
        def __sub__(self, other: timedelta, /) -> Duration: ...
        def __rsub__(self, other: timedelta, /) -> Duration: ...
        def __mul__(self, other: float, /) -> Duration: ...
        def __rmul__(self, other: float, /) -> Duration: ...
        def __mod__(self, other: timedelta, /) -> Duration: ...
        def __neg__(self) -> Duration: ...
        def __pos__(self) -> Duration: ...
        def __abs__(self) -> Duration: ...
        @overload
        def __truediv__(self, other: timedelta, /) -> float: ...
        @overload
        def __truediv__(self, other: float, /) -> Duration: ...
        def __truediv__(self, other: Any, /) -> Any: ...
        @overload
        def __floordiv__(self, other: timedelta, /) -> int: ...
        @overload
        def __floordiv__(self, other: int, /) -> Duration: ...
        def __floordiv__(self, other: Any, /) -> Any: ...


for _name in ("add", "radd", "sub", "rsub", "mul", "rmul", "mod", "rmod", "neg", "pos", "abs", "truediv", "floordiv"):
    setattr(Duration, f"__{_name}__", _keeps_type(getattr(timedelta, f"__{_name}__")))


def _decimal(value: int, places: int) -> str:
    whole, fraction = divmod(value, 10**places)
    return f"{whole}.{fraction:0{places}}".rstrip("0").rstrip(".")
