"""`Quantity`: Kubernetes' resource.Quantity as an exact number."""

from __future__ import annotations

from collections.abc import Callable
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, ROUND_UP, Context, Decimal
from typing import TYPE_CHECKING, Any, Literal, Self, TypeAlias

from informer.checks.formats import quantity_problem, split_quantity
from informer.models.pydantic_types import text_schema

_Notation: TypeAlias = Literal["decimal", "binary", "exponent"]

_DECIMAL = {"n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
_SUFFIX_OF = {exponent: suffix for suffix, exponent in _DECIMAL.items()}
_BINARY = ("", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei")
_LARGEST_BINARY = Decimal(2**63 - 1)
_NANO = Decimal("1e-9")
_EXACT = Context(MAX_PREC, ROUND_UP, MIN_EMIN, MAX_EMAX)
# `1e2000000000` is a valid quantity. Its exact sum with 1 would take gigabytes.
_DIGITS = 1000
_ARITHMETIC = Context(_DIGITS, ROUND_UP, MIN_EMIN, MAX_EMAX)


class Quantity(Decimal):
    """An exact number with Kubernetes' suffixes: `Quantity("1Gi") == Quantity("1024Mi") == 2**30`.

    Arithmetic returns a `Quantity`, and `str` the text that the API server would store. As there, what is finer
    than `1n` is rounded up.

    Args:
        value: A text such as `500m`, or a number.

    Raises:
        ValueError: Kubernetes refuses the text, or the number is not finite.
    """

    __slots__ = ("_notation",)
    _notation: _Notation

    def __new__(cls, value: str | float | Decimal = 0) -> Self:  # noqa: D102 - the class says it
        if isinstance(value, str):
            return cls.parse(value)
        return cls._make(_number(value), getattr(value, "_notation", "decimal"))

    @classmethod
    def _make(cls, number: Decimal, notation: _Notation) -> Self:
        exponent = number.as_tuple().exponent
        if not isinstance(exponent, int):
            raise ValueError(f"not a quantity: {number}")  # noqa: TRY004 - NaN and infinity have a letter there
        if not number:
            number = Decimal(0)  # `0e999999999` would be written out with all its zeros
        made = super().__new__(cls, _EXACT.quantize(number, _NANO) if number and exponent < -9 else number)
        made._notation = notation
        return made

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read a text such as `1.5Gi`.

        Raises:
            ValueError: Kubernetes refuses it.
        """
        text = str.strip(text)  # a TypeError for a number
        if problem := quantity_problem(text):
            raise ValueError(problem)
        digits, suffix = split_quantity(text)
        number = Decimal(f"{'-' if text.startswith('-') else ''}0{digits}")
        if suffix in _DECIMAL:
            return cls._make(_EXACT.scaleb(number, _DECIMAL[suffix]), "decimal")
        if suffix in _BINARY:
            number = _EXACT.multiply(number, 1024 ** _BINARY.index(suffix))
            return cls._make(min(number.copy_abs(), _LARGEST_BINARY).copy_sign(number), "binary")
        exponent = (int(Decimal(suffix[1:])) + 2**31) % 2**32 - 2**31  # Go keeps 32 bits of it
        return cls._make(_EXACT.scaleb(number, exponent), "exponent")

    def __str__(self) -> str:
        if not self:
            return "0"
        if self._notation == "binary" and 1024 <= self.copy_abs() <= _LARGEST_BINARY and (whole := int(self)) == self:
            power = max(n for n in range(len(_BINARY)) if whole % 1024**n == 0)
            if power:  # without its suffix, the server would read it as decimal
                return f"{whole // 1024**power}{_BINARY[power]}"
        negative, digits, exponent = _EXACT.normalize(self).as_tuple()
        assert isinstance(exponent, int)
        zeros = exponent % 3
        exponent -= zeros
        named = exponent == 0 or (self._notation != "exponent" and exponent in _SUFFIX_OF)
        return f"{'-' * negative}{''.join(map(str, digits))}{'0' * zeros}{_SUFFIX_OF[exponent] if named else f'e{exponent}'}"

    def __repr__(self) -> str:
        return f"Quantity({str(self)!r})"

    def __format__(self, specifier: str, /, *_: Any) -> str:
        if not specifier.endswith((*"eEfFgGn%,",)):
            return format(str(self), specifier)
        if specifier.endswith((*"fF%",)):
            self._require_few_digits()
        return super().__format__(specifier)

    def _require_few_digits(self) -> None:
        if self.adjusted() > _DIGITS:
            raise OverflowError(f"a quantity of more than {_DIGITS} digits is too large to be written out")

    def __reduce__(self) -> tuple[Any, ...]:
        return self._make, (Decimal(self), self._notation)

    @classmethod
    def __get_pydantic_core_schema__(cls, _source: object, _handler: object) -> Any:
        return text_schema(cls, cls._from_python)

    @classmethod
    def _from_python(cls, value: object) -> Self:
        if isinstance(value, str | int | float | Decimal) and not isinstance(value, bool):
            return cls(value)
        raise ValueError("not a quantity, which is a string such as 500m, or a number")

    if TYPE_CHECKING:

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
    return Decimal(repr(value) if isinstance(value, float) else value)  # 0.1 is meant as 100m


def _operator(operation: Callable[..., Decimal], *, reflected: bool = False) -> Callable[..., object]:
    def method(*operands: Any) -> object:
        if not all(isinstance(operand, int | float | Decimal) for operand in operands):
            return NotImplemented
        operands = operands[::-1] if reflected else operands
        # As in Go, the result has the notation of the first quantity that is not zero.
        notations = [one._notation for one in operands if isinstance(one, Quantity) and one]  # noqa: SLF001
        return Quantity._make(operation(*map(_number, operands)), notations[0] if notations else "decimal")

    return method


def _comparison(compare: Callable[[Decimal, Any], object]) -> Callable[..., object]:
    return lambda self, other: compare(self, _number(other) if isinstance(other, float) else other)


def _written_out(operation: Callable[..., object]) -> Callable[..., object]:
    def method(self: Quantity, *arguments: Any) -> object:
        self._require_few_digits()
        return operation(self, *arguments)

    return method


for _name in ("__int__", "__trunc__", "__floor__", "__ceil__", "__round__", "as_integer_ratio"):
    setattr(Quantity, _name, _written_out(getattr(Decimal, _name)))
for _name in ("__lt__", "__le__", "__gt__", "__ge__"):  # as a float, 0.3 is less than 300m
    setattr(Quantity, _name, _comparison(getattr(Decimal, _name)))

_BINARY_OPERATIONS = {
    "sub": "subtract",
    "mul": "multiply",
    "truediv": "divide",
    "floordiv": "divide_int",
    "mod": "remainder",
}
for _name, _operation in {"add": "add", **_BINARY_OPERATIONS}.items():
    setattr(Quantity, f"__{_name}__", _operator(getattr(_ARITHMETIC, _operation)))
    setattr(Quantity, f"__r{_name}__", _operator(getattr(_ARITHMETIC, _operation), reflected=True))
for _name, _operation in {"neg": "minus", "pos": "plus", "abs": "abs"}.items():
    setattr(Quantity, f"__{_name}__", _operator(getattr(_ARITHMETIC, _operation)))
