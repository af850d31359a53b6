"""What a released version has pickled still loads, wherever its class is defined now."""

import base64
import json
import pickle
from pathlib import Path

import pytest

from tests.released.pickled_values import config_error, values

PICKLES = json.loads(Path(__file__).with_name("pickles-823b52f.json").read_text())
OF_CONNECT = "ConfigError of connect"
ERRORS = [name for name in PICKLES if name.endswith("Error")]
VALUES = [name for name in PICKLES if name not in {*ERRORS, OF_CONNECT}]
ATTRIBUTES = ("status", "reason", "message", "causes", "retry_after", "keys", "entry", "count", "limit", "result")


def load(name):
    return pickle.loads(base64.b64decode(PICKLES[name]))


@pytest.mark.parametrize("name", VALUES)
def test_value(name):
    """When a pickled value is loaded, it should be of today's class, and equal and read as a fresh one."""
    loaded, fresh = load(name), values()[name]
    assert type(loaded) is type(fresh)
    assert loaded == fresh
    assert (str(loaded), repr(loaded)) == (str(fresh), repr(fresh))


@pytest.mark.parametrize("name", ERRORS)
def test_error(name):
    """When a pickled error is loaded, it should be of today's class, with the text and the attributes of a fresh one."""
    loaded, fresh = load(name), values()[name]
    assert type(loaded) is type(fresh)
    assert str(loaded) == str(fresh)
    for attribute in ATTRIBUTES:
        assert getattr(loaded, attribute, None) == getattr(fresh, attribute, None), attribute


async def test_error_of_connect():
    """When the pickled error of `connect` is loaded, it should be caught as a fresh one is, and name the file."""
    loaded = load(OF_CONNECT)
    assert type(loaded) is type(await config_error())
    assert "no-such-directory" in str(loaded)


def test_beyond_equality():
    """When pickled values are loaded, they should also have what equality does not compare."""
    fresh, obj = values(), load("KubeObject")
    assert (obj.key, obj.uid, obj.resource_version) == ("default/books", "u1", "1")
    assert obj.metadata == fresh["ObjectMeta"]
    assert {obj, load("Resource")} == {fresh["KubeObject"], fresh["Resource"]}
    assert (load("Resource").kind, load("sensitive QuarantinedObject").resource.sensitive) == ("Shop", True)
    assert load("QuarantinedObject").to_dict()["spec"] == {"refresh": "2"}
    assert load("Problem").expected_is_constant
    assert load("Health").namespaces == fresh["Health"].namespaces
    assert load("NodeProgress").requeue == fresh["Requeue"]
