"""An error about a wrong argument does not quote an object's content."""

import pytest

from informer import InformerFactory
from informer.resources import SECRETS
from informer.testing import FakeApiServer

SECRET = {"data": {"password": "aHVudGVyMg=="}, "metadata": {"name": "db", "namespace": "shop"}}
CALLS = {
    "version": lambda _, secrets: secrets.wait_for_version(SECRET, timeout=1),
    "name": lambda _, secrets: secrets.lister.get(SECRET, namespace="shop"),
    "index value": lambda _, secrets: secrets.lister.by_index("owner", [SECRET]),
    "resource": lambda factory, _: factory.informer(SECRET),
    "selector": lambda factory, _: factory.informer(SECRETS, label_selector=SECRET),
    "shard": lambda factory, _: factory.informer(SECRETS, shard=SECRET),
    "decode": lambda factory, _: factory.informer(SECRETS, namespace="shop", decode=SECRET),
    "namespace": lambda *_: SECRETS.path(SECRET),
}


@pytest.mark.parametrize("argument", CALLS)
async def test_a_misplaced_secret_is_named_only_by_its_type(argument: str) -> None:
    """When a whole Secret is passed in place of another argument, such as the name in `lister.get`, the error should
    show the argument's Python type and not the Secret's data.
    """
    async with FakeApiServer([SECRETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        secrets = factory.informer(SECRETS)
        await secrets.wait_for_sync(timeout=5)
        with pytest.raises((TypeError, ValueError, KeyError), match=r"dict|list") as raised:
            await CALLS[argument](factory, secrets)
    assert "aHVudGVyMg" not in str(raised.value)
