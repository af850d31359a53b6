"""Extracts the kind and the field path from the text that surrounds a decoding error.

A record may have been joined from several lines, and a wrapped line cannot be reliably told from two separate ones.
The text may therefore include an unrelated line that names another kind. In joined text, a kind only counts if the
words or quotes between it and the error show that they belong together.
"""

import re
from collections.abc import Iterable, Sequence

from attrs import evolve

from informer._cli.diagnosis import mentions
from informer._cli.diagnosis.clues import Clues
from informer._cli.diagnosis.names import dotted

_REACH = 2000  # How many characters before the error are searched for its field path.
_TOP = {"spec", "status", "metadata"}
_NO_KINDS = {"Unstructured", "PartialObjectMetadata", "CustomResource", "GenericKubernetesResource"}
_VERSION = r"v[0-9]{1,3}(?:(?:alpha|beta)[0-9]{1,3})?"
# The space after the kind may have been lost where a line was wrapped.
_KIND = r"(?P<kind>\w{1,63}?)(?=ended\s?with|failed:|\W|$)"
_GO_TYPE = rf"\*(?:(?P<version>{_VERSION})|\w{{1,63}})\.(?=[A-Z]){_KIND}"

# Patterns for a kind in the error message itself, such as `failed to list *v1.Pod`.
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
# The text that client-go and similar libraries put between the kind and the decoder's error, with whitespace removed.
_CONNECTION = re.compile(
    r'(?:[:("\\]|json|proto|syntaxerror|\(?line[0-9:]{1,20}\)|endedwith|failed|anerrorontheserver|err(?:or)?=?'
    r"|unabletodecode(?:aneventfromthewatchstream|watchevent)|strictdecodingerror)++"
)
# Patterns for a kind in another field of a structured log record. Unlike `mentions`, they also recognize a kind that
# the cluster lacks, which reveals that the log comes from another cluster.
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

# The start of jsoniter's field path: `v1.Pool.Spec: v1.PoolSpec.Size:`, or before 2018 `v1.Pool: Spec: v1.PoolSpec:
# Size:`.
_JSONITER_START = re.compile(r"\b\w{1,63}\.[A-Z]\w{0,99}(?:\.[A-Z]\w{0,99}:|:\s?(?:Items|Spec|Status):)")
_JSONITER_STEPS = re.compile(r"(?:(?:decode\s)?[^\s:]++:\s*+)*+\S*+")
_JSONITER_KIND = re.compile(
    rf"(?P<version>{_VERSION})\.(?P<kind>[A-Z]\w{{0,62}}?)(?:List)?(?:\.|:\s?)(?:Items|Spec|Status|\w{{4,6}}Meta):"
)
_GO_FIELD = r"(?!Read[A-Z])[A-Z]\w{0,99}"
# For each struct, jsoniter lists the fields that it tried after the error, and the failing field last. This matches
# only that last name.
_JSONITER_NAME = re.compile(rf"(?:\.[A-Z]\w{{0,99}}\.|:\s{{0,9}})({_GO_FIELD})(?=:)(?!:\s{{0,9}}{_GO_FIELD}:)")
_JSONITER_NEAR = re.compile(r"#10 byte of \.\.\.\|([^\n]{10})([^\n]{1,10}?)\|\.\.\.")

_SERDE_PATH = re.compile(r"(?:\b|(?<=\]\.))((?:spec|status)(?:\.[\w/-]+|\[[0-9]+\])*): ?$")
_CHAIN = re.compile(r"reference\s*chain:?")
_LINK = re.compile(
    r'\s*(?:[\w$]{1,100}\.){0,30}([\w$]{1,100})(?:\[\])?\[(?:"([^"\n]{0,300})"|([0-9]{1,9}))\]\s*(->|\))?'
)


def with_context(clues: Clues, text: str, start: int, *, joined: bool) -> Clues:
    """Return the clues, completed with the kind and the field path from the text around the error.

    Args:
        clues: The clues from the error message itself.
        text: The log record.
        start: The offset of the error in the record.
        joined: Whether the record was joined from several lines.
    """
    before = text[max(0, start - _REACH) : start]
    field = _OPEN_FIELD.search(before)
    # From this offset on, the text certainly belongs to the same log entry as the error.
    own = (field.start() if field else len(before)) if joined else 0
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
    """Add the kind and the field path from Jackson's reference chain, such as `Kafka["spec"]->KafkaSpec["brokers"]`.

    Leading links for the enclosing list or watch event are skipped.
    """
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
    """Return whether the text between a kind and an error shows that they are part of the same message."""
    if re.match(rf"\w+\.{re.escape(clause['kind'])}(?:List)?[.:]", steps):
        before = before.removesuffix(steps)
    return bool(_CONNECTION.fullmatch("".join(before[clause.end() :].split())))


def _jsoniter_steps(before: str, own: int) -> str:
    """Return the chain of types and fields that jsoniter printed before the error, or an empty string."""
    starts = (one.start() for one in _JSONITER_START.finditer(before))
    return next((before[start:] for start in starts if start >= own or _JSONITER_STEPS.fullmatch(before, start)), "")
