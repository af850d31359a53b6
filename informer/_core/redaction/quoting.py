"""Decides which values and keys of an object a log record, an error or a report may quote.

Any resource can hold a password, in any form, so the rule lists what is harmless instead of what is secret. A string is
quoted only if it is an amount, a time or a short name, and its field is not called `password`, `secret`, `token` or the
like. Any other string is *hidden*, and is shown only by its length. A name can also be a password that a person has
chosen (`may_be_password`), so it is hidden too if it is the invalid value of a field that may hold free text.

`masking` applies the rule to the reasons of problems, and `_client/http/server_messages` to the API server's errors.
"""

import json
import re
from collections.abc import Sequence

MASK = "***"

_MAX_PLAIN_CHARACTERS = 40
_PADDING = " \t\r\n'\""  # a stray quote or line break is a common reason why a value is invalid
_NUMBER = re.compile(r"-?\d+(?:\.\d+)?(?:[eE][-+]?\d+)?")
_DAY_OR_MONTH = r"(?i:mon|tue|wed|thu|fri|sat|sun|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]{0,6},?\s+"
_PLAIN = re.compile(
    rf"""
        (?:{_DAY_OR_MONTH}){{0,2}} [-+.~<>:]? [\d*]         # an amount or a time: `10 minutes`, `*/5 * * * *`,
            (?: [\w\s.,%*/?+-] | :(?=\d\d(?!\d)) )*         #   `2030-01-31 12:00`, `Jan 2, 2030`
      | (?!-) @? [\w.*/+-]{{0,32}}                          # a name, but no flag: `IfNotPresnt`, `/var/data`, `@daily`
      | (?:\$[{{(] | {{{{ | <) [\w .-]++ [}})>]{{1,2}} \w*  # an unfilled template: `${{TIMEOUT}}s`, `<no value>`
      | \$[A-Z_]+
      | [^:]{{1,3}}                                         # too short to be a secret
    """,
    re.VERBOSE,
)
_UNIT = r"""(?: sec(?:ond)?s? | min(?:ute)?s? | h(?:ou)?rs? | days? | weeks? | months? | years? | cores? | cpus?
              | [nuµm]s | [kmgtpe]?i?b(?:ytes?)? | [kmgtpe]i? | [ap]m | [dhnsuwy] ) (?![a-su-z])"""  # `T` begins a time
_NO_PASSWORD = re.compile(
    rf"""
        (?! \d{{6,}}\Z | .*\d{{4}}[-\ ]\d{{4}} )                # no PIN or card number, but an amount, a time or an address:
        P? (?: \d++ (?:\s?{_UNIT})? | {_DAY_OR_MONTH} | \ and\b  #   `1 hour and 30 minutes`, `Jan 2, 2030`, `P1D`,
             | \ [A-Z]{{3}}\Z | [-+~<>.,:/*?%\sTZ] )*+           #   `12:00 UTC`, `*/5 * * * *`, `10.0.0.0/33`
      | (?: [\d*/,?-]++\ ){{3}} [\w*/,?\ -]++                    # a cron line with names: `0 9 * * MON-FRI`
      | @ (?: hourly | daily | weekly | monthly | yearly ) | true | false | null | none
      | (?:\$[{{(] | {{{{ | <) .* | (?-i:\$[A-Z_]+)              # an unfilled template
      | .{{0,3}}
    """,
    re.VERBOSE | re.IGNORECASE,
)
_LONG_WORD = re.compile(r"[^\W_]{8,}")
_READABLE_WORD = re.compile(
    r"""
        [a-z]? (?: [A-Z]*+ [^\W\d_A-Z]{2,}+                     # words, as in `ReadWriteOnce` or `clusterIPs`,
                 | (?=[AEIOU]|.[aeiouy]) [A-Z] [a-z] (?![a-z])  #   where two letters need a vowel, as in `IfNotPresent`
               )*+ [A-Z]*+ s?
      | (?:\d++ [ywdhms])* \d++ (?:[KMGTPE]i?)? [A-Za-z]? [a-z]*  # a number with its units: `1d12h30m`, `10240MiB`
      | \d+ T \d+ Z? | P (?:\d+ [YMWD])* (?:T (?:\d+ [HMS])+)?  # ISO 8601
      | v \d+ (?:alpha|beta) \d+
    """,
    re.VERBOSE,
)

_SENSITIVE = r"(?i:pass(?:word|wd|phrase|code)|pwd|secret|token|credentials?|(?:api|access|secret|private)[-_.]?key)"
_SECRET_FIELD = re.compile(rf"(?:{_SENSITIVE}|(?<![A-Za-z])(?i:pass)|Pass)\Z")  # not `tokenTTL` or `bypass`
_SECRET_COLLECTION = re.compile(rf"{_SENSITIVE}[sS]\Z|(?i:credentials)\Z")
_FIELD_ENDING_CHARACTERS = 16
# The parts of a URL or a connection string. The rule for values would also hide keys such as `log4j2.properties`.
_HIDDEN_KEY = re.compile(r"//|[=?]|^[^:]*+:.*@|^[\w-]++\.[\w.-]++/[^/]++/", re.DOTALL)

_PLACEHOLDER = re.compile(rf"{re.escape(MASK)}(?: \(\d+ characters?\))?")
_CLOSING = {"{": "}", "[": "]"}


def may_quote(text: str, path: Sequence[str | int] = ()) -> bool:
    """Return whether a string, or the digits of a number, may be shown as the value of the field at `path`."""
    if text and is_secret_field(path):
        return False
    if len(text) > _MAX_PLAIN_CHARACTERS:
        return False
    if _NUMBER.fullmatch(text):
        return True
    return _PLAIN.fullmatch(stripped(text)) is not None and not random_words(text)


def may_be_password(json_text: str) -> bool:
    """Return whether a result of `quote_json` shows a string that a person could have chosen as a password."""
    if json_text[:1] in _CLOSING or _NUMBER.fullmatch(json_text) or _PLACEHOLDER.fullmatch(json_text):
        return False
    return _NO_PASSWORD.fullmatch(stripped(unquoted(json_text))) is None


def stripped(text: str) -> str:
    """Return a string without the spaces and quotes around it."""
    return text.strip(_PADDING)


def may_quote_key(key: str) -> bool:
    """Return whether the key of a map or of a list item may be shown."""
    return _HIDDEN_KEY.search(key) is None


def random_words(text: str) -> list[str]:
    """Return the runs of eight or more letters and digits that look generated, as those of a token do."""
    return [word for word in _LONG_WORD.findall(text) if not _READABLE_WORD.fullmatch(word)]


def placeholder(text: str) -> str:
    """Return what stands for a hidden string."""
    return f"{MASK} ({len(text)} character{'' if len(text) == 1 else 's'})"


def quote_json(json_text: str, path: Sequence[str | int] = ()) -> tuple[str, str]:
    """Return what may be shown of the JSON value at `path`, and the string that this hides or else an empty one."""
    opening = json_text.lstrip()[:1]
    if opening in _CLOSING:
        is_empty = json_text.lstrip()[1:].strip() == _CLOSING[opening]
        return opening + ("" if is_empty else "...") + _CLOSING[opening], ""
    if json_text in {"null", "true", "false"} or _PLACEHOLDER.fullmatch(json_text):
        return json_text, ""
    text = unquoted(json_text)
    if not may_quote(text, path):
        return placeholder(text), text
    return json_text if text == json_text else json.dumps(text), ""  # without the escapes that Go writes for `<`


def unquoted(literal: str) -> str:
    """Return the string that a JSON literal stands for. Any other text, such as a number, is returned unchanged."""
    if not literal.startswith('"'):
        return literal
    try:
        return str(json.loads(literal, strict=False))
    except ValueError:
        return literal


def is_secret_field(path: Sequence[str | int]) -> bool:
    """Return whether a path is like `spec.password`, `spec.password[0]`, `spec.passwords[0]` or `spec.passwords.alice`."""
    parent, field = (str(step)[-_FIELD_ENDING_CHARACTERS:] for step in ("", "", *path)[-2:])
    if _SECRET_COLLECTION.search(parent):
        return True
    is_list_item = bool(path) and isinstance(path[-1], int)
    return _SECRET_FIELD.search(parent if is_list_item else field) is not None
