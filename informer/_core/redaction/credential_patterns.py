"""Masks the text in a reason that looks like credentials or like a printed object.

A validator can build a connection string, or read a password from outside the object. `masking` cannot find such text
in the object, so these patterns are a safety net.
"""

import re
from collections.abc import Iterator

from informer._core.redaction.constant_reasons import is_declared_safe
from informer._core.redaction.quoting import MASK, random_words

# `user:password`. A string may be invalid just because its password has a slash, a space or an `@`, so the password
# extends to the last `@`.
_PAIR = r"[^\s:]*+:(?!//).*"
# In a message, the colon must be neither punctuation nor part of a scheme such as `jdbc:mysql://`.
_PAIR_IN_MESSAGE = r"""[^\s:'"]*+:(?!\s|(?:\w++:)*+//).*"""
_USER_INFO = re.compile(
    rf"""(?:
        (?<=://) (?: {_PAIR} | [^\s/]+ )  # in a URL, where a token may stand alone
      | (?<=^") {_PAIR}                   # in a JSON string
      | (?:                               # in a message, at the start of
            (?<=') (?=[^']*@)             #   a quotation with an `@` in it,
          | (?<=") (?=[^"]*@)
          | (?<!\S) (?=\S*@)              #   or a word with one,
          | (?<=(?<!\S)['"]) (?=\S*@)     #   which may begin with a quote
        )
        {_PAIR_IN_MESSAGE}
    )(?=@)""",
    re.DOTALL | re.VERBOSE,
)
_IMAGE_DIGEST = re.compile(r"@sha(?:256|384|512):")
# The name and the `=` of a secret in a query or a connection string, such as `?access_token=` or `Pwd =`. A `key=` on
# its own is more often a label. In JSON or a repr, a tab or a line break is written as an escape.
_SECRET_NAME = re.compile(
    r"(?:(?:pass|pwd|token|secret|auth|credential)[\w.-]{0,30}+|(?<=[\w?&;.-])key|sig|signature)(?:\s|\\[tnr])*+=",
    re.IGNORECASE,
)
_URL = re.compile(r"""(?P<host>://[^\s/?'"]*+[/?]?)(?P<rest>(?:\S*[^\s'",.:;)\]}])?)""")
# Where the repr of a dict, of a list of strings or of an instance begins. A list of the allowed values is constant.
_CONTAINER = re.compile(
    r"""\{b?['"][^'"]*+['"]:|(?<![\w\]])(?<!must be in )(?<!one of )\[(?:b?['"]|[{\[])|(?<=\w)\(\w+=(?=.*['"])"""
)
# pydantic's errors quote their input with its middle cut out, so that neither a URL nor a dict can be recognized in it.
_PYDANTIC_INPUT = re.compile(r"(?<=input_value=).*")
_CLOSING = {"{": "}", "[": "]", "(": ")"}
_MESSAGE_CHARACTERS = 2000  # more than a problem shows


def mask_credentials(text: str) -> str:
    """Replace the user and password before an `@` with `MASK`, and also everything after a name such as `password=`.

    Nothing shows where such a parameter ends, because the separator of one format is part of a password in another.
    """
    name = _SECRET_NAME.search(text)
    shown_until = len(text) if name is None else name.end()
    parts = []
    position = 0
    for user_info in _find_user_info(text):
        if user_info.start() >= shown_until:
            break
        parts.append(text[position : user_info.start()] + MASK)
        position = user_info.end()
    # If the name is before the `@`, then either of them may be part of a password, so all the rest is masked already.
    if position < shown_until:
        parts.append(text[position:shown_until] + ("" if name is None else MASK))
    return "".join(parts)


def _find_user_info(text: str) -> Iterator[re.Match[str]]:
    last_at = text.rfind("@")
    while last_at >= 0 and _IMAGE_DIGEST.match(text, last_at):
        last_at = text.rfind("@", 0, last_at)
    # If the search ends at an `@`, then `.*` never fails, which keeps the time linear.
    return _USER_INFO.finditer(text, 0, last_at + 1)


def mask_url_tokens(text: str) -> str:
    """Replace what follows the host of a URL with `MASK` if a part of it looks generated, as in a webhook's URL."""
    if "://" not in text:
        return text
    return _URL.sub(lambda url: url["host"] + MASK if random_words(url["rest"]) else url[0], text)


def mask_message(message: str) -> str:
    """Return an exception's message without credentials, and without the dicts, lists and instances that it quotes."""
    if is_declared_safe(message):
        return message
    message = _PYDANTIC_INPUT.sub(MASK, mask_credentials(message)[:_MESSAGE_CHARACTERS])
    found = _CONTAINER.search(message)
    if found is None:
        return message
    opening = found[0][0]
    _, closing, rest = message[found.start() :].rpartition(_CLOSING[opening])
    is_last = closing and not {"'", '"'} & set(rest)  # otherwise the rest may quote more, or the repr was cut short
    return f"{message[: found.start()]}{opening}...{_CLOSING[opening]}{rest if is_last else ''}"
