"""The rejections that cost the most to read. Their jobs work like those in `growth_cases.py`."""

import json
from collections.abc import Iterable
from typing import Any

from informer._client.http.api_errors import status_error
from tests.bench.growth_cases import Meter


def read(meter: Meter, causes: Iterable[tuple[str, str]], sent: Any = None) -> str:
    """Read a 422 with a cause for each field and message, and return the error's message."""
    listed = [{"reason": "FieldValueInvalid", "field": field, "message": message} for field, message in causes]
    message = ", ".join(f"{cause['field']}: {cause['message']}" for cause in listed)
    status = {"kind": "Status", "message": f'ConfigMap "a" is invalid: [{message}]', "details": {"causes": listed}}
    body = json.dumps(status).encode()
    with meter:
        return status_error("POST", 422, body, {}, sent=sent).message


def read_invalid_keys(meter: Meter, keys: list[str]) -> str:
    causes = ((f"data[{key}]", f"Invalid value: {json.dumps(key)}: is not a valid config key") for key in keys)
    return read(meter, causes, {"data": dict.fromkeys(keys, "a")})


async def rejected_keys(size: int, meter: Meter) -> None:
    """Read the rejection of a ConfigMap with that many invalid keys."""
    assert "data[key 0]" in read_invalid_keys(meter, [f"key {number}" for number in range(size)])


async def rejected_hidden_keys(size: int, meter: Meter) -> None:
    """Read the rejection of a ConfigMap with that many keys that must be masked."""
    assert "https" not in read_invalid_keys(meter, [f"https://a/{number}" for number in range(size)])


async def rejected_unclosed_string(size: int, meter: Meter) -> None:
    """Read the rejection of a key that begins an object, followed by that many escaped quotes."""
    assert "data[{...}" in read_invalid_keys(meter, ['{"a":' + r"\'" * size])


async def rejected_brackets(size: int, meter: Meter) -> None:
    """Read the rejection of an object that has that many empty objects."""
    value = json.dumps({"items": [{}] * size}, separators=(",", ":"))
    assert read(meter, [("spec", f"Invalid value: {value}: field is immutable")]).endswith("field is immutable]")


async def rejected_diff(size: int, meter: Meter) -> None:
    """Read a rejection with a diff of that many lines below a field whose name has that many characters."""
    diff = f'\n@@ -1 +1 @@\n "{"a" * size}": {{' + '\n+ "b": 1' * size + "\n"
    assert "(changed: " in read(meter, [("spec", f"Forbidden: may not change{diff}")])


async def rejection_of_many_strings(size: int, meter: Meter) -> None:
    """Read a rejection that repeats one of that many hidden strings of its request."""
    sent = {"spec": {"values": [f"a={number};" for number in range(size)]}}
    assert "*** is weak" in read(meter, [("spec", "a=0; is weak")], sent)


async def rejection_repeating_strings(size: int, meter: Meter) -> None:
    """Read a rejection that repeats all of that many hidden strings of its request."""
    values = [f"a={number};" for number in range(size)]
    assert "a=" not in read(meter, [("spec", " ".join(values))], {"spec": {"values": values}})
