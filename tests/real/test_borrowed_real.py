"""A borrowed client beside the official client itself. The API server says who each of them is."""

import asyncio
import importlib

import pytest

from informer import ApiError, ApiListerWatcher, ListOptions
from informer._client.connection import open_sender
from informer._client.connection.borrowed import Borrowed
from tests.clients import needs_official
from tests.kubeconfigs import Plugin, write
from tests.real.clusters import GIVE_UP_SECONDS, may_read, token_of
from tests.real.test_connect_real import CONFIG_MAPS, SECRETS, entry, path, whoami  # noqa: F401 - a fixture

# ruff: noqa: F811 - the fixture above

pytestmark = [
    pytest.mark.real,
    pytest.mark.one_client,
    pytest.mark.usefixtures("realapi_cluster"),
    pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::ResourceWarning"),  # of the official loader
    needs_official,
]


def load(kubeconfig):
    return importlib.import_module("kubernetes.config").new_client_from_config(str(kubeconfig), persist_config=False)


async def official_whoami(client):
    def ask():
        api = importlib.import_module("kubernetes.client").AuthenticationV1Api(client)
        try:
            review = api.create_self_subject_review({}, _request_timeout=int(GIVE_UP_SECONDS))
        finally:
            client.rest_client.pool_manager.clear()
        return client.sanitize_for_serialization(review.status.user_info)

    return await asyncio.to_thread(ask)


async def test_reused_client_credentials_authenticate_as_the_same_user(core, path):
    """When this library reuses the credentials of an official `kubernetes` client, such as a certificate or token, the
    API server should see the same user as for that client's own requests.
    """
    token = token_of(await core.account(may_read(CONFIG_MAPS)))
    path.with_name("token").write_text(token)
    admin = entry(core, "user")
    users = {
        "certificate": admin,
        "token": {"token": token},
        "token file": {"tokenFile": "token"},
        "plugin": Plugin(path.with_name("plugin"), token=token).user,
        "certificate and token": admin | {"token": token},
        "`as`, which the official loader ignores": admin | {"as": "viewer"},
    }
    names = set()
    for kind, user in users.items():
        client = load(write(path, entry(core, "cluster"), me=user))
        async with Borrowed(client) as api:
            ours = await whoami(api)
        assert (kind, ours) == (kind, await official_whoami(client))
        names.add(ours["username"])
    assert len(names) == 2


async def test_impersonation_headers_limit_the_permissions(core):
    """When impersonation headers are added to an official Kubernetes client, `Borrowed`, which reuses that client's
    credentials, should have only the impersonated account's permissions.
    """
    async with open_sender(await core.account(may_read(CONFIG_MAPS))) as api:
        name = (await whoami(api))["username"]
    namespace = name.split(":")[2]
    client = load(core.kubeconfig)
    async with Borrowed(client) as api:
        await ApiListerWatcher(api, SECRETS, namespace=namespace).list(ListOptions())
        client.default_headers |= {"Impersonate-User": name, "Impersonate-Uid": "7", "Impersonate-Extra-Team": "shop"}
        ours = await whoami(api)
        assert (ours["username"], ours) == (name, await official_whoami(client))
        await ApiListerWatcher(api, CONFIG_MAPS, namespace=namespace).list(ListOptions())
        with pytest.raises(ApiError, match="403"):
            await ApiListerWatcher(api, SECRETS, namespace=namespace).list(ListOptions())


async def test_expired_plugin_token_is_refreshed(core, path):
    """When the token from an exec credential plugin expires, the next request should carry a new token from the plugin."""
    first, second = [token_of(await core.account(may_read(CONFIG_MAPS))) for _ in range(2)]
    plugin = Plugin(path.with_name("plugin"), token=first, expirationTimestamp="2000-01-01T00:00:00Z")
    client = load(write(path, entry(core, "cluster"), me=plugin.user))
    async with Borrowed(client) as api:
        before = await whoami(api)
        plugin.answers(token=second, expirationTimestamp="2200-01-01T00:00:00Z")
        assert before != await whoami(api) == await official_whoami(client)
