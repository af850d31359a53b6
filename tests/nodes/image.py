"""`python -m tests.nodes.image DIR` writes the build context of the image that these tests run.

The context is the one that docs/deploy.md describes: that page's Dockerfile, the operator of
docs/controller.md as `main.py`, and the files of this checkout.
"""

import shutil
import subprocess
import sys
from pathlib import Path

from tests.docs.pages import ROOT, blocks, defined


def write_context(directory: Path) -> None:
    """Write the build context into a directory, which is created if necessary."""
    (dockerfile,) = blocks("deploy", "dockerfile")
    (operator,) = [block for block in blocks("controller") if defined(block) == "operate"]
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "Dockerfile").write_text(dockerfile)
    (directory / "main.py").write_text(operator)
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "-z"]
    for name in subprocess.check_output(listing, cwd=ROOT, text=True).split("\0"):
        if (ROOT / name).is_file():
            copy = directory / "kube-informer" / name
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(ROOT / name, copy)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m tests.nodes.image DIR")
    target = Path(sys.argv[1])
    if any(target.glob("*")):
        sys.exit(f"{target} is not empty; name a new directory, so that no stale file ends up in the image")
    write_context(target)
