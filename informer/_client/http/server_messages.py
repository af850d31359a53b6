"""Removes from the API server's messages what `quoting` does not allow a log or an error to show.

The server quotes what it rejects, which can be a whole stored object. `without_values` goes through these steps:

1. `_shortened` ends a huge message, so that the other steps cannot block the event loop.
2. `_changed_fields` reduces a diff to the names of its fields.
3. `_without_strings` hides each rejected string that may not be quoted, also where the explanation repeats it.
4. `_without_containers` replaces each object and each rejected list with `{...}`.
5. A URL is masked if it is the key of a map, or if it has a token.

The explanation stays, with its allowed values, patterns and rules. `without_sensitive_values` hides all strings.
These steps know only the server's wording. `sent_strings.py` finds what a webhook or a rule repeats in its own words.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from itertools import islice

from msgspec.structs import replace

from informer._codec.raw_json import MAX_CAUSES, Status
from informer._core import work_limits
from informer._core.errors import hide_credentials
from informer._core.redaction.credential_patterns import mask_url_tokens
from informer._core.redaction.masking import MIN_CHARACTERS
from informer._core.redaction.quoting import MASK, may_be_password, may_quote, may_quote_key, placeholder, unquoted
from informer._core.work_budget import WorkBudget

NOT_SHOWN = "(not shown: the resource is sensitive)"
DENIAL = re.compile(r"denied (?:the )?request: ")  # by an admission webhook or an admission policy

_MAX_CHARACTERS = 1000
_MAX_VALUES = MAX_CAUSES  # a later value could have a hidden key that no cause delimits
_MAX_READ_CHARACTERS = 2 << 20  # of a message, and of all causes; enough for a whole object and the cause after it
_AND_MORE = " (and more)"
_OBJECT = "{...}"
_STRING = r'"[^"\\]*+(?:\\.[^"\\]*+)*+"'


def one_line(text: str, *, keep_end: bool = False) -> str:
    """Return a text on one printable line, without credentials.

    A long text loses its end, where a proxy's page may echo the request. With `keep_end`, it loses its middle instead,
    because the API server gives the cause last.
    """
    if not text.isprintable():
        text = "".join(c if c.isprintable() else " " for c in text)
    text = hide_credentials(" ".join(text.split()))
    if len(text) <= _MAX_CHARACTERS:
        return text
    half = _MAX_CHARACTERS // 2
    return f"{text[:half]}…{text[-half:]}" if keep_end else f"{text[:_MAX_CHARACTERS]}…"


def without_values(message: str) -> str:
    """Return a message without the objects, lists and hidden strings that it quotes."""
    message = _shortened(message)
    is_complete = not message.endswith(_AND_MORE)
    message = _without_strings(_DIFF.sub(_changed_fields, message), _quoted)
    message = _PARSER_INPUT.sub(rf"\g<before>{MASK}", _DECODER_INPUT.sub(_OBJECT, message))
    if not (is_complete and _is_an_error_in_json(message)):
        message = _without_containers(message, is_complete=is_complete)
    return mask_url_tokens(_without_keys(message))


def without_sensitive_values(message: str) -> str:
    """Return a message about a sensitive resource without any part that can quote the object."""
    # Hide whole strings first, because `_QUOTED` could match inside a string and leave its beginning.
    message = _without_strings(_shortened(message), _quoted_if_public)
    return without_values(_QUOTED.sub(NOT_SHOWN, _DUPLICATE_ITEM.sub(NOT_SHOWN, message)))


def _shortened(message: str) -> str:
    """Return a message up to its limits of characters and of rejected values, with `_AND_MORE` if it was longer."""
    if len(message) > _MAX_READ_CHARACTERS:
        # Drop the last word, because half of a URL may have a password, but not the `@` that marks it.
        message = message[:_MAX_READ_CHARACTERS].rpartition(" ")[0] + _AND_MORE
    for pattern in (_REJECTED, _KEY_OF_ITEM):
        at_the_limit = [*islice(pattern.finditer(message), _MAX_VALUES - 1, _MAX_VALUES + 1)]
        if len(at_the_limit) > 1:
            message = message[: at_the_limit[0].end()] + _AND_MORE
    return message


# ---------------------------------------------------------------------- strings and keys

# A rejected string or number, and the string on which one of Go's parsers has failed. If the response was cut
# off, the closing quote is missing. A leading `\b` would make the search ten times as slow.
_REJECTED = re.compile(
    r"(?:: (?:\w+ value|Not found): |p(?<!\wp)ars(?:ing time|e) |i(?<!\wi)nvalid port |ParseAddr\()"
    rf"(?P<value>{_STRING}?|-?\d[\d.e+-]*+(?=[:,\]]|$))",
    re.DOTALL,
)
# The rest of a string, from where a rule's `ip()`, `cidr()` or `matches()` has failed to parse it. The message does not
# say which field that is. Go does not escape a backtick in a pattern.
_PARSER_INPUT = re.compile(
    rf"(?P<before>\(at |bad bits after slash: |error parsing regexp: [^`]{{1,60}}+)(?:{_STRING}?|`(?:.*`|.*))",
    re.DOTALL,
)
# The closing quote begins the next match, so that a stray quote does not invert all later strings.
_UP_TO_NEXT_QUOTE = re.compile(r'"[^"\\]*+(?:\\.[^"\\]*+)*+', re.DOTALL)
_TOO_SHORT = re.compile(
    r": .{1,700}? in body should be at least \d+ chars long"
)  # the usual fault of a chosen password
_FIELD_CHARACTERS = 700
_PATH_STEP = re.compile(r"\[(\d{1,9})\]|([^.\[\]]+)")
# For a wrong type and for a CEL rule, the server prints the type's name in place of the value.
_TYPE_NAMES = frozenset({"array", "boolean", "integer", "number", "object", "string"})
_NAME_FIELD = re.compile(r"(?:^|[:,] \[?)metadata\.(?:name|namespace|generateName)\Z")
# The fields of a sensitive resource whose rejected string is treated like that of any other resource.
_PUBLIC_FIELD = re.compile(r"(?:^|[:,] \[?)(?:metadata\.\S+|apiVersion|kind|type)\Z")
# It does not match the field of an apply's conflict or of a storage error, which begin with `.` and `/`.
_PATH_AND_KEY = re.compile(r"\w[\w.\[\]-]*[.\[](?P<key>.{4,}?)\]?", re.DOTALL)
_KEY_IN_PATH = re.compile(r'(?<=[\w\]][.\[])[a-z][a-z0-9+:]{1,30}://[^\s"\]]*[^\s"\]:,]')
_KEY_OF_ITEM = re.compile(rf"(?<=[\[,])(?P<name>[\w-]*+)=(?P<key>{_STRING})", re.DOTALL)  # as in `.spec.hooks[url="…"]`


def without_hidden_keys(status: Status) -> Status:
    """Mask the keys that may not be quoted, which only the `field` of a cause delimits, in all texts of a `Status`.

    Raises:
        OverBudgetError: There are too many such keys for texts of this length.
    """
    fields = {cause.get("field", "") for cause in status.causes}
    found = (_PATH_AND_KEY.fullmatch(field) for field in fields if not may_quote_key(field))
    keys = sorted((one["key"] for one in found if one), key=len, reverse=True)
    status = replace(status, causes=tuple(_first_causes(status.causes)))
    if not keys:
        return status
    budget = WorkBudget(work_limits.SERVER_MESSAGE_STEPS)

    def masked(text: str) -> str:
        budget.spend_on_search(len(keys), len(text))
        for key in keys:
            text = text.replace(key, MASK)
        return text

    causes = tuple({name: masked(text) for name, text in cause.items()} for cause in status.causes)
    return replace(status, message=masked(status.message), causes=causes)


def _first_causes(causes: tuple[Mapping[str, str], ...]) -> Iterator[Mapping[str, str]]:
    """Yield causes until their texts have exceeded the limit of characters."""
    length = 0
    for cause in causes:
        yield cause
        length += sum(map(len, cause.values()))
        if length > _MAX_READ_CHARACTERS:
            return


def _without_keys(message: str) -> str:
    """Mask the URLs in field paths, and the keys of list items that may not be quoted."""
    return _KEY_IN_PATH.sub(MASK, _KEY_OF_ITEM.sub(_quoted_item, message))


def _quoted_item(item: re.Match[str]) -> str:
    """Return what may be shown of the key that identifies a list item. In a set, it has no name and is the item itself."""
    text = unquoted(item["key"])
    is_name = item["name"] and " " not in text and may_quote_key(text)
    return item[0] if is_name or may_quote(text) else f"{item['name']}={placeholder(text)}"


def _without_strings(message: str, quote: Callable[[str, str], str]) -> str:
    """Replace each rejected value with what `quote` returns for it and for the text before it, which ends with its field."""
    rejected = [*_REJECTED.finditer(message)]
    if not rejected:
        return message
    parts = [message[: rejected[0].start()]]
    hidden: dict[str, str] = {}
    for found, end in zip(rejected, [*(one.start() for one in rejected[1:]), None], strict=True):
        literal, explanation = found["value"], message[found.end() : end]
        before = message[max(0, found.start() - _FIELD_CHARACTERS) : found.start()]
        shown = quote(literal, before)
        if shown == literal and _TOO_SHORT.match(explanation) and may_be_password(literal):
            shown = placeholder(unquoted(literal))
        if shown != literal:
            hidden[literal] = shown
            # If the value is a part of the field's path, then a gap there would reveal it.
            if len(text := unquoted(literal)) >= MIN_CHARACTERS and text not in before.rpartition(" ")[2]:
                explanation = explanation.replace(literal, shown).replace(text, MASK)
        parts += [message[found.start() : found.start("value")], shown, explanation]
    return _replace_strings("".join(parts), hidden) if hidden else message


def _replace_strings(message: str, replacements: dict[str, str]) -> str:
    """Replace string literals anywhere in a message, because the error of one field can repeat another's value."""
    parts = []
    position = 0
    for found in _UP_TO_NEXT_QUOTE.finditer(message):
        if found.start() >= position and (replacement := replacements.get(f'{found[0]}"')):
            parts += [message[position : found.start()], replacement]
            position = found.end() + 1
    return "".join([*parts, message[position:]])


def _quoted(literal: str, before: str) -> str:
    text, field = unquoted(literal), before.rpartition(" ")[2]
    if field == "patch":  # the patch, or the whole patched object
        return _OBJECT
    if text in _TYPE_NAMES or _NAME_FIELD.search(before) or _is_about_a_key(text, before):
        return literal
    path = [int(index) if index else name for index, name in _PATH_STEP.findall(field)]
    return literal if may_quote(text, path) else placeholder(text)


def _quoted_if_public(literal: str, before: str) -> str:
    is_public = _PUBLIC_FIELD.search(before) or _is_about_a_key(unquoted(literal), before) or literal == '""'
    return literal if is_public or not literal.startswith('"') else NOT_SHOWN


def _is_about_a_key(text: str, before: str) -> bool:
    """Return whether the server quotes only the key of a ConfigMap's or Secret's data, or its own placeholder."""
    return text == "<secret contents redacted>" or (before.endswith(f"data[{text}]") and may_quote_key(text))


# ---------------------------------------------------------------------- objects and lists

_CONTAINER = re.compile(
    # A CEL rule is no data, even if it has a map. Nor are the RBAC rules that a client lacks, or GKE's violations.
    r"(?P<rule>(?:failed rule|failed expression|not currently held|Violations details):\s.*?(?=, \S+: \w+ value: |\Z))"
    # With its strings in quotes: a rejected value in JSON or in Go's syntax, and any object in JSON or Python's syntax.
    r"""|(?:(?<= value: )(?:[&*\w.\[\]]{1,200}?(?:interface \{\})?(?=\{))?|(?=\{\s*(?:"[^"]*+"|'[^']*+')\s*:))(?P<quoted>[{\[])"""
    # With strings that may lack quotes or be escaped twice, so that any bracket may be a part of one.
    r"""|(?P<unquoted>(?:&?(?:(?<![\w.])\w+\.\w+)?\{(?=[A-Z]\w*+:|\s*\\+")|&\{|\bmap\[(?!string\])))""",
    re.DOTALL,
)
# What the JSON decoders of Go quote of their input. Nothing shows where it ends.
_DECODER_INPUT = re.compile(r"(?<=' is missing in )'.*|(?<=error found in )#\d+ byte of .*", re.DOTALL)
# An unclosed string extends to the end of the message. Otherwise each later quote would begin another search for its end.
_STRING_OR_BRACKET = re.compile(rf"{_STRING}?|'[^'\\]*+(?:\\.[^'\\]*+)*+'?|[{{}}\[\]]", re.DOTALL)
# Where a proxy or a webhook puts its own error.
_JSON_ERROR = re.compile(
    rf'\A[\s\[]*+\{{|(?:{DENIAL.pattern}|on the server \("|failed calling webhook [^{{]{{0,500}})'
    r'\{(?=.{0,500}?"(?i:errors?|message|msg|detail|reason)\\*":)',
    re.DOTALL,
)
_FIELD_OF_AN_OBJECT = re.compile(r'"(?:apiVersion|metadata|spec)\\*":\s*(?!\{\})')


def _is_an_error_in_json(message: str) -> bool:
    return _JSON_ERROR.search(message) is not None and _FIELD_OF_AN_OBJECT.search(message) is None


def _without_containers(message: str, *, is_complete: bool) -> str:
    if "{" not in message and "[" not in message:  # much faster than the pattern
        return message
    parts = []
    position = 0
    while found := _CONTAINER.search(message, position):
        parts.append(message[position : found.start()])
        position = _end_of_container(message, found, is_complete=is_complete)
        is_empty = message[found.start() : position] in {"{}", "[]"}
        parts.append(message[found.start() : position] if found["rule"] or is_empty else _OBJECT)
    return "".join([*parts, message[position:]])


def _end_of_container(message: str, found: re.Match[str], *, is_complete: bool) -> int:
    """Return where the text ends that `_CONTAINER` has found the start of. In doubt, that is the end of the message."""
    if found["rule"]:
        return found.end()
    if found["unquoted"]:
        last = message.rfind("]" if found["unquoted"].endswith("[") else "}", found.end())
        return last + 1 if is_complete and last >= 0 else len(message)
    depth = 0
    for token in _STRING_OR_BRACKET.finditer(message, found.start("quoted")):
        depth += (token[0] in {"{", "["}) - (token[0] in {"}", "]"})
        if not depth:
            return token.end()
    return len(message)


# ---------------------------------------------------------------------- diffs

# From 1.34 on, a unified diff of JSON. Before that, a diff of Go's syntax, whose spaces may be no-break spaces.
_DIFF = re.compile(r"\n(?:@@ -.*|[ \u00a0]{2}[&*\w.]+\{)(?:\n[-+@ \u00a0].*)*\n?")
_DIFF_LINE = re.compile(r'^([-+@ \u00a0])([ \u00a0\t]*+)(?:"([\w./-]{1,253})":|([A-Z]\w{,253}):)?', re.MULTILINE)


def _changed_fields(diff: re.Match[str]) -> str:
    """Return the names of a diff's changed fields, each with those of its parents that the diff shows."""
    parents: dict[int, str] = {}
    changed: dict[str, None] = {}
    for sign, indent, quoted_name, name in _DIFF_LINE.findall(diff[0]):
        parents = {depth: parent for depth, parent in parents.items() if depth < len(indent) and sign != "@"}
        parents[len(indent)] = quoted_name or name
        if sign in "+-":
            changed[".".join(filter(None, parents.values()))] = None
    return f" (changed: {', '.join(filter(None, changed)) or 'an item of a list'})"


# ---------------------------------------------------------------------- sensitive resources

# The input that Go's JSON decoders could not parse, a patched object, an applied value, a body without a `kind`, and
# the key of a duplicate list item.
_QUOTED = re.compile(
    r"error found in #\d+ byte of .*|parsing \d+ .*|(?<=patch: )Invalid value: .*|&(?:value\.|\{).*"
    # That "k" begins `k8s:enc:`, and tells the runbook's reader that the stored value is encrypted and not damaged.
    r"|(?<=invalid character )(?!'k' looking for beginning of value$).*"
    r"|(?<=' is missing in )'.*|(?<=duplicate entries for key )\[.*",
    re.DOTALL,
)
# A duplicate list item other than a string, up to the error of the next field.
_DUPLICATE_ITEM = re.compile(
    r'(?<=: Duplicate value: )[^"(](?>"(?:[^"\\]|\\.)*+"?|.)*?(?=, [-/\w.<>\[\]]+: |$)', re.DOTALL
)
