"""Run the previous release's tests and the programs of its manual against the working tree: `nox -s previous`.

1. `check_out` extracts the release from Git.
2. `pruning` removes the tests that depend on internals.
3. The release's packages are replaced by those of the working tree.
4. pytest runs there with the plugins `selection` and `sampling`, and with the arguments of this program.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.previous.pruning import PACKAGES, Suite
from tests.previous.selection import RELEASE

HERE = Path(__file__).parent
ROOT = HERE.parents[1]


def check_out(commit: str, checkout: Path) -> None:
    archive = checkout / "release.tar"
    if subprocess.run(["git", "archive", f"--output={archive}", commit], cwd=ROOT, check=False).returncode:
        sys.exit(f"cannot check out the previous release, {commit}; in a shallow clone, run `git fetch --unshallow`")
    subprocess.run(["tar", "-xf", archive.name], cwd=checkout, check=True)


def main(arguments: list[str]) -> int:
    with tempfile.TemporaryDirectory(prefix="kube-informer-previous-") as directory:
        checkout = Path(directory)
        check_out(RELEASE["commit"], checkout)
        kept, total = Suite(checkout, RELEASE["scaffolding"]).prune()
        print(f"{kept} of the {total} test functions of {RELEASE['version']} use only public names", flush=True)
        for package in PACKAGES:
            shutil.rmtree(checkout / package)
            shutil.copytree(ROOT / package, checkout / package)
        for file in (HERE / "selection.py", HERE / "release.toml", ROOT / "tests/docs/sampling.py"):
            shutil.copy(file, checkout)
        pytest = [sys.executable, "-m", "pytest", "-p", "selection", "-p", "sampling", *arguments]
        return subprocess.run(pytest, cwd=checkout, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
