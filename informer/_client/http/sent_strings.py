"""Keeps a rejection or a warning from repeating the hidden strings of its own request.

A webhook, a policy or a CRD's validation rule can quote any string of an object, in any words. But the library knows what it
has sent, so it searches for exactly that:

1. `_strings` yields each string of the request, and `_Search.spellings` finds it in the server's texts.
2. `_is_public` decides whether a string that was found may be shown.
3. `_Search.mask` replaces each other string, except inside a public one.

The texts have been through `server_messages`, so they no longer contain a whole object, in which every string would be found.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from json.encoder import encode_basestring

from attrs import frozen

from informer._client.http.server_messages import without_values
from informer._codec import raw_json
from informer._core import work_limits
from informer._core.invalid.problems import Path
from informer._core.redaction.masking import MIN_CHARACTERS, is_distinctive, without_word
from informer._core.redaction.quoting import MASK, may_quote, may_quote_key
from informer._core.work_budget import WorkBudget

# An explanation needs these, and they are often too long for `may_quote`.
_PUBLIC_FIELD = re.compile(r"apiVersion|kind|name|namespace|image|resourceVersion|uid|\w{1,50}(?:Name|Image)")
_MAX_PART_OF_A_WORD = 7  # a string of up to this length may be a part of an ordinary word by chance
_ESCAPED_BY_GO = str.maketrans({character: f"\\u{ord(character):04x}" for character in "<>&"})  # in JSON
_EDGE_CHARACTERS = 8
_PATH_STEPS = 3


@frozen(repr=False)  # No repr, because the body may be a Secret.
class Sent:
    """A request's URL path and body. If it is `sensitive`, even a plain string is hidden outside `metadata`."""

    path: str
    body: object
    sensitive: bool = False


def without_sent_strings(texts: Sequence[str], sent: Sent) -> list[str]:
    """Return the server's texts with `MASK` in place of each hidden string that the request has sent.

    Raises:
        OverBudgetError: There are too many strings for texts of this length.
    """
    search = _Search(texts)
    hidden: set[str] = set()
    public: set[str] = set()
    keys = {*sent.path.split("/")}  # the body of a patch does not have the object's name
    for path, text in _strings(sent.body, keys):
        if found := search.spellings(text):
            search.budget.spend(30)
            (public if _is_public(text, path, sensitive=sent.sensitive) else hidden).update(found)
    if hidden:
        public.update(key for key in search.found({key for key in keys if isinstance(key, str)}) if may_quote_key(key))
    for text in sorted(hidden, key=lambda text: (-len(text), text)):
        search.mask(text, public)
    return search.texts


def _is_public(text: str, path: Path, *, sensitive: bool) -> bool:
    if sensitive and path[0] not in {"apiVersion", "kind", "metadata", "type"}:
        return False
    if path[-1] == "message" and path[-3:-2] == ("conditions",):  # it may be a copy of an earlier rejection
        return True
    if _PUBLIC_FIELD.fullmatch(str(path[-1])) or path[-2:-1] == ("finalizers",):
        return True
    return may_quote(text, path)


class _Search:
    """The texts of one response, and the budget for searching them."""

    def __init__(self, texts: Sequence[str]) -> None:
        self.texts = [*texts]
        self.budget = WorkBudget(work_limits.SERVER_MESSAGE_STEPS)
        self._all = "\n".join(texts)
        self._spellings: dict[str, list[str]] = {}

    def spellings(self, text: str) -> list[str]:
        """Return how the texts spell a string: as it is, as Go quotes it, or as `without_values` has left it."""
        if len(text) < MIN_CHARACTERS:
            return []
        if text not in self._spellings:
            quoted = encode_basestring(text)[1:-1]
            forms = {text.strip(), quoted, quoted.translate(_ESCAPED_BY_GO)}
            if len(text) > 2 * _EDGE_CHARACTERS and self.found({text[:_EDGE_CHARACTERS], text[-_EDGE_CHARACTERS:]}):
                self.budget.spend(200)
                forms |= {without_values(form) for form in forms}
            self._spellings[text] = [form for form in self.found(forms) if is_distinctive(form)]
        return self._spellings[text]

    def found(self, strings: set[str]) -> list[str]:
        """Return the strings that occur in the texts."""
        self.budget.spend_on_search(len(strings), len(self._all))
        return [string for string in strings if string in self._all]

    def mask(self, hidden: str, public: set[str]) -> None:
        """Mask a string, except inside a public one, because a gap in a name would reveal a password that is a part of it."""
        self.budget.spend_on_scan(len(self._all) + sum(len(one) + 100 for one in public), steps=10 * len(self.texts))
        names = "|".join(re.escape(one) for one in sorted(public, key=len, reverse=True) if hidden in one)
        self.budget.spend_on_scan(len(names) * len(self._all), steps=10 * len(names))
        for index, text in enumerate(self.texts):
            if hidden in text:
                self.budget.spend_on_scan(text.count(hidden) * len(text), steps=20 * text.count(hidden))
                parts = re.split(f"({names})", text) if names else [text]
                parts[::2] = (_without(part, hidden) for part in parts[::2])
                self.texts[index] = "".join(parts)


def _without(text: str, hidden: str) -> str:
    if len(hidden) <= _MAX_PART_OF_A_WORD:
        return without_word(text, hidden)
    return text.replace(hidden, MASK)


def _strings(body: object, keys: set[str]) -> Iterator[tuple[Path, str]]:
    """Yield each string of a body with the first and the last steps of its path, and add the keys of its maps to `keys`."""
    if isinstance(body, bytes):
        body = raw_json.loosely(body)
    pending: list[tuple[Path, object]] = [((), body)]
    if isinstance(body, list | tuple):  # a JSON Patch
        pending = [(_path_of(operation["path"]), operation.get("value")) for operation in body]
        keys.update(step for path, _ in pending for step in path if isinstance(step, str))
    members: Iterable[tuple[str | int, object]]
    while pending:
        path, value = pending.pop()
        if isinstance(value, str):
            yield path or ("",), value
            continue
        if isinstance(value, Mapping):
            keys.update(value)
            members = value.items()
        else:
            members = enumerate(value) if isinstance(value, list | tuple) else ()
        parents = (*path[:1], *path[1:][1 - _PATH_STEPS :])
        pending += (((*parents, step), inner) for step, inner in members if inner and type(inner) is not int)


def _path_of(pointer: str) -> Path:
    return tuple(0 if step.isdigit() or step == "-" else step for step in pointer.split("/")[1:])
