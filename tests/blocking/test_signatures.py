"""The blocking classes have the members of their asyncio twins, and repeat their signatures and documented arguments."""

import inspect
import re
import typing
from annotationlib import Format
from operator import attrgetter

import pytest

import eviction
import eviction.blocking
import informer
from informer import blocking
from tests.docs.pages import page
from tests.members import members

CLASSES = ["InformerFactory", "SharedInformer", "Registration"]

# The documented asyncio members that have no blocking twin, and why.
ASYNCIO_ONLY = {
    "InformerFactory.api_client": "it is an asyncio client, and a blocking program has its own",
    "InformerFactory.on_unauthorized": "it is a coroutine function, and a blocking client renews its own credentials",
    "SharedInformer.start": "every blocking informer belongs to a factory, which starts it",
    "SharedInformer.stop": "a factory's informer is stopped with remove_informer",
}

# The parameters that only one of two methods has.
ONE_SIDED = {
    "InformerFactory.__init__": {"on_unauthorized", "wrap", "on_failure"},
    "InformerFactory.stop": {"timeout"},
    "SharedInformer.add_handler": {"in_thread"},
}

# The arguments whose descriptions must differ between the twins, and why.
DESCRIBED_DIFFERENTLY = {
    "InformerFactory.__init__": {"options": "`on_unhealthy` runs in a thread"},
    "InformerFactory.informer": {
        "model": "there are no blocking controllers",
        "decode": "there are no blocking writes",
        "shard": "there are no blocking controllers, which watch owned objects",
    },
    "SharedInformer.add_index": {"values": "it runs in the informer's thread"},
    "SharedInformer.wait_until": {
        "predicate": "it runs in the calling thread",
        "timeout": "it cannot interrupt a predicate that blocks",
    },
    "wait_for": {"condition": "it runs in the calling thread, and cannot be a coroutine function"},
    "drain": {"on_progress": "it may block, and cannot be a coroutine function"},
}


def documented(heading):
    """The members of the three classes that a section of the reference promises, as `Class.member`."""
    section = page("reference").partition(f"## {heading}\n")[2].partition("\n## ")[0]
    cells = dict(re.findall(r"^\| `(\w+)` \|.*\|(.*)\|$", section, re.MULTILINE))
    return {f"{name}.{member}" for name in CLASSES for member in re.findall(r"`(\w+)`", cells[name])}


def both(member):
    """The asyncio and the blocking definition of `Class.member`."""
    return attrgetter(member)(informer), attrgetter(member)(blocking)


MEMBERS = sorted(documented("Programs without an event loop"))
PROPERTIES = [member for member in MEMBERS if isinstance(both(member)[0], property)]
METHODS = ["InformerFactory.__init__", *(member for member in MEMBERS if member not in PROPERTIES)]

# The asyncio function, the blocking one, and the parameters that only one of them has.
TWINS = [
    *((*both(method), ONE_SIDED.get(method, set())) for method in METHODS),
    (informer.connect, blocking.connect, set()),
    (informer.wait_for, blocking.wait_for, set()),
    (informer.wait_for_deletion, blocking.wait_for_deletion, set()),
    (eviction.drain, eviction.blocking.drain, set()),
    (eviction.cordon, eviction.blocking.cordon, set()),
    (eviction.uncordon, eviction.blocking.uncordon, set()),
]


def signatures(function, left_out):
    """The parameters and result of a function and of each overload, with the asyncio spellings translated."""
    found = []
    for variant in (*typing.get_overloads(function), function):
        signature = inspect.signature(variant, annotation_format=Format.STRING)
        kept = [one for one in signature.parameters.values() if one.name not in left_out]
        text = str(signature.replace(parameters=kept)).replace("api_client: 'CallsApi'", "client: 'Client'")
        text = text.replace("AsyncIterator[ConnectedClient]", "Connection")
        found.append(text.replace("Async", ""))
    return found


@pytest.mark.parametrize(("twin", "function", "different"), TWINS, ids=[row[1].__qualname__ for row in TWINS])
def test_blocking_signatures_match_asyncio(twin, function, different):
    """When a function exists in both the blocking and the asyncio API, the two should have the same signature, apart
    from a few parameters that deliberately exist in only one API.
    """
    assert signatures(function, different) == signatures(twin, different)
    one_sided = inspect.signature(twin).parameters.keys() ^ inspect.signature(function).parameters.keys()
    assert one_sided - {"client", "api_client"} == different
    assert not inspect.iscoroutinefunction(function)


def descriptions(function, left_out):
    """The description of each argument in a function's docstring, or for a constructor in that of its class."""
    if function.__name__ == "__init__":
        function = function.__globals__[function.__qualname__.partition(".")[0]]
    section = inspect.getdoc(function).partition("\nArgs:\n")[2].partition("\n\n")[0]
    entries = re.findall(r"^    \**(\w+): (.*(?:\n {5}.*)*)", section, re.MULTILINE)
    return {name: " ".join(text.split()) for name, text in entries if name not in left_out}


@pytest.mark.parametrize(("twin", "function", "different"), TWINS, ids=[row[1].__qualname__ for row in TWINS])
def test_blocking_arguments_are_described_as_in_asyncio(twin, function, different):
    """When a function exists in both the blocking and the asyncio API, the two should describe each shared argument in
    the same words, unless it is listed in DESCRIBED_DIFFERENTLY.
    """
    left_out = {"self", "client", "api_client", *different}
    original = descriptions(twin, left_out)
    repeated = descriptions(function, left_out)
    assert original.keys() == repeated.keys() == inspect.signature(function).parameters.keys() - left_out
    for name in DESCRIBED_DIFFERENTLY.get(function.__qualname__, ()):
        assert repeated.pop(name) != original.pop(name)
    assert repeated == original


@pytest.mark.parametrize("member", PROPERTIES)
def test_blocking_properties_match_asyncio(member):
    """When a property of the asyncio API also exists in the blocking API, it should be a property of the same type
    there.
    """
    twin, blocking_property = both(member)
    assert signatures(blocking_property.fget, set()) == signatures(twin.fget, set())


def test_signature_comparison_covers_the_whole_blocking_api():
    """When a public function, method or property is added to the blocking API, it should also be listed in this file,
    so that its signature is compared with the asyncio version.
    """
    public = [getattr(module, name) for module in (blocking, eviction.blocking) for name in module.__all__]
    assert {one for one in public if inspect.isfunction(one)} <= {row[1] for row in TWINS}
    assert {f"{name}.{member}" for name in CLASSES for member in members(getattr(blocking, name))} == set(MEMBERS)


def test_documented_asyncio_members_also_exist_in_the_blocking_api():
    """When a method or property of the asyncio informer API is documented, it should exist in the blocking API too, or
    be listed in ASYNCIO_ONLY.
    """
    assert documented("Informers and caches") ^ set(MEMBERS) == ASYNCIO_ONLY.keys()


def test_blocking_guide_lists_the_differences_from_asyncio():
    """When a member or parameter exists in only the asyncio or only the blocking API, the blocking guide should list it
    under "Differences from asyncio".
    """
    section = page("scripts").partition("## Differences from asyncio")[2].partition("\n## ")[0]
    names = [*ASYNCIO_ONLY, *(f"{name}=" for names in ONE_SIDED.values() for name in names)]
    assert [name for name in names if f"`{name}" not in section] == []
