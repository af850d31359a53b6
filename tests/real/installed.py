"""The package as a user installs it, outside the checkout. It needs a package index, so only `nox -s package` collects this file."""

import asyncio
import functools
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from informer import Resource
from tests.conftest import USER_ENVIRONMENT
from tests.docs.pages import DOCS, ROOT, blocks
from tests.processes import within
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until

pytestmark = [pytest.mark.real, pytest.mark.one_client]

SOURCES = ["wheel", "sdist", "git"]
WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
# Nothing may lead to the checkout, and pip needs the certificate authorities that tests/conftest.py hides.
ENVIRONMENT = {name: value for name, value in USER_ENVIRONMENT.items() if name != "PYTHONPATH"}


def run(*command: str | Path, cwd: Path) -> str:
    done = subprocess.run(
        command,
        cwd=cwd,
        env=ENVIRONMENT,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, f"{command}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def build(source: str, directory: Path) -> str | Path:
    """The argument for `pip install`, made from the working tree."""
    if source != "git":
        run(sys.executable, "-m", "hatchling", "build", "--target", source, "--directory", directory, cwd=ROOT)
        (file,) = directory.iterdir()
        return file
    run("git", "init", cwd=directory)
    git = ("git", f"--git-dir={directory}/.git", "-c", "user.name=test", "-c", "user.email=test@example.test")
    run(*git, "add", "--all", cwd=ROOT)
    run(*git, "commit", "--no-gpg-sign", "--no-verify", "--message=test", cwd=ROOT)
    return f"git+{directory.as_uri()}"


@pytest.fixture(scope="module")
def install(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """Returns the `bin` directory of a new environment with the package and its dependencies, and nothing else."""

    @functools.cache
    def from_source(source: str) -> Path:
        requirement, home = build(source, tmp_path_factory.mktemp(source)), tmp_path_factory.mktemp("venv")
        run(sys.executable, "-m", "venv", ".", cwd=home)
        run(home / "bin/pip", "install", "--no-compile", "-c", ROOT / "tests/constraints.txt", requirement, cwd=home)
        return home / "bin"

    return from_source


@pytest.mark.parametrize("source", SOURCES)
def test_installed_package_is_typed_and_runs_the_demo(
    install: Callable[[str], Path], source: str, tmp_path: Path
) -> None:
    """When the package is installed, both imports should come from there with their types, and both commands run the demo."""
    programs = install(source)
    for name in ("informer", "eviction"):
        file = Path(run(programs / "python", "-c", f"import {name}; print({name}.__file__)", cwd=tmp_path).strip())
        assert programs.parent in file.parents
        assert file.with_name("py.typed").exists()
    assert "kubectl patch" in run(programs / "python", "-m", "informer", "demo", cwd=tmp_path)
    assert "kubectl patch" in run(programs / "kube-informer", "demo", cwd=tmp_path)


async def test_installed_package_runs_the_documented_operator(
    install: Callable[[str], Path], core: Cluster, tmp_path: Path
) -> None:
    """When the documented operator runs, it should reconcile valid Websites, quarantine an invalid Website until the
    logged command has run, and have each ConfigMap deleted with its Website.
    """
    crd = yaml.safe_load((DOCS / "examples" / "websites.crd.yaml").read_text())
    await core.lock(crd["metadata"]["name"])
    await core.install(crd, WEBSITES)
    await core.discovered(WEBSITES)
    await garbage_collector_follows_websites(core)
    for source in SOURCES:
        await operate(await asyncio.to_thread(install, source) / "python", core, tmp_path)


async def garbage_collector_follows_websites(core: Cluster) -> None:
    """Wait until it deletes one whose owner does not exist. It looks for new kinds every 30 s."""
    namespace = await core.namespace()
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "gone"}
    await core.create(WEBSITES, {"metadata": {"name": "orphan", "namespace": namespace, "ownerReferences": [owner]}})

    async def collected() -> bool:
        return not (await core.request("GET", WEBSITES.path(namespace)))["items"]

    await wait_until(collected)


async def operate(python: Path, core: Cluster, tmp_path: Path) -> None:
    program, log = tmp_path / "websites.py", tmp_path / "log"
    program.write_text(next(text for text in blocks("controller") if "Manager(" in text))
    namespace = await core.namespace()
    for name, refresh in (("shop", "10m"), ("bad", "1"), ("blog", "1h")):
        spec = {"domain": f"{name}.example", "refresh": refresh}
        await core.create(WEBSITES, {"metadata": {"name": name, "namespace": namespace}, "spec": spec})
    with log.open("w") as output:
        environment = {**ENVIRONMENT, "KUBECONFIG": str(core.kubeconfig)}
        operator = await asyncio.create_subprocess_exec(python, program, cwd=tmp_path, env=environment, stderr=output)

    async def serves(*names: str) -> bool:
        assert operator.returncode is None, log.read_text()
        found = (await core.request("GET", CONFIG_MAPS.path(namespace)))["items"]
        domains = {one["metadata"]["name"]: one["data"]["domain"] for one in found if "domain" in one["data"]}
        return domains == {name: f"{name}.example" for name in names}

    async with within(operator, 3 * GIVE_UP_SECONDS):
        await wait_until(lambda: serves("shop", "blog"))
        line = next(line for line in log.read_text().splitlines() if f"{namespace}/bad cannot be read" in line)
        command = line.partition("To fix it, run: ")[2]
        with pytest.raises(AssertionError, match="VALUE: a duration"):
            await core.shell(command)
        assert await serves("shop", "blog")

        await core.shell(f"VALUE=10m; {command}")
        await wait_until(lambda: serves("shop", "blog", "bad"))

        await core.kubectl("delete", "websites.example.test", "bad", "--namespace", namespace)
        await wait_until(lambda: serves("shop", "blog"))

        operator.terminate()
        assert await operator.wait() == 0
    assert "Traceback" not in log.read_text()
