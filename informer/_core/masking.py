"""Remove what may be a password from the values and messages that describe an invalid object.

Any resource can hold one, and a valid password often stands right beside the fault.
"""

from __future__ import annotations

import re

MASK = "***"

# The user and password of a URL, or of a JSON string such as "user:password@host". The URL may be invalid just because
# its password has a slash, a space or an `@`, so the password extends to the last `@`.
_PAIR = r"[^\s/:]*+:(?!//).*"
# The same string inside a message, unless it is a URL, whose scheme may have several parts as in `jdbc:mysql://`.
_QUOTED_PAIR = r"""(?<=['"])[^\s/:'"]++:(?!(?:\w++:)*+//)[^\s'"]*"""
_USER_INFO = re.compile(rf'(?:(?<=://)(?:{_PAIR}|[^\s/]+)|(?<=^"){_PAIR}|{_QUOTED_PAIR})(?=@)', re.DOTALL)
# A URL's password, as opposed to its port. It may contain something that looks like a parameter, such as `;key=`.
_URL_PASSWORD = re.compile(r"""(?<=://)([^\s/:]*+:)(?!\d++\W)[^\s/'"@]*+(?=@)""")
_IMAGE_DIGEST = re.compile(r"@sha[0-9]+:")
# A query parameter such as `password` or `access_token`, or an entry of a connection string such as
# `host=db password=…`. Outside a query, `key=` is more often a label. Go writes the `&` in JSON as an escape.
_SECRET_NAME = r"[\w.-]{0,30}?(?:pass|passwd|password|pwd|token|secret)"  # noqa: S105 - not a password
_SECRET_PARAMETER = re.compile(
    rf"((?:(?:[?&;]|\\u0026)[\w.-]{{0,30}}?(?:key|sig|signature)|(?:^|[?&;,\s\"']|\\u0026){_SECRET_NAME})(?: = |=))"
    r"(?:'[^']*+'|\\?\"[^\"]*+\"(?!\w)|[^&\s\"']+)",  # a quote before a word opens the next string
    re.IGNORECASE,
)
# Where the repr of a dict, of a list of strings or of an instance begins. A list of the allowed values is constant.
_CONTAINER = re.compile(
    r"""\{b?['"][^'"]*+['"]:|(?<![\w\]])(?<!must be in )(?<!one of )\[(?:b?['"]|[{\[])|(?<=\w)\(\w+=(?=.*['"])"""
)
# pydantic's errors quote their input with its middle cut out, so that neither a URL nor a dict can be recognized in it.
_PYDANTIC_INPUT = re.compile(r"(?<=input_value=).*(?=, input_type=)")
_CLOSING = {"{": "}", "[": "]", "(": ")"}
_MESSAGE_CHARACTERS = 2000  # more than a problem shows


def mask_credentials(text: str) -> str:
    """Replace the credentials of any URL in a string with `MASK`."""
    text = _URL_PASSWORD.sub(rf"\1{MASK}", text)
    text = _SECRET_PARAMETER.sub(rf"\1{MASK}", text)  # next, because an `@` in `password=…` does not end a user name
    last_at = text.rfind("@")
    while last_at >= 0 and _IMAGE_DIGEST.match(text, last_at):
        last_at = text.rfind("@", 0, last_at)
    if last_at >= 0:
        # If the search ends at an `@`, then `.*` never fails, which keeps the time linear.
        text = _USER_INFO.sub(MASK, text[: last_at + 1]) + text[last_at + 1 :]
    return text


def mask_value(json_text: str) -> str:
    """Return what may be shown of a JSON value: `{...}` or `[...]` if it has members, or else the masked scalar."""
    opening = json_text.lstrip()[:1]
    if opening not in {"{", "["}:
        return mask_credentials(json_text)
    is_empty = json_text.lstrip()[1:].strip() == _CLOSING[opening]
    return opening + ("" if is_empty else "...") + _CLOSING[opening]


def mask_message(message: str) -> str:
    """Return an exception's message without credentials, and without the dicts, lists and instances that it quotes."""
    message = _PYDANTIC_INPUT.sub(MASK, mask_credentials(message)[:_MESSAGE_CHARACTERS])
    found = _CONTAINER.search(message)
    if found is None:
        return message
    opening = found[0][0]
    _, closing, rest = message[found.start() :].rpartition(_CLOSING[opening])
    is_last = closing and not {"'", '"'} & set(rest)  # otherwise the rest may quote more, or the repr was cut short
    return f"{message[: found.start()]}{opening}...{_CLOSING[opening]}{rest if is_last else ''}"
