"""`connect_from_data` with a kubeconfig that is read from a Secret, against a real API server."""

import base64
import json
import tempfile
from pathlib import Path

import pytest

from informer import InformerFactory, connect_from_data
from informer.controller import LeaderElector
from informer.resources import CONFIG_MAPS, SECRETS
from tests.kubeconfigs import isolate
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, may_read, token_of
from tests.real.test_connect_real import entry, whoami

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]


@pytest.mark.parametrize("credential", ["certificate", "token"])
async def test_kubeconfig_from_a_secret_works_without_a_temporary_file(
    core: Cluster, credential: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When `connect_from_data` is given a kubeconfig read from a Secret, informers and leader election should
    authenticate as that kubeconfig's user, without writing a temporary file.
    """
    namespace = await core.namespace()
    user = entry(core, "user")
    assert user.keys() == {"client-certificate-data", "client-key-data"}
    if credential == "token":
        leases = {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["get", "create", "update"]}
        user = {"token": token_of(await core.account(leases, may_read(CONFIG_MAPS)))}
    kubeconfig = {
        "clusters": [{"name": "workload", "cluster": entry(core, "cluster")}],
        "users": [{"name": "me", "user": user}],
        "contexts": [{"name": "me", "context": {"cluster": "workload", "user": "me"}}],
        "current-context": "me",
    }
    metadata = {"name": "workload", "namespace": namespace}
    await core.create(SECRETS, {"metadata": metadata, "stringData": {"value": json.dumps(kubeconfig)}})
    await core.create(CONFIG_MAPS, {"metadata": metadata})
    secret = await core.get(SECRETS, "workload", namespace=namespace)

    with monkeypatch.context() as patch:
        isolate(patch, tmp_path)
        patch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))  # Creating a temporary file would fail.
        async with connect_from_data(base64.b64decode(secret["data"]["value"])) as api, InformerFactory(api) as factory:
            identity = await whoami(api)
            config_maps = factory.informer(CONFIG_MAPS, namespace=namespace)
            await config_maps.wait_for_sync(timeout=GIVE_UP_SECONDS)
            assert f"{namespace}/workload" in config_maps.lister.keys()  # noqa: SIM118 - not a dict
            async with LeaderElector(api, "lease", namespace=namespace).lead():
                pass
    assert ("system:masters" if credential == "certificate" else "system:serviceaccounts") in identity["groups"]
