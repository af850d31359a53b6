"""`--chunk-size` of the commands `scan` and `watch`."""

import pytest

from tests.cli.conftest import CRDS, NODEPOOLS, nodepools_crd, pool
from tests.cli.test_scan_error import LIST, TEXT
from tests.cli.test_unreadable import NOT_CONVERTED, NOT_DECRYPTED, choke_on, fill, named

pytestmark = pytest.mark.usefixtures("kubeconfig")

CHECK = "duration:spec.nodeDrainTimeout"
ERROR = f'{LIST}time: missing unit in duration "1"'


@pytest.fixture
def pools(server):
    """60 NodePools. Half are invalid, which is so many that `scan --error` lists them twice."""
    server.create(CRDS, nodepools_crd(nodeDrainTimeout=TEXT | {"enum": ["10m"]}))
    for number in range(60):
        server.create(NODEPOOLS, pool(f"p{number}", "1" if number % 2 else "10m"))


def limits(server):
    return {int(request.query["limit"]) for request in server.lists()}


@pytest.mark.usefixtures("pools")
@pytest.mark.parametrize("mode", [["--check", CHECK], ["--crd-schema"], ["--error", ERROR]])
async def test_scan_lists_in_chunks(server, cli, mode):
    """When `scan` has `--chunk-size`, it should use that limit in every list request, and find every invalid object."""
    found = await cli("scan", "nodepools", "-A", *mode, "--chunk-size", "7", "-o", "json")
    assert (found.code, found.json["checked"], len(found.json["bad"])) == (1, 60, 30)
    assert limits(server) == {7}


@pytest.mark.usefixtures("pools")
async def test_suggested_scan_keeps_the_chunk_size(cli):
    """When `scan --error` has `--chunk-size`, the `scan` command that it suggests should have that flag too."""
    assert f"-A --chunk-size 7 --check {CHECK}" in (await cli("scan", "--error", ERROR, "--chunk-size", "7")).out


@pytest.mark.parametrize("message", [NOT_CONVERTED + "no", NOT_DECRYPTED])
async def test_search_for_unreadable_objects_lists_in_chunks(server, cli, message):
    """When the API server cannot read an object, the search for it should keep within `--chunk-size`."""
    key = fill(server, 60)[45]
    choke_on(server, [key], message)
    found = await cli("scan", str(NODEPOOLS), "-A", "--chunk-size", "20", "-o", "json")
    assert (named(found.out), max(limits(server))) == ([key], 20)


@pytest.mark.usefixtures("pools")
async def test_watch_lists_in_chunks(server, cli):
    """When `watch` has `--chunk-size`, its informer should use that page size."""
    assert "synced: 60 objects" in (await cli("watch", "nodepools", "-A", "--chunk-size", "7", "--seconds", "5")).out
    assert limits(server) == {7}


@pytest.mark.parametrize("command", ["scan", "watch"])
@pytest.mark.parametrize("value", ["0", "-1", "1.5", "many", ""])
async def test_chunk_size_must_be_a_positive_integer(cli, command, value):
    """When `--chunk-size` is not a positive integer, the command should say so."""
    assert "--chunk-size: must be a positive integer" in (await cli(command, "pods", "--chunk-size", value)).error


@pytest.mark.usefixtures("pools")
async def test_ch_still_abbreviates_check(cli):
    """When a script abbreviates `--check` as `--ch`, which also begins `--chunk-size`, the check should run."""
    assert (await cli("scan", "nodepools", "-A", "--ch", CHECK)).code == 1
    assert (await cli("scan", "nodepools", "-A", f"--ch={CHECK}", "--allow", "1")).code == 0
