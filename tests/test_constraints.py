"""The constraints files hold what pyproject.toml asks for, so that nothing is installed in a version that nobody tested."""

import itertools
import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

ROOT = Path(__file__).parent.parent
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
PROJECT = PYPROJECT["project"]
REQUIRED = [*PROJECT["dependencies"], *itertools.chain(*PROJECT["optional-dependencies"].values())]
GROUPS = [one for group in PYPROJECT["dependency-groups"].values() for one in group if isinstance(one, str)]


def pinned(file: str) -> dict[str, str]:
    """The version of each package in a constraints file."""
    return dict(re.findall(r"^([a-z0-9-]+)==([^\s;]+)", (ROOT / "tests" / file).read_text(), re.MULTILINE))


@pytest.mark.parametrize("requirement", [*REQUIRED, *GROUPS, *PYPROJECT["build-system"]["requires"]])
def test_pinned_version_satisfies_each_requirement(requirement: str) -> None:
    """When pyproject.toml requires a package, constraints.txt should pin a version that satisfies the requirement."""
    wanted = Requirement(requirement)
    assert pinned("constraints.txt")[wanted.name.lower()] in wanted.specifier, "run nox -s constraints"


@pytest.mark.parametrize("requirement", REQUIRED)
def test_oldest_constraints_pin_each_minimum_version(requirement: str) -> None:
    """When pyproject.toml declares a minimum version for a dependency, constraints-oldest.txt should pin exactly that
    version, so that `nox -s oldest` tests it.
    """
    name, _, minimum = requirement.partition(">=")
    assert Version(pinned("constraints-oldest.txt")[name]) == Version(minimum), "run nox -s constraints"
