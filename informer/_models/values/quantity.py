"""`Quantity`: Kubernetes' `resource.Quantity` as an exact decimal number."""

import re
from collections.abc import Callable
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, ROUND_UP, Context, Decimal
from typing import TYPE_CHECKING, Any, Literal, Self

from informer._models.values.leaves import leaf_type
from informer._models.values.pydantic_types import unpruned_json_schema
from informer.checks import _field_checks as field_checks
from informer.checks._formats import quantity_problem, split_quantity

type _Notation = Literal["decimal", "binary", "exponent"]
"""How a quantity is formatted: `1k`, `1Ki` or `1e3`. Go calls these DecimalSI, BinarySI and DecimalExponent."""

_DECIMAL = {"n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
_SUFFIX_OF = {exponent: suffix for suffix, exponent in _DECIMAL.items()}
_BINARY = ("", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei")
_LARGEST_BINARY = Decimal(2**63 - 1)
_NANO = Decimal("1e-9")
_EXACT = Context(MAX_PREC, ROUND_UP, MIN_EMIN, MAX_EMAX)
# Arithmetic has limited precision, because `1e2000000000` is valid and its exact sum with 1 would take gigabytes.
_DIGITS = 1000
_ARITHMETIC = Context(_DIGITS, ROUND_UP, MIN_EMIN, MAX_EMAX)
# A format that only pads. Applied to the string, a precision would cut `1500m` to `15`, and `03` would turn `5` into `500`.
_PADDING = re.compile(r"(.?[<>^])?([1-9][0-9]*)?s?", re.DOTALL)


@leaf_type(field_checks.quantity("value"), ("string", "number"))
class Quantity(Decimal):
    """A Kubernetes resource quantity, such as `500m` or `1Gi`, as an exact `Decimal`.

    Quantities compare by value: `Quantity("1Gi") == Quantity("1024Mi") == 2**30`. Arithmetic returns a `Quantity`, and
    `str()` returns the canonical form that the API server would store. As in Kubernetes, a value with more than nine
    decimal places is rounded away from zero to a multiple of `1n`. `**`, `divmod` and `round` return plain numbers.

    As for any `Decimal`, `Quantity("300m") == 0.3` is False, so compare with `Quantity(0.3)`. Arithmetic is rounded to
    1,000 significant digits.

    Args:
        value: A string such as `500m`, or a number.

    Raises:
        ValueError: Kubernetes would reject the string, or the number is not finite.
    """

    __slots__ = ("_notation",)
    _notation: _Notation

    def __new__(cls, value: str | float | Decimal = 0) -> Self:
        if isinstance(value, str):
            return cls.parse(value)
        return cls._make(_number(value), getattr(value, "_notation", "decimal"))

    @classmethod
    def _make(cls, number: Decimal, notation: _Notation) -> Self:
        exponent = number.as_tuple().exponent
        if not isinstance(exponent, int):
            raise ValueError(f"not a quantity: {number}")  # noqa: TRY004 - the exponent of NaN or infinity is a letter
        if not number:
            number = Decimal(0)  # `0e999999999` would be written out with all its zeros
        elif exponent < -9:
            number = _EXACT.quantize(number, _NANO)
        made = super().__new__(cls, number)
        made._notation = notation
        return made

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a quantity as Kubernetes does.

        Args:
            text: A number with an optional suffix, such as `1.5Gi`, `500m` or `1e3`.

        Returns:
            The quantity. It keeps the kind of suffix (binary, decimal or exponent) when it is formatted.

        Raises:
            ValueError: Kubernetes would reject the string.
        """
        text = str.strip(text)  # `str.strip` raises TypeError for a number
        if text.isascii() and text.isdigit():  # four times as fast, for the densest lists
            return cls._make(Decimal(text), "decimal")
        if problem := quantity_problem(text):
            raise ValueError(problem)
        digits, suffix = split_quantity(text)
        sign = "-" if text.startswith("-") else ""
        number = Decimal(f"{sign}0{digits}")  # Go reads a missing number, as in `Gi` or `.`, as zero
        if suffix in _DECIMAL:
            return cls._make(_EXACT.scaleb(number, _DECIMAL[suffix]), "decimal")
        if suffix in _BINARY:
            number = _EXACT.multiply(number, 1024 ** _BINARY.index(suffix))
            capped = min(number.copy_abs(), _LARGEST_BINARY).copy_sign(number)  # Go caps only binary quantities
            return cls._make(capped, "binary")
        exponent = (int(Decimal(suffix[1:])) + 2**31) % 2**32 - 2**31  # Go wraps the exponent to an int32
        return cls._make(_EXACT.scaleb(number, exponent), "exponent")

    def __str__(self) -> str:
        if not self:
            return "0"
        return self._binary_form() or self._decimal_form()

    def _binary_form(self) -> str | None:
        """Format the value with the largest binary suffix that divides it, or return None if no suffix applies."""
        if self._notation != "binary" or self.copy_abs() > _LARGEST_BINARY:
            return None
        whole = int(self)
        if whole != self:
            return None
        power = max(n for n in range(len(_BINARY)) if whole % 1024**n == 0)
        if power == 0:
            return None  # without a suffix, the server would read it as decimal and format it as such
        return f"{whole // 1024**power}{_BINARY[power]}"

    def _decimal_form(self) -> str:
        """Format the value as an integer times a power of 1000."""
        negative, digits, exponent = _EXACT.normalize(self).as_tuple()
        assert isinstance(exponent, int)
        zeros = exponent % 3
        exponent -= zeros
        mantissa = "-" * negative + "".join(map(str, digits)) + "0" * zeros
        if exponent == 0:
            return mantissa
        if self._notation == "exponent" or exponent not in _SUFFIX_OF:
            return f"{mantissa}e{exponent}"
        return mantissa + _SUFFIX_OF[exponent]

    def __repr__(self) -> str:
        return f"Quantity({str(self)!r})"

    def __format__(self, specifier: str, /, *_: Any) -> str:
        if _PADDING.fullmatch(specifier):
            return format(str(self), specifier)  # no numeric format is asked for, so `f"{size:>8}"` keeps the suffix
        if specifier.endswith((*"fF%",)):  # these write out every digit
            self._require_few_digits()
        return super().__format__(specifier)

    def _require_few_digits(self) -> None:
        if self.adjusted() > _DIGITS:
            raise OverflowError(f"a quantity of more than {_DIGITS} digits is too large to be written out")

    def __reduce__(self) -> tuple[Any, ...]:
        return self._make, (Decimal(self), self._notation)

    @classmethod
    def _from_python(cls, value: object) -> Self:
        if isinstance(value, str | int | float | Decimal) and not isinstance(value, bool):
            return cls(value)
        raise ValueError("not a quantity, which is a string such as 500m, or a number")

    @classmethod
    def __get_pydantic_json_schema__(cls, _schema: object, _handler: object) -> dict[str, Any]:
        # A CRD has no type for a string or a number. `x-kubernetes-int-or-string` would reject `cpu: 0.5`.
        return unpruned_json_schema()

    if TYPE_CHECKING:  # the operators themselves are installed at the end of the module

        def __add__(self, other: float | Decimal, /) -> Quantity: ...
        def __radd__(self, other: float | Decimal, /) -> Quantity: ...
        def __sub__(self, other: float | Decimal, /) -> Quantity: ...
        def __rsub__(self, other: float | Decimal, /) -> Quantity: ...
        def __mul__(self, other: float | Decimal, /) -> Quantity: ...
        def __rmul__(self, other: float | Decimal, /) -> Quantity: ...
        def __truediv__(self, other: float | Decimal, /) -> Quantity: ...
        def __rtruediv__(self, other: float | Decimal, /) -> Quantity: ...
        def __floordiv__(self, other: float | Decimal, /) -> Quantity: ...
        def __mod__(self, other: float | Decimal, /) -> Quantity: ...
        def __neg__(self) -> Quantity: ...
        def __pos__(self) -> Quantity: ...
        def __abs__(self) -> Quantity: ...


def _number(value: float | Decimal) -> Decimal:
    return Decimal(repr(float(value)) if isinstance(value, float) else value)  # 0.1 means 100m, not the nearest float


def _operator(operation: Callable[..., Decimal], *, reflected: bool = False) -> Callable[..., object]:
    """Wrap an operation of `decimal` as an operator that accepts floats and returns a `Quantity`."""

    def method(*operands: Any) -> object:
        if not all(isinstance(operand, int | float | Decimal) for operand in operands):
            return NotImplemented
        operands = operands[::-1] if reflected else operands
        # As in Go, the result has the notation of the first quantity that is not zero.
        notations = [one._notation for one in operands if isinstance(one, Quantity) and one]
        return Quantity._make(operation(*map(_number, operands)), notations[0] if notations else "decimal")

    return method


def _comparison(compare: Callable[[Decimal, Any], object]) -> Callable[..., object]:
    """Wrap a comparison, so that a float counts as the decimal number that it prints as."""
    return lambda self, other: compare(self, _number(other) if isinstance(other, float) else other)


def _with_digit_limit(operation: Callable[..., object]) -> Callable[..., object]:
    """Wrap a conversion to integers, which for `1e2000000000` would exhaust the memory."""

    def method(self: Quantity, *arguments: Any) -> object:
        self._require_few_digits()
        return operation(self, *arguments)

    return method


for _name in ("__int__", "__trunc__", "__floor__", "__ceil__", "__round__", "as_integer_ratio"):
    setattr(Quantity, _name, _with_digit_limit(getattr(Decimal, _name)))
for _name in ("__lt__", "__le__", "__gt__", "__ge__"):  # otherwise the float 0.3 would be less than 300m
    setattr(Quantity, _name, _comparison(getattr(Decimal, _name)))

_BINARY_OPERATIONS = {
    "add": "add",
    "sub": "subtract",
    "mul": "multiply",
    "truediv": "divide",
    "floordiv": "divide_int",
    "mod": "remainder",
}
for _name, _operation in _BINARY_OPERATIONS.items():
    setattr(Quantity, f"__{_name}__", _operator(getattr(_ARITHMETIC, _operation)))
    setattr(Quantity, f"__r{_name}__", _operator(getattr(_ARITHMETIC, _operation), reflected=True))
for _name, _operation in {"neg": "minus", "pos": "plus", "abs": "abs"}.items():
    setattr(Quantity, f"__{_name}__", _operator(getattr(_ARITHMETIC, _operation)))
