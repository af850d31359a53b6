"""kubectl judges `load_manifests`. With `--local`, it reads a file as `kubectl apply` does, and prints the objects."""

import gzip
import itertools
import json
import random
import subprocess
from collections.abc import Iterable
from pathlib import Path

import pytest

from informer import load_manifests
from informer._codec import kube_yaml
from tests.codec.test_load_manifests import FILES, INVALID, YAML, canonical
from tests.processes import CHILD_SECONDS
from tests.real.clusters import shared_files

pytestmark = pytest.mark.real


@pytest.fixture
def directory(tmp_path: Path, core_kubeconfig: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("KUBECONFIG", str(core_kubeconfig))
    (tmp_path / "manifests").mkdir()
    return tmp_path / "manifests"


def kubectl(directory: Path, files: Iterable[bytes]) -> subprocess.CompletedProcess[bytes]:
    for number, content in enumerate(files):
        (directory / f"{number:04}.yaml").write_bytes(content)
    command = ["kubectl", "label", "--local", "-f", str(directory), "-o", "json", "judge=kubectl"]
    return subprocess.run(command, capture_output=True, check=False, timeout=CHILD_SECONDS)


def assert_same_objects(directory: Path, files: list[bytes]) -> None:
    result = kubectl(directory, files)
    assert result.returncode == 0, result.stderr
    printed = json.loads(b"[" + result.stdout.replace(b"\n}\n{", b"\n},\n{") + b"]")
    loaded = [manifest for content in files for manifest in load_manifests(content)]
    assert loaded
    for ours, theirs in zip(loaded, printed, strict=True):
        ours.setdefault("metadata", {}).setdefault("labels", {})["judge"] = "kubectl"
        assert canonical(ours) == canonical(theirs)


def test_kubectl_reads_the_same_objects(directory: Path) -> None:
    """When `load_manifests` and kubectl read the same manifest files, they should produce the same objects."""
    assert_same_objects(directory, [text.encode() for text in FILES])


@pytest.mark.parametrize("case", INVALID)
def test_kubectl_rejects_the_same_files(directory: Path, case: str) -> None:
    """When the unit tests of `load_manifests` expect an error for a file, kubectl should reject that file too."""
    assert kubectl(directory, [INVALID[case][0].encode()]).returncode == 1


def test_ambiguous_scalars_are_read_as_in_kubectl(directory: Path) -> None:
    """When a YAML manifest has ambiguous unquoted keys or values, such as `on`, `0b1` or `2024-01-01`, `load_manifests`
    should parse them as kubectl does.
    """
    chance = random.Random(1)
    pieces = [*"0011789._+-eExXoyNT=é", ":3", "0x", "0b1", "on", "2024-01-01", "1234567", "e1"]
    made = {"".join(chance.choices(pieces, k=chance.randint(1, 6))) for _ in range(6000)}
    documents = []
    for word in sorted(made - {"-"}):
        documents.append(f"{YAML}spec:\n  value: {word}\n")
        number = kube_yaml.load(f"a: {word}")["a"]
        if not isinstance(number, int) or number < 1 << 63:  # kubectl rejects a larger integer as a key.
            documents.append(f"{YAML}spec:\n  {word}: key\n")
    assert_same_objects(directory, ["---\n".join(documents).encode()])


def test_anchors_and_merge_keys_are_read_as_in_kubectl(directory: Path) -> None:
    """When mappings have anchors, merge keys and duplicate keys in any order, `load_manifests` should read them as
    kubectl does.
    """
    chance = random.Random(2)
    numbers = itertools.count()

    def mapping(anchors: list[str], depth: int) -> str:
        if anchors and chance.random() < 0.4:
            return f"*{chance.choice(anchors)} "
        entries = []
        for key in chance.choices(["a", "b", "'b'", "y", "on", "<<", "<<", "'<<'"], k=chance.randint(0, depth * 2)):
            if key == "<<" and chance.random() < 0.5:
                entries.append(f"<<: [{mapping(anchors, depth - 1)}, {mapping(anchors, depth - 1)}]")
            elif key == "<<" or chance.random() < 0.3:
                entries.append(f"{key}: {mapping(anchors, depth - 1)}")
            else:
                entries.append(f"{key}: {next(numbers)}")
        anchors.append(f"m{next(numbers)}")
        return f"&{anchors[-1]} {{{', '.join(entries)}}}"

    assert_same_objects(directory, ["---\n".join(f"{YAML}spec: {mapping([], 3)}\n" for _ in range(300)).encode()])


def test_published_manifests_are_read_as_in_kubectl(directory: Path) -> None:
    """When `load_manifests` reads other projects' published manifests, it should return the same objects as kubectl."""
    paths = sorted((shared_files() / "data").rglob("*.yaml*"))
    files = [gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes() for path in paths]
    assert_same_objects(directory, files)
