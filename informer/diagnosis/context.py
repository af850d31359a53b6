"""Reads the kind and the trail of fields from the text around an error.

A text that was joined from several lines may hold a neighbour's line, whose kind must not count. Nothing shows for sure whether a
line was wrapped or has ended. So in such a text, a kind counts only if the words or quotes between tie it to the error.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from attrs import evolve

from informer.diagnosis import mentions
from informer.diagnosis.clues import Clues
from informer.diagnosis.names import dotted

_REACH = 2000  # characters before the error in which its trail can stand
_TOP = {"spec", "status", "metadata"}
_NO_KINDS = {"Unstructured", "PartialObjectMetadata", "CustomResource", "GenericKubernetesResource"}
_VERSION = r"v[0-9]{1,3}(?:(?:alpha|beta)[0-9]{1,3})?"
_KIND = r"(?P<kind>\w{1,63}?)(?=ended\s?with|failed:|\W|$)"  # the space may be lost where a line was wrapped
_GO_TYPE = rf"\*(?:(?P<version>{_VERSION})|\w{{1,63}})\.(?=[A-Z]){_KIND}"

# A kind in the error's own sentence.
_CLAUSES = [
    re.compile(pattern)
    for pattern in (
        (
            r"(?:(?<=to )(?:list|watch)|(?<![a-z0-9.-]))(?P<group>[a-z0-9.-]{0,253}+)"
            rf"/(?P<version>{_VERSION}),\s?(?:Kind|Resource)={_KIND}"
        ),
        rf"(?:list|watch|watch\s?of)\s?{_GO_TYPE}",
        rf'in\s?version\s?\\*"(?P<version>{_VERSION})\\*"\s?cannot\s?be\s?handled\s?as\s?a\s?{_KIND}',
    )
]
# What client-go and its like write between such a kind and the decoder's words. It is matched without white space.
_CONNECTION = re.compile(
    r'(?:[:("\\]|json|proto|syntaxerror|\(?line[0-9:]{1,20}\)|endedwith|failed|anerrorontheserver|err(?:or)?=?'
    r"|unabletodecode(?:aneventfromthewatchstream|watchevent)|strictdecodingerror)++"
)
# A kind in another field of a structured record.
_FIELDS = [
    re.compile(pattern)
    for pattern in (
        rf'\btype\\*"?[=:]\s?\\*"?{_GO_TYPE}',
        rf"object\.ref=(?P<kind>[A-Z]\w{{0,62}})\.(?P<version>{_VERSION})\.",
        r'controller\.name=\\*"(?P<kind>[a-z0-9]{1,63})\.',
    )
]
_CONTROLLER = re.compile(r"(?:controllerKind|reconciler\s?kind)\W{1,8}(\w{1,63})")
_OPEN_FIELD = re.compile(r'(?:\w=|"\s?:\s?)"(?:[^"\\]|\\.)*+$|\w=\[[^\]]*+$|\berr(?:or)?=$')
_ERROR_FIELD = re.compile(r'\berr(?:or)?(?:=|\\*":)')

# `v1.Pool.Spec: v1.PoolSpec.Size:`, or before 2018 `v1.Pool: Spec: v1.PoolSpec: Size:`.
_JSONITER_START = re.compile(r"\b\w{1,63}\.[A-Z]\w{0,99}(?:\.[A-Z]\w{0,99}:|:\s?(?:Items|Spec|Status):)")
_JSONITER_STEPS = re.compile(r"(?:(?:decode\s)?[^\s:]++:\s*+)*+\S*+")
_JSONITER_KIND = re.compile(
    rf"(?P<version>{_VERSION})\.(?P<kind>[A-Z]\w{{0,62}}?)(?:List)?(?:\.|:\s?)(?:Items|Spec|Status|\w{{4,6}}Meta):"
)
_GO_FIELD = r"(?!Read[A-Z])[A-Z]\w{0,99}"
# In each struct jsoniter first lists the fields that it has tried after the error, and then the right one.
_JSONITER_NAME = re.compile(rf"(?:\.[A-Z]\w{{0,99}}\.|:\s{{0,9}})({_GO_FIELD})(?=:)(?!:\s{{0,9}}{_GO_FIELD}:)")
_JSONITER_NEAR = re.compile(r"#10 byte of \.\.\.\|([^\n]{10})([^\n]{1,10}?)\|\.\.\.")

_SERDE_PATH = re.compile(r"(?:\b|(?<=\]\.))((?:spec|status)(?:\.[\w/-]+|\[[0-9]+\])*): ?$")
_CHAIN = re.compile(r"reference\s*chain:?")
_LINK = re.compile(
    r'\s*(?:[\w$]{1,100}\.){0,30}([\w$]{1,100})(?:\[\])?\[(?:"([^"\n]{0,300})"|([0-9]{1,9}))\]\s*(->|\))?'
)


def with_context(clues: Clues, text: str, start: int, *, joined: bool) -> Clues:
    """The clues of an error that begins at `start`, with the kind and the trail that the text around it names.

    Args:
        clues: from the error's own words.
        text: the record.
        start: of the error in it.
        joined: the text was several lines.
    """
    before = text[max(0, start - _REACH) : start]
    field = _OPEN_FIELD.search(before)
    own = (field.start() if field else len(before)) if joined else 0  # from here on it is surely the error's line
    steps = "" if clues.trail else _jsoniter_steps(before, own)
    if steps:
        names = tuple(_JSONITER_NAME.findall(steps))
        near = _JSONITER_NEAR.search(text, start)
        clues = evolve(clues, trail=names[-1:], guess=names, near=near and (near[1], near[2]))
    elif path := _SERDE_PATH.search(before[-300:]):
        clues = evolve(clues, trail=(*dotted(path[1]), *clues.trail))
    if clues.kind:
        return clues

    one_record = not joined or (field is not None and len(_ERROR_FIELD.findall(text)) <= 1)
    named = [
        *(one for one in _clauses(before)[-1:] if one.start() >= own or _connects(one, before, steps)),
        *_JSONITER_KIND.finditer(steps),
        *(_kinds(_FIELDS, text) if one_record else ()),
        *(() if joined else _clauses(text)),
    ]
    if named:
        parts = named[0].groupdict("")
        return evolve(clues, kind=parts["kind"], version=parts.get("version", ""), group=parts.get("group", ""))
    if not one_record:
        return clues
    if controller := _CONTROLLER.search(text):
        return evolve(clues, controller=controller[1])
    return evolve(clues, mentions=(mentions.candidates(text, clues),))


def with_chain(clues: Clues, text: str, start: int) -> Clues:
    """Adds Jackson's `Kafka["spec"]->KafkaSpec["brokers"]->java.util.ArrayList[0]`, which may begin with a list or an event."""
    if not (chain := _CHAIN.search(text, start)):
        return clues
    text = text[chain.end() : chain.end() + 10 * _REACH]
    links: list[re.Match[str]] = []
    while link := _LINK.match(text, links[-1].end() if links else 0):
        links.append(link)
    complete = bool(links) and links[-1][4] == ")"
    while links and (links[0][2] in {"items", "object"} or links[0][2] is None):
        del links[0]
    trail = tuple(link[2] for link in links)
    if clues.fault in {"required", "absent"} and trail[-1:] != clues.trail:
        trail += clues.trail
    kind = links[0][1] if links and trail[0] in _TOP and links[0][1] not in _NO_KINDS else ""
    return evolve(clues, trail=trail if complete else tuple(filter(None, trail)), complete=complete, kind=kind)


def _kinds(patterns: Iterable[re.Pattern[str]], text: str) -> Sequence[re.Match[str]]:
    return [one for pattern in patterns for one in pattern.finditer(text) if one["kind"] not in _NO_KINDS]


def _clauses(text: str) -> Sequence[re.Match[str]]:
    return sorted(_kinds(_CLAUSES, text), key=re.Match.start)


def _connects(clause: re.Match[str], before: str, steps: str) -> bool:
    """True when the text between a kind and an error makes one sentence of them."""
    if re.match(rf"\w+\.{re.escape(clause['kind'])}(?:List)?[.:]", steps):
        before = before.removesuffix(steps)
    return bool(_CONNECTION.fullmatch("".join(before[clause.end() :].split())))


def _jsoniter_steps(before: str, own: int) -> str:
    """The types and fields that jsoniter has written in front of the error."""
    starts = (one.start() for one in _JSONITER_START.finditer(before))
    return next((before[start:] for start in starts if start >= own or _JSONITER_STEPS.fullmatch(before, start)), "")
