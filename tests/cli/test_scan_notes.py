"""The notes that `scan` prints to stderr when its output could mislead."""

import json

import pytest

from tests.cli.conftest import CRDS, NODEPOOLS, nodepools_crd, pool

pytestmark = pytest.mark.usefixtures("kubeconfig")

SCAN = ("scan", "nodepools", "-A", "-o", "json")
CHECK = ("--check", "duration:spec.nodeDrainTimeout")
TEXT = {"type": "string"}
WITH_RULE = TEXT | {"x-kubernetes-validations": [{"rule": "self != '0s'"}]}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("how", [CHECK, ("--error", 'time: missing unit in duration "1"')], ids=["check", "error"])
async def test_commands_of_a_report_need_the_context(server, cli, how, monkeypatch):
    """When a JSON report of a scan with `--context` has commands, it should name the flag on a terminal."""
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    assert "--context" not in (await cli(*SCAN, *how, "--context", "fake")).err
    server.create(NODEPOOLS, pool("a", "1"))
    plain = await cli(*SCAN, *how)
    found = await cli(*SCAN, *how, "--context", "fake")
    assert (found.code, found.out) == (1, plain.out)
    assert found.err.count("--context=fake") == 1
    assert "current context" not in plain.err


async def test_report_can_be_parsed_together_with_stderr(server, cli):
    """When a script passes `--context` and redirects stderr, it should get nothing but the JSON report."""
    server.create(NODEPOOLS, pool("a", "1"))
    found = await cli(*SCAN, *CHECK, "--context", "fake")
    assert (found.code, found.err) == (1, "")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("name", ["labels", "annotations"])
async def test_required_key_of_an_absent_map(server, cli, name):
    """When a required label or annotation skips objects that have none, it should suggest a check that finds them."""
    check = ("--check", f"required:metadata.{name}.team")
    server.create(NODEPOOLS, pool("a", **{name: {"team": "web"}}))
    assert (await cli(*SCAN, *check)).err == ""
    server.create(NODEPOOLS, pool("b"))
    found = await cli(*SCAN, *check)
    assert found.code == 0
    assert f"skipped 1 object without metadata.{name}" in found.err
    again = await cli(*SCAN, *check, *found.err.split()[-2:])
    assert (again.code, again.err) == (1, "")


@pytest.mark.parametrize(
    ("in_file", "installed", "note"),
    [
        (TEXT, {"nodeDrainTimeout": WITH_RULE}, "would delete rules that only the cluster's CRD has (self != '0s')"),
        (TEXT, None, "could not be read; check that the file matches it"),
        (WITH_RULE, {"nodeDrainTimeout": WITH_RULE}, ""),
        (TEXT, {"nodeDrainTimeout": TEXT, "other": WITH_RULE}, ""),
        (TEXT, {"other": WITH_RULE}, ""),
    ],
)
async def test_patch_that_deletes_rules(server, cli, tmp_path, in_file, installed, note):
    """When rules are printed for a CRD in a file, it should add a note only if the cluster's CRD could lose a rule."""
    file = tmp_path / "crd.json"
    file.write_text(json.dumps(nodepools_crd(nodeDrainTimeout=in_file)))
    if installed is None:
        server.forbid(CRDS)
    else:
        server.create(CRDS, nodepools_crd(**installed))
    found = await cli(*SCAN, *CHECK, "--print-rules", "--crd-file", str(file))
    assert (found.code, found.err.count("note:")) == (0, bool(note))
    assert note in found.err
