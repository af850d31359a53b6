"""Resolves a name such as `np`, `NodePool` or `nodepools.hypershift.openshift.io` to a resource, using discovery."""

import difflib
import re
from collections.abc import Sequence

from informer._cli.errors import CommandError, one_line
from informer._client.discovery import Discovery, Kind
from informer._client.http.transport import Transport
from informer._core.resource import Resource

_VERSION = re.compile(r"v[0-9]+((alpha|beta)[0-9]+)?")
_NAME = re.compile(r"[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?")


async def resolve(api: Transport, text: str, *, verb: str = "list", server: str = "the server") -> Resource:
    """Resolve a resource name by kubectl's rules.

    The name is a plural, a singular, a kind in any case or, with the lowest precedence, a short name. It may be
    followed by a group, or by a version and a group. The default version is the group's preferred one. Without a
    group, the core group wins (metrics.k8s.io also has `pods`). Unlike in kubectl, a name that is ambiguous between
    other groups is an error, and a group cannot be abbreviated.

    Args:
        api: The API client.
        text: The name that the user typed.
        verb: The verb that the resource must support, `list` or `watch`.
        server: The name of the server in messages.

    Raises:
        CommandError: The name is unknown or ambiguous, or the resource does not support the verb.
        ApiError: A discovery request failed.
    """
    if not _NAME.fullmatch(text):
        raise CommandError(
            f"{one_line(text)!r} is not a valid resource name; use a name such as nodepools or nodepools.v1beta1.example.com"
        )
    name, _, rest = text.lower().partition(".")
    discovery = Discovery(api)
    if rest:
        kinds = await _in_group(discovery, name, rest)
        missing = f"{server} has no {name} in {rest}"
    else:
        kinds = await _anywhere(discovery, name)
        missing = f"{server} has no kind called {name}"
    if not kinds:
        raise CommandError(f"{missing}{_unasked(discovery)}; {await _suggestion(discovery, name)}")
    return _only(kinds, text, verb)


def _named(kinds: Sequence[Kind], name: str) -> Sequence[Kind]:
    return [kind for kind in kinds if kind.is_called(name)] or [kind for kind in kinds if name in kind.short_names]


async def _in_group(discovery: Discovery, name: str, rest: str) -> Sequence[Kind]:
    version, _, group = rest.partition(".")
    if _VERSION.fullmatch(version) and (found := _named(await discovery.kinds(group, version), name)):
        return found
    for version in await discovery.versions(rest):
        if found := _named(await discovery.kinds(rest, version), name):
            return found
    return ()


async def _anywhere(discovery: Discovery, name: str) -> Sequence[Kind]:
    if in_core := await _in_core(discovery, name):
        return in_core  # the core group wins, so save the request for each version of every other group
    for kinds in await discovery.everything():
        if found := _named(kinds, name):
            return [kind for kind in found if not kind.group] or found
    return ()


async def _in_core(discovery: Discovery, name: str) -> Sequence[Kind]:
    """Return the core kinds with this name. Short names do not count, because any group's other names precede them."""
    preferred = (await discovery.versions(""))[:1]
    kinds = await discovery.kinds_of(("", version) for version in preferred)
    return [kind for kind in kinds if kind.is_called(name)]


def _only(kinds: Sequence[Kind], text: str, verb: str) -> Resource:
    able = [kind for kind in kinds if verb in kind.verbs] or kinds
    first = able[0]
    if len({(kind.group, kind.plural) for kind in able}) > 1:
        names = ", ".join(sorted(one_line(kind.full_name) for kind in able))
        raise CommandError(f"{text!r} is ambiguous; use one of these full names: {names}")
    if verb not in first.verbs:
        raise CommandError(
            f"{first.full_name} cannot be used here: the server does not support the verb {verb!r} for it;"
            " choose another resource"
        )
    try:
        return first.resource()
    except ValueError as error:
        raise CommandError(
            f"the resource {text!r} cannot be requested: {one_line(error)}; choose another resource"
        ) from None


def _unasked(discovery: Discovery) -> str:
    if not discovery.failures:
        return ""
    groups = ", ".join(one_line(group or "core") for group in sorted(discovery.failures))
    return f" (and these groups did not answer: {groups})"


async def _suggestion(discovery: Discovery, name: str) -> str:
    known: dict[str, str] = {}
    for kinds in await discovery.everything():
        for kind in kinds:
            for word in (kind.plural, kind.singular, kind.kind.lower(), *kind.short_names):
                known.setdefault(word, kind.full_name)
    exact = [known[name]] if name in known else []
    close = exact or [known[word] for word in difflib.get_close_matches(name, known, n=3, cutoff=0.75)]
    names = ", ".join(one_line(full) for full in dict.fromkeys(close))
    return f"did you mean {names}?" if names else "kubectl api-resources lists what it has"
