"""A call that fails because an argument has the wrong type names that argument."""

import re
from datetime import timedelta

import pytest

import eviction
from informer import InformerError, InformerOptions, SharedInformer, blocking
from informer.client.connection.errors import ConfigError
from informer.resources import PODS, SECRETS
from tests.wrong_arguments import error_of, errors_by_argument, targets

# The words with which a message may describe an argument instead of giving its name. Most of these are positional.
DESCRIPTIONS = {
    "api": "the client",
    "api_client": "the client",
    "answer": "Kubernetes object",
    "obj": "Kubernetes object",
    "body": "an object to",
    "patch": "the body to write",
    "children": "the informer",
    "conditions": "Conditions",
    "crd": "CustomResourceDefinition",
    "field_selector": "field selector",
    "hostname": "host name",
    "name": "a known type",
    "nodes": "a node",
    "pods": "the pod",
    "resource_version": "the resource version",
    "text": "name a resource|the document",
    **dict.fromkeys(("live", "items", "type", "status"), r"the arguments? of \w+\(\)"),
    **dict.fromkeys(("job", "pod", "workload"), "cannot read a"),
}
# A model's converter or a `decode` function calls these with the cluster's data. Their errors then become the reason of a
# quarantine, whose text must not change.
PARSERS = re.compile(r"informer\.(Duration|Quantity|Metadata|ObjectMeta|KubeObject)(\.parse)?")
# The value was accepted, but names an object, an index, a node or a context that does not exist.
NOT_FOUND = (InformerError, KeyError, ConfigError, eviction.DrainError)


def names(error, argument):
    pattern = rf"\b{argument}\b" + (f"|{DESCRIPTIONS[argument]}" if argument in DESCRIPTIONS else "")
    return isinstance(error, TypeError | ValueError) and re.search(pattern, str(error))


@pytest.mark.long
@pytest.mark.parametrize("target", [target for target in targets() if not PARSERS.fullmatch(target)])
async def test_error_names_the_argument_of_the_wrong_type(target):
    """When a dict, a string, None or a timedelta makes a call fail, it should raise an error that names the argument."""
    assert await error_of(target, {}) is None, "add the valid arguments to tests/wrong_arguments.py"
    unclear = [
        f"{argument}={kind}: {error!r}"
        for (argument, kind), error in (await errors_by_argument(target)).items()
        if error is not None and not isinstance(error, NOT_FOUND) and not names(error, argument)
    ]
    assert not unclear, "\n".join(unclear)


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: SharedInformer(PODS), r"source must be a ListerWatcher, such as ApiListerWatcher\(api, resource\)"),
        (lambda: InformerOptions(watch_timeout=timedelta(minutes=1)), r"watch_timeout .* pass its total_seconds\(\)"),
        (lambda: blocking.InformerFactory(None, options={"name": "a"}), "options must be an InformerOptions, not dict"),
    ],
)
def test_common_mistake_is_reported_with_its_fix(call, message):
    """When an argument has a plausible but wrong type, it should raise TypeError that says what to pass instead."""
    with pytest.raises(TypeError, match=message):
        call()


@pytest.mark.parametrize("field", ["metadata", "stringData"])
async def test_malformed_field_of_a_body_is_named_without_its_value(field):
    """When the metadata or stringData of an applied Secret is not a dict, it should name the field but not its value."""
    body = {"metadata": {"name": "a"}, field: "hunter2"}
    error = await error_of("context.apply", {"resource": SECRETS, "body": body})
    assert names(error, field)
    assert "hunter2" not in str(error)


def test_class_with_unhashable_instances_is_a_valid_throttle_key():
    """When `EvictionThrottle.acquire` is given the class `dict` as the key to throttle on, it should accept the key,
    because the class is hashable even though its instances are not.
    """
    with eviction.EvictionThrottle().acquire(dict) as permit:
        assert permit.key is dict
