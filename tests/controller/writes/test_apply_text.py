"""The bytes of a server-side apply, which the real server parses as YAML. The fake server needs no escapes."""

import json
import sys

import pytest

from informer._codec.json_equality import canonical_json
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, once, website

UNSAFE = "".join(map(chr, [*range(0x7F, 0xA0), 0x2028, 0x2029, 0xFFFE, 0xFFFF]))
on_both_verbs = pytest.mark.parametrize("verb", ["apply", "get_or_create"])


def all_characters():
    """Return every Unicode code point except the surrogates, which UTF-8 cannot encode."""
    return "".join(map(chr, [*range(0xD800), *range(0xE000, sys.maxunicode + 1)]))


async def sent_body(server, verb, data):
    server.create(WEBSITES, website())
    await once(server, lambda _, context: getattr(context, verb)(CONFIG_MAPS, config_map() | {"data": data}))
    assert server.get(CONFIG_MAPS, "c", namespace="shop")["data"] == data
    (body,) = (request.body for request in server.requests if request.method == "PATCH")
    return body


@pytest.mark.quick_cases(2)
@on_both_verbs
@pytest.mark.parametrize(
    ("data", "expected"),
    [
        pytest.param({"k": "a\x85b"}, rb'{"k":"a\u0085b"}', id="next line"),
        pytest.param({"k": "a \u2028 b \u2029"}, rb'{"k":"a \u2028 b \u2029"}', id="separators"),
        pytest.param({"k": "\x7f\uffff"}, rb'{"k":"\u007f\uffff"}', id="unprintable"),
        pytest.param(
            {"k": "it\u2019s".encode().decode("latin-1")}, r'{"k":"itâ\u0080\u0099s"}'.encode(), id="mojibake"
        ),
        pytest.param({"a\x85": "v"}, rb'{"a\u0085":"v"}', id="key"),
        pytest.param({"k": "\\\x85"}, rb'{"k":"\\\u0085"}', id="after a backslash"),
        pytest.param({"k": UNSAFE}, json.dumps(UNSAFE).encode(), id="all"),
    ],
)
async def test_apply_escapes_what_yaml_would_alter_or_reject(server, verb, data, expected):
    """When a key or value has a character that YAML treats differently from JSON, the request should escape it."""
    assert expected in await sent_body(server, verb, data)


@pytest.mark.quick_cases(1)
@on_both_verbs
async def test_apply_escapes_nothing_else(server, verb):
    """When a body has other characters, including emoji and text that looks like an escape, it should be plain JSON."""
    text = all_characters()[:0x20000].translate(dict.fromkeys(map(ord, UNSAFE))) + r"\u0085"
    body = await sent_body(server, verb, {"k": text})
    assert body == canonical_json(json.loads(body))
