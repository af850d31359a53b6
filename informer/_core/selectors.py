"""Compiles label selectors and field selectors to predicates, which are cached by selector string.

The grammar is that of apimachinery's `labels.Parse` and `fields.ParseSelector`, so a selector means the same to the
cache, the fake API server and a real API server.
"""

import re
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final

from informer._core.arguments import describe_argument, plain_string

type LabelMatcher = Callable[[Mapping[str, str]], bool]
type FieldMatcher = Callable[[Mapping[str, Any]], bool]

_TOKEN: Final = re.compile(r"\s*(?:(==|!=|[=!(),<>])|([^\s=!(),<>]+))")
_NAME: Final = re.compile(r"(?:[A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]")
_PREFIX: Final = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,19}")
# Boolean fields of nodes and pods that the API server omits when they are false.
_BOOLEANS: Final = frozenset({"spec.unschedulable", "spec.hostNetwork"})


@lru_cache(maxsize=256)
def compile_label_selector(text: str, /) -> LabelMatcher:
    """Return a predicate that tests a mapping of labels against a label selector.

    The selector is a comma-separated list of requirements: equality (`a=b`, `a==b`, `a!=b`), sets (`a in (x,y)`, `a
    notin (x)`), existence (`a`, `!a`) and integer comparisons (`a>1`, `a<9`). As on the API server, `!=` and `notin`
    also match objects without the label. An empty selector matches everything.

    Raises:
        ValueError: The selector has a syntax error.
    """
    tests = [*_Labels(text).requirements()]
    return _all_of(tests) if tests else lambda _labels: True


def _all_of(tests: Sequence[LabelMatcher]) -> LabelMatcher:
    """Join tests with `and`, which is twice as fast as `all` over a generator. Halving keeps the calls shallow."""
    if len(tests) == 1:
        return tests[0]
    middle = len(tests) // 2
    first, second = _all_of(tests[:middle]), _all_of(tests[middle:])
    return lambda labels: first(labels) and second(labels)


@lru_cache(maxsize=256)
def compile_field_selector(text: str, /) -> FieldMatcher:
    r"""Return a predicate that tests an object's dict against a field selector.

    The selector is a comma-separated list of terms with `=`, `==` or `!=`. In a value, `\,`, `\=` and `\\` are escapes.
    A missing field counts as an empty string or false, as on the API server. Any dotted path is accepted, although a
    real API server supports few besides `metadata.name` and `metadata.namespace`. An empty selector matches everything.

    Raises:
        ValueError: The selector has a syntax error.
    """
    tests = tuple(_field_test(text, term) for term in field_terms(text))
    return lambda obj: all(test(obj) for test in tests)


def name_selector(name: str) -> str:
    """Return the field selector for one name, escaping the commas and equals signs that RBAC names may contain."""
    return "metadata.name=" + re.sub(r"[\\,=]", r"\\\g<0>", name)


def field_terms(text: str) -> list[str]:
    """Split a field selector at its unescaped commas."""
    return re.findall(r"(?:\\.|[^,\\]|\\\Z)+", text, re.DOTALL)


def optional_selector(name: str, value: object) -> str:
    """Return a selector as `require_selector` does, but read None as no selector, like the official client."""
    return "" if value is None else require_selector(name, value)


def require_selector(name: str, value: object) -> str:
    """Return `value` as a plain string. `name` is the argument's name for the error.

    Raises:
        TypeError: It is not a string. For a dict of labels, the message shows the equivalent selector.
    """
    if isinstance(value, str):
        return plain_string(value)
    hint = "for example, 'app=web,tier!=cache'"
    if isinstance(value, Mapping) and value and all(isinstance(part, str) for pair in value.items() for part in pair):
        hint = f"write {','.join(f'{key}={text}' for key, text in value.items())!r}"
    raise TypeError(f"{name} must be a string in kubectl's syntax, not {describe_argument(value)}; {hint}")


def is_label_key(key: str) -> bool:
    """Return whether a string is a valid label key: a name, with an optional DNS subdomain and a slash before it."""
    prefix, slash, name = key.rpartition("/")
    if slash and (len(prefix) > 253 or not _PREFIX.fullmatch(prefix)):
        return False
    return name != "" and is_label_value(name)


def is_label_value(value: str) -> bool:
    """Return whether a string is a valid label value. The empty string is one."""
    return value == "" or (len(value) <= 63 and _NAME.fullmatch(value) is not None)


class _Labels:
    """A recursive descent parser for one label selector, with one token of lookahead."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.tokens: deque[str] = deque()
        at = 0
        while found := _TOKEN.match(text, at):
            self.tokens.append(found[1] or found[2])
            at = found.end()
        self.tokens.append("")

    def requirements(self) -> Iterator[LabelMatcher]:
        if not self.tokens[0]:
            return
        yield self.requirement()
        while self.tokens[0]:
            self.expect(",")
            yield self.requirement()

    def requirement(self) -> LabelMatcher:
        if self.tokens[0] == "!":
            self.tokens.popleft()
            absent = self.key()
            return lambda labels: absent not in labels
        key = self.key()
        match self.tokens[0]:
            case "" | ",":
                return lambda labels: key in labels
            case "=" | "==":
                self.tokens.popleft()
                wanted = self.value()
                return lambda labels: labels.get(key) == wanted
            case "!=":
                self.tokens.popleft()
                unwanted = self.value()
                return lambda labels: labels.get(key) != unwanted
            case "in":
                self.tokens.popleft()
                chosen = self.values()
                return lambda labels: labels.get(key) in chosen
            case "notin":
                self.tokens.popleft()
                barred = self.values()
                return lambda labels: labels.get(key) not in barred
            case ">" | "<" as operator:
                self.tokens.popleft()
                return self.integer(key, operator)
        raise self.error(f"expected an operator after {key!r}, found {self.tokens[0]!r}")

    def integer(self, key: str, operator: str) -> LabelMatcher:
        bound = self.value()
        if not _INTEGER.fullmatch(bound):
            raise self.error(f"{operator} needs an integer, found {bound!r}")
        limit, sign = int(bound), 1 if operator == ">" else -1

        def matches(labels: Mapping[str, str]) -> bool:
            value = labels.get(key, "")
            return bool(_INTEGER.fullmatch(value)) and sign * (int(value) - limit) > 0

        return matches

    def key(self) -> str:
        # "in" and "notin" are keywords only in the position of an operator, so they are valid label keys.
        key = self.tokens.popleft()
        if not is_label_key(key):
            raise self.error(f"expected a label key, found {key!r}" if key else "expected a label key at the end")
        return key

    def value(self) -> str:
        if self.tokens[0] in ("", ","):
            return ""
        return self.label_value(self.tokens.popleft())

    def values(self) -> frozenset[str]:
        self.expect("(")
        found, current = set[str](), ""
        while self.tokens[0] not in ("", ")"):
            if self.tokens[0] == ",":
                self.tokens.popleft()
                found.add(current)
                current = ""
            elif current:
                break
            else:
                current = self.label_value(self.tokens.popleft())
        self.expect(")")
        return frozenset(found | {current})

    def label_value(self, value: str) -> str:
        if not is_label_value(value):
            raise self.error(f"expected a label value, found {value!r}")
        return value

    def expect(self, token: str) -> None:
        if self.tokens[0] != token:
            raise self.error(f"expected {token!r}, found {self.tokens[0]!r}")
        self.tokens.popleft()

    def error(self, reason: str) -> ValueError:
        return ValueError(f"label selector {self.text!r}: {reason}")


def _field_test(text: str, term: str) -> FieldMatcher:
    found = re.fullmatch(r"([^=!\\]+?)(==|!=|=)((?:\\[\\,=]|[^\\,=])*)", term, re.DOTALL)
    if found is None:
        raise ValueError(f"field selector {text!r}: expected path=value, path==value or path!=value, found {term!r}")
    path, operator, escaped = found.groups()
    value = re.sub(r"\\(.)", r"\1", escaped)
    steps, equal = path.split("."), operator != "!="
    absent = "false" if path in _BOOLEANS else ""
    return lambda obj: ((_text_at(obj, steps) or absent) == value) is equal


def _text_at(obj: Any, steps: list[str]) -> str:
    for step in steps:
        obj = obj.get(step) if isinstance(obj, Mapping) else None
    if obj is None or isinstance(obj, Mapping | list):
        return ""
    return str(obj).lower() if isinstance(obj, bool) else str(obj)


def is_immutable_term(term: str) -> bool:
    """Return whether an object that matches a term of a field selector can never stop matching it."""
    return re.match(r"\s*(metadata\.name|spec\.nodeName==?[^=])", term) is not None
