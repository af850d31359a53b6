"""`Duration`: a `timedelta` that is parsed and formatted like Go's `time.Duration`."""

from collections.abc import Callable
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Self, overload

from informer._models.values.leaves import leaf_type
from informer.checks import _field_checks as field_checks
from informer.checks._formats import nanoseconds_or_problem

_MICROSECOND = timedelta(microseconds=1)


def _returning_duration(operation: Callable[..., object]) -> Callable[..., object]:
    """Wrap an operator of `timedelta`, which would return a plain `timedelta` even for a subclass."""

    def method(*operands: object) -> object:
        result = operation(*operands)
        return Duration.of(result) if isinstance(result, timedelta) else result

    return method


@leaf_type(field_checks.duration("value"))
class Duration(timedelta):
    """A `timedelta` that is read and written in Go's duration format, such as `10m` or `1h30m0s`.

    Use it in a model for a field that is a `metav1.Duration` in Go. The constructor takes the arguments of `timedelta`,
    as in `Duration(minutes=10)`, and `Duration.parse` takes a string. `str()` returns Go's format, and arithmetic that
    would return a `timedelta` returns a `Duration`.

    Like every `timedelta`, it has a resolution of one microsecond, so `1500ns` is read as `1µs`. So is `1ns`, because a
    timeout of zero often means no limit.

    If you change one item of a list of durations, the write can respell the others, so `60s` becomes `1m0s`.

    Raises:
        TypeError: The only argument is a string, or a number other than zero, which `timedelta` would take for days.
    """

    __slots__ = ()

    if not TYPE_CHECKING:  # hidden, so that type checkers keep the signature of timedelta

        def __new__(cls, *parts: Any, **named: Any) -> Self:
            if parts and isinstance(parts[0], str):
                raise TypeError(f"Duration() does not take a string; use Duration.parse({parts[0]!r})")
            if len(parts) == 1 and parts[0] and not named:  # `copy` and `pickle` pass three numbers
                raise TypeError(
                    "Duration() does not take a number without a unit; use Duration(seconds=…), for example"
                )
            return super().__new__(cls, *parts, **named)

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a duration in Go's format.

        Args:
            text: A string such as `1h30m` or `-1.5s`. The units are `h`, `m`, `s`, `ms`, `us` (or `µs`) and `ns`.

        Returns:
            The duration, truncated to whole microseconds, but never to zero.

        Raises:
            ValueError: Go's `time.ParseDuration` would reject the string, as it does `1d` and `10`.
            TypeError: `text` is not a string, but for example the None of an unset field.
        """
        if not isinstance(text, str):
            raise TypeError(f"text must be a string such as '10m', not {type(text).__name__}")
        nanoseconds = nanoseconds_or_problem(str.__str__(text))
        if isinstance(nanoseconds, str):  # raised only here, because cattrs keeps the frames of each invalid item
            raise ValueError(nanoseconds)  # noqa: TRY004 - the string is a reason, not a wrong argument
        microseconds = max(abs(nanoseconds) // 1000, 1) if nanoseconds else 0
        return cls(microseconds=-microseconds if nanoseconds < 0 else microseconds)

    @classmethod
    def of(cls, value: timedelta) -> Self:
        """Convert a `timedelta` to a `Duration`, so that it is written in Go's format.

        Args:
            value: Any `timedelta`.

        Returns:
            A `Duration` of the same length.
        """
        return cls(value.days, value.seconds, value.microseconds)

    def __str__(self) -> str:
        microseconds = self // _MICROSECOND
        sign = "-" if microseconds < 0 else ""
        return sign + _format(abs(microseconds))

    def __repr__(self) -> str:
        return f"Duration.parse({str(self)!r})"

    @classmethod
    def _from_python(cls, value: object) -> Self:
        if isinstance(value, str):
            return cls.parse(value)
        if isinstance(value, timedelta):
            return cls.of(value)
        raise ValueError("not a duration, which is a string such as 10m")

    def __divmod__(self, other: timedelta, /) -> tuple[int, Duration]:
        return self // other, self % other

    if TYPE_CHECKING:  # the operators themselves are installed by the loop after the class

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
    setattr(Duration, f"__{_name}__", _returning_duration(getattr(timedelta, f"__{_name}__")))


def _format(microseconds: int) -> str:
    """Format a length as Go's `Duration.String` does: leading zero units are omitted, but trailing ones are not."""
    if microseconds == 0:
        return "0s"
    if microseconds < 1000:
        return f"{microseconds}\u00b5s"
    if microseconds < 1_000_000:
        return f"{_decimal(microseconds, 3)}ms"
    total_minutes, rest = divmod(microseconds, 60_000_000)
    hours, minutes = divmod(total_minutes, 60)
    seconds = _decimal(rest, 6)
    if hours:
        return f"{hours}h{minutes}m{seconds}s"
    if minutes:
        return f"{minutes}m{seconds}s"
    return f"{seconds}s"


def _decimal(value: int, places: int) -> str:
    """Format `value / 10**places` without trailing zeros."""
    whole, fraction = divmod(value, 10**places)
    return f"{whole}.{fraction:0{places}}".rstrip("0").rstrip(".")
