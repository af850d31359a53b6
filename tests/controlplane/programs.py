"""Where the programs of the control plane come from: KUBERNETES_BIN or PATH, else conda-forge."""

import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

KUBERNETES, ETCD = "1.34.3", "3.4.16"
"""The etcd is conda-forge's newest. Kubernetes serves streaming lists only with 3.4.31, 3.5.13 or later."""

# The programs of a group are taken from one source, so that their versions fit.
_GROUPS = (("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"), ("etcd",))
_PACKAGES = (f"kubernetes-server={KUBERNETES}", f"kubernetes-client={KUBERNETES}", f"etcd={ETCD}")


class MissingProgramError(RuntimeError):
    """Says in one line what to install."""


def find_programs(environment: Mapping[str, str] = os.environ) -> dict[str, Path]:
    """Each program by its name. The first call may install them, in the user's cache directory."""
    if not shutil.which("openssl"):
        raise MissingProgramError("the control plane needs openssl: install it")
    path = os.pathsep.join(filter(None, map(environment.get, ("KUBERNETES_BIN", "PATH"))))
    programs = {}
    for group in _GROUPS:
        found = {name: shutil.which(name, path=path) for name in group}
        missing = [name for name, file in found.items() if file is None]
        installed = _install(missing, environment) if missing else None
        programs |= {name: installed / name if installed else Path(file).absolute() for name, file in found.items()}
    return programs


def _install(missing: list[str], environment: Mapping[str, str]) -> Path:
    cache = Path(environment.get("XDG_CACHE_HOME") or Path.home() / ".cache", "kube-informer").absolute()
    prefix = cache / f"kubernetes-{KUBERNETES}-etcd-{ETCD}"
    complete = prefix / "complete"
    if complete.exists():
        return prefix / "bin"
    by_hand = f"put {', '.join(missing)} on PATH or in the directory KUBERNETES_BIN"
    if not shutil.which("micromamba"):
        raise MissingProgramError(f"no control plane: install micromamba, or {by_hand}")
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not complete.exists():
            print(f"Installing {' '.join(_PACKAGES)} from conda-forge in {prefix}", file=sys.stderr)
            shutil.rmtree(prefix, ignore_errors=True)
            done = subprocess.run(
                ["micromamba", "create", "-qy", "-p", prefix, "--override-channels", "-c", "conda-forge", *_PACKAGES],
                env={"HOME": str(cache), **environment},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                check=False,
            )
            if done.returncode:
                raise MissingProgramError(f"no control plane: micromamba failed; try again, or {by_hand}")
            complete.touch()
    return prefix / "bin"
