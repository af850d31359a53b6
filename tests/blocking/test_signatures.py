"""Each blocking signature repeats that of its asyncio twin."""

import inspect
import typing

import pytest

import eviction
import eviction.blocking
import informer
from informer import blocking

# The asyncio object, the blocking one, and the parameters that only one of them has.
TWINS = [
    (informer.connect, blocking.connect, set()),
    (informer.InformerFactory.__init__, blocking.InformerFactory.__init__, {"on_unauthorized", "wrap", "on_failure"}),
    (informer.InformerFactory.start, blocking.InformerFactory.start, set()),
    (informer.InformerFactory.stop, blocking.InformerFactory.stop, {"timeout"}),
    (informer.InformerFactory.informer, blocking.InformerFactory.informer, set()),
    (informer.InformerFactory.wait_for_sync, blocking.InformerFactory.wait_for_sync, set()),
    (informer.SharedInformer.wait_for_sync, blocking.SharedInformer.wait_for_sync, set()),
    (informer.SharedInformer.add_index, blocking.SharedInformer.add_index, set()),
    (informer.SharedInformer.add_handler, blocking.SharedInformer.add_handler, {"in_thread"}),
    (informer.SharedInformer.changes, blocking.SharedInformer.changes, set()),
    (informer.Registration.remove, blocking.Registration.remove, set()),
    (informer.Registration.wait_for_sync, blocking.Registration.wait_for_sync, set()),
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
        signature = inspect.signature(variant)
        kept = [one for one in signature.parameters.values() if one.name not in left_out]
        text = str(signature.replace(parameters=kept)).replace("api_client: 'CallsApi'", "client: 'Client'")
        text = text.replace("AsyncIterator[ConnectedClient]", "Connection")
        found.append(text.replace("Async", ""))
    return found


@pytest.mark.parametrize(("twin", "function", "different"), TWINS, ids=[row[1].__qualname__ for row in TWINS])
def test_twins(twin, function, different):
    """When a function exists in both forms, it should have the same parameters, defaults, types and overloads."""
    assert signatures(function, different) == signatures(twin, different)
    one_sided = inspect.signature(twin).parameters.keys() ^ inspect.signature(function).parameters.keys()
    assert one_sided - {"client", "api_client"} == different
    assert not inspect.iscoroutinefunction(function)


def test_every_function_has_a_twin():
    """When a public blocking function or method is added, it should be compared with its twin too."""
    public = [getattr(module, name) for module in (blocking, eviction.blocking) for name in module.__all__]
    for owner in (blocking.InformerFactory, blocking.SharedInformer, blocking.Registration):
        public += [member for name, member in vars(owner).items() if not name.startswith("_")]
    assert {one for one in public if inspect.isfunction(one)} <= {row[1] for row in TWINS}
