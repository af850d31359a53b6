"""The fast path: generated code that reads a valid object in about a quarter of the time that `Shape.read` takes.

`Shape.read` defines what is valid. It is slow because it walks the JSON in Python, in order to name every invalid
field. Nearly all objects are valid, so `Reader` first tries this instead:

1. msgspec decodes and type-checks the whole object in one call, into one generated Struct per class (`struct_type`).
2. One generated function per class copies the Struct's values into the class's constructor (`generate_builder`).

The fast path either returns the instance that `Shape.read` would return, or raises. Its exceptions mean only "use the
slow path" and are never shown, so it may reject a valid object that is unusual, but must not accept an invalid one.

For a class with the attributes `name: str` and `timeout: Duration | None = None`, the generated function is:

    def build(struct):
        arguments = {}
        value = struct.f0
        if value is not None:
            arguments['name'] = value
        else:
            raise ValueError
        value = struct.f1
        if value is not None and value != NULL:
            arguments['timeout'] = convert1(value)
        return construct(**arguments)

It is compiled with `exec`, like the `__init__` of a dataclass, because an equivalent loop over the attributes takes
about 50 % longer. The source contains only numbers and the `repr` of the class's own argument names. No key or value
of an object is ever part of it.
"""

import re
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Optional

import msgspec
from msgspec import Raw

RAW_NULL = Raw(b"null")
MAX_IGNORED_KEYS = 64
"""How many undeclared keys a generated Struct lists per class. An object with further keys takes the slow path."""

_STRUCT_KEY = re.compile(r"[ !#-\[\]-~]{1,100}")


class FastPath(NamedTuple):
    """How the fast path reads one value.

    Attributes:
        decoded_as: The type that msgspec decodes. `Raw` passes the JSON on undecoded.
        convert: Turns msgspec's result into the model's value. None if the result needs no conversion.
    """

    decoded_as: Any
    convert: Callable[[Any], Any] | None


class FastField(NamedTuple):
    """What the generated code needs to know about one attribute.

    Attributes:
        key: The JSON key.
        argument: The name of the constructor's argument.
        value: How the value is read, if it is not null.
        must_be_present: An object without a value is invalid.
        on_present: If set, it is called for each object that has a value.
    """

    key: str
    argument: str
    value: FastPath
    must_be_present: bool
    on_present: Callable[[], None] | None


def can_be_struct_key(key: str) -> bool:
    """Return whether a key is short, printable ASCII without a quote or backslash, so msgspec accepts it as a name."""
    return _STRUCT_KEY.fullmatch(key) is not None


def struct_type(fields: Sequence[FastField], ignored_keys: Sequence[str], *, forbid_unknown: bool) -> type:
    """Return a Struct type with one optional field per key. The fields are named `f0`, `f1` and so on."""
    keys = [*(field.key for field in fields), *ignored_keys]
    hints = [*(field.value.decoded_as for field in fields), *(Raw for _ in ignored_keys)]
    # msgspec allows no union with Raw. A Raw field receives null as the bytes `null` instead.
    optional_hints = [Raw if hint is Raw else Optional[hint] for hint in hints]  # noqa: UP045 - built at run time
    return msgspec.defstruct(
        "FastPathStruct",
        [(f"f{n}", hint, None) for n, hint in enumerate(optional_hints)],
        rename={f"f{n}": key for n, key in enumerate(keys)},
        forbid_unknown_fields=forbid_unknown,
        gc=False,
    )


def generate_builder(
    fields: Sequence[FastField], construct: Callable[..., Any], none_by_default: Sequence[str]
) -> Callable[[Any], Any]:
    """Return a function that turns an instance of `struct_type(fields, ...)` into an instance of the user's class.

    Args:
        fields: The attributes, in the order of the Struct's fields.
        construct: The constructor of the class.
        none_by_default: The arguments that are passed as None if the object has no value for them.
    """
    namespace: dict[str, Any] = {"construct": construct, "NULL": RAW_NULL}
    body = [f"arguments = {dict.fromkeys(none_by_default)!r}"]
    for n, field in enumerate(fields):
        namespace[f"convert{n}"] = field.value.convert
        namespace[f"on_present{n}"] = field.on_present
        body += _source_of_field(n, field)
    body.append("return construct(**arguments)")

    source = "\n    ".join(["def build(struct):", *body])
    exec(source, namespace)  # noqa: S102 - see the module's docstring
    build: Callable[[Any], Any] = namespace["build"]
    return build


def _source_of_field(n: int, field: FastField) -> list[str]:
    has_value = "value is not None"
    if field.value.decoded_as is Raw:
        has_value += " and value != NULL"
    converted = f"convert{n}(value)" if field.value.convert else "value"

    lines = [f"value = struct.f{n}", f"if {has_value}:", f"    arguments[{field.argument!r}] = {converted}"]
    if field.on_present:
        lines.append(f"    on_present{n}()")
    if field.must_be_present:
        lines += ["else:", "    raise ValueError"]
    return lines
