"""`--chunk-size` of the commands `scan` and `watch`."""

import pytest

from informer.testing import match
from informer.testing.faults import Answer, Cut, End, NoAnswer, status_answer
from tests.cli.conftest import CRDS, NODEPOOLS, nodepools_crd, pool
from tests.cli.test_scan_error import LIST, TEXT
from tests.cli.test_unreadable import NOT_CONVERTED, NOT_DECRYPTED, choke_on, fill, named

pytestmark = pytest.mark.usefixtures("kubeconfig")

CHECK = "duration:spec.nodeDrainTimeout"
ERROR = f'{LIST}time: missing unit in duration "1"'
GATEWAY_TIMEOUT = status_answer(504, "Timeout", "the request timed out")
ADVICE = "if a page takes longer than the server or a proxy allows, lower --chunk-size (the default is 500)"
both_modes = pytest.mark.parametrize("mode", [["--check", CHECK], ["--error", ERROR]], ids=["check", "error"])


@pytest.fixture
def pools(server):
    """60 NodePools. Half are invalid, which is so many that `scan --error` lists them twice."""
    server.create(CRDS, nodepools_crd(nodeDrainTimeout=TEXT | {"enum": ["10m"]}))
    for number in range(60):
        server.create(NODEPOOLS, pool(f"p{number}", "1" if number % 2 else "10m"))


def limits(server):
    return {int(request.query["limit"]) for request in server._list_requests()}


@pytest.mark.quick_cases(1)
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


@pytest.mark.quick_cases(2)
@pytest.mark.usefixtures("pools")
@both_modes
@pytest.mark.parametrize(
    ("fault", "old_ending"),
    [
        (Cut(after_bytes=5000, then=End.RESET), "the network, and --context; "),
        (Cut(after_bytes=5000, then=End.DROP), "the network, and --context; "),
        (Cut(after_bytes=5000, then=End.STALL), "the network, and --context; "),
        (Cut(after_bytes=5000, then=End.CLOSE), "no proxy or login page? "),
        (Cut(after_bytes=5, then=End.CLOSE), "no proxy or login page? "),
        (GATEWAY_TIMEOUT, "the network, and --context; "),
        (Answer(504, "<html>Gateway Time-out</html>", content_type="text/html"), "the network, and --context; "),
    ],
    ids=["reset", "dropped", "stalled", "truncated", "truncated in a string", "504", "504 of a proxy"],
)
async def test_scan_names_chunk_size_if_a_list_breaks_off_or_gets_a_504(server, cli, mode, fault, old_ending):
    """When a list breaks off or gets a 504, `scan` should add `--chunk-size` to its usual advice."""
    server.faults.add(match("list", NODEPOOLS), fault, times=None)
    assert (await cli("scan", "nodepools", "-A", *mode)).error.endswith(old_ending + ADVICE)


@pytest.mark.quick_cases(2)
@pytest.mark.usefixtures("pools")
@both_modes
@pytest.mark.parametrize(
    ("fault", "old_ending"),
    [
        (NoAnswer(End.DROP), "the network, and --context; "),
        (NoAnswer(End.RESET), "the network, and --context; "),
        (NoAnswer(), "the network, and --context; "),
        (Answer(200, "<html>Log in</html>", content_type="text/html"), "no proxy or login page? "),
        (Answer(200, {"kind": "Pod"}), "no proxy or login page? "),
    ],
    ids=["closed", "reset", "silence", "login page", "no list"],
)
async def test_scan_names_chunk_size_if_a_list_never_begins(server, cli, mode, fault, old_ending):
    """When a list gets no response, or one that is not a list, `scan` should add `--chunk-size` to its usual advice."""
    server.faults.add(match("list", NODEPOOLS), fault, times=None)
    assert (await cli("scan", "nodepools", "-A", *mode)).error.endswith(old_ending + ADVICE)


@pytest.mark.quick_cases(1)
@pytest.mark.usefixtures("pools")
@both_modes
@pytest.mark.parametrize(
    "fault",
    [
        status_answer(403, "Forbidden", "forbidden"),
        status_answer(502, "BadGateway", "no upstream"),
        status_answer(503, "ServiceUnavailable", "starting"),
        status_answer(504, "Timeout", "Too large resource version: 9, current: 5"),
        status_answer(504, "Timeout", NOT_CONVERTED + "no"),
    ],
    ids=["403", "502", "503", "version too large", "conversion"],
)
async def test_other_failures_of_a_list_do_not_name_chunk_size(server, cli, mode, fault):
    """When a list fails in a way that does not point to the size of its pages, `scan` should not name `--chunk-size`."""
    server.faults.add(match("list", NODEPOOLS), fault, times=None)
    assert "--chunk-size" not in (await cli("scan", "nodepools", "-A", *mode)).error


@both_modes
@pytest.mark.parametrize("fault", [GATEWAY_TIMEOUT, Cut(after_bytes=5)], ids=["504", "reset"])
async def test_failed_discovery_does_not_name_chunk_size(server, cli, mode, fault):
    """When a request other than a list breaks off or gets a 504, `scan` should not name `--chunk-size`."""
    server.faults.add(match(), fault, times=None)
    assert "--chunk-size" not in (await cli("scan", "nodepools", "-A", *mode)).error
    assert not server._list_requests()


async def test_drain_does_not_name_chunk_size(server, cli):
    """When a list of `drain` gets a 504, the error should not name `--chunk-size`, which that command ignores."""
    server.faults.add(match("list"), GATEWAY_TIMEOUT, times=None)
    error = (await cli("drain", "-l", "pool=blue")).error
    assert "504" in error
    assert "--chunk-size" not in error


@pytest.mark.parametrize(("fault", "cause"), [(GATEWAY_TIMEOUT, "504"), (NoAnswer(End.DROP), "ConnectionError")])
async def test_search_for_unreadable_objects_names_chunk_size(server, cli, fault, cause):
    """When a list of the search for an unreadable object gets a 504 or no response, `scan` should name `--chunk-size`."""
    server.faults.add(match("list"), status_answer(500, "InternalError", NOT_CONVERTED + "no"), times=1)
    server.faults.add(match("list"), fault, times=None)
    error = (await cli("scan", str(NODEPOOLS), "-A")).error
    assert f"the search ended at {cause}" in error
    assert error.endswith(ADVICE)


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
