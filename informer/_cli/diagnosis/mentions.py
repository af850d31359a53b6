"""Finds the kind of an error from a resource name or list kind anywhere in its log record.

The log is read before the cluster is contacted, so this takes two steps. `candidates` collects the words of a record
that have the form of such a name. `resolve` later keeps those that the cluster's discovery knows.
"""

import re
from collections.abc import Iterable, Sequence
from itertools import islice

from attrs import evolve

from informer._cli.diagnosis.clues import Clues
from informer._client.discovery import Kind

_MAX_CANDIDATES = 200
_CANDIDATE = re.compile(
    # A list kind: `PodList`.
    r"\b[A-Z]\w{0,62}List\b"
    # A resource with its group: `httproutes.gateway.networking.k8s.io`. Before a slash, it is the prefix of a label.
    r"|(?<![\w.-])[a-z][a-z0-9-]{0,62}+(?:\.[a-z][a-z0-9-]{0,62}+){1,10}+(?![\w/])"
    # A bare plural, but only as the name of a tracing span (`INFO pods:`) or as `resource=pods`. Anywhere else it may be
    # an ordinary word ("Error reading events stream") or the name of a namespace or an object ("namespace=clusters").
    r"|(?<![^\s:])(?<![a-z] )[a-z][a-z0-9]{0,61}s(?=:(?:\s|\w{1,63}\{))"
    r'|(?:\bresource"?[=:] ?"?|"spans?":\[?\{"name":")(?P<value>[a-z][a-z0-9]{0,61}s)(?![\w./-])'
)


def candidates(text: str, clues: Clues) -> frozenset[str]:
    """Return the words of a record that may name a resource, except for the error's own value, fields and types."""
    own = {clues.value, clues.wanted.rpartition(".")[2], clues.struct, *clues.trail}
    words = (match["value"] or match[0] for match in _CANDIDATE.finditer(text))
    return frozenset(islice((word for word in words if word not in own), _MAX_CANDIDATES))


def resolve(errors: Iterable[Clues], kinds: Sequence[Kind]) -> list[Clues]:
    """Return the errors with the kinds that their records mention. An error logged for two kinds becomes two errors."""
    resolved: list[Clues] = []
    for clues in errors:
        named = with_mentioned_kinds(clues, kinds)
        if clues.kind or not named:
            named.insert(0, clues)
        for one in named:
            if not any(known == one and known.controller == one.controller for known in resolved):
                resolved.append(one)
    return resolved


def with_mentioned_kinds(clues: Clues, kinds: Sequence[Kind]) -> list[Clues]:
    """Return a copy of the error for each of its records that mentions a kind, with that kind filled in."""
    return [found for words in clues.mentions if (found := _with_kind(clues, words, kinds))]


def _with_kind(clues: Clues, words: frozenset[str], kinds: Sequence[Kind]) -> Clues | None:
    """Return the error with the kind that one record names, or None if the record names none or several.

    A kind that is only named by its plural, without a group, is stored as `controller` instead of `kind`.
    """
    unnamed = evolve(clues, kind="", version="", group="")
    # A list kind comes first because it is usually part of a logged response, whose objects may name other resources.
    if lists := {kind.kind for kind in kinds if f"{kind.kind}List" in words}:
        return evolve(unnamed, kind=lists.pop()) if len(lists) == 1 else None
    if qualified := {(kind.kind, kind.group) for kind in kinds if not words.isdisjoint(_qualified_names(kind))}:
        name, group = qualified.pop()
        return None if qualified else evolve(unnamed, kind=name, group=group)
    # A bare plural may name what the controller was working on rather than what it could not decode.
    bare = {kind.kind for kind in kinds if kind.plural in words}
    return evolve(unnamed, controller=bare.pop()) if len(bare) == 1 else None


def _qualified_names(kind: Kind) -> Sequence[str]:
    if not kind.group:
        return [f"{kind.plural}.{kind.version}"]
    return [f"{kind.plural}.{kind.group}", f"{kind.kind.lower()}.{kind.group}", kind.full_name]
