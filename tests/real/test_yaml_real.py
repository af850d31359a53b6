"""kubectl judges the YAML reader."""

import json
import random
import subprocess
from pathlib import Path
from typing import Any

import pytest

from informer._codec import kube_yaml
from tests.codec.test_kube_yaml import READ, REFUSED
from tests.processes import CHILD_SECONDS

pytestmark = pytest.mark.real

HEAD = "apiVersion: example.test/v1\nkind: Widget\nmetadata: {name: a}\nspec:\n"


@pytest.fixture
def file(tmp_path: Path, core_kubeconfig: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("KUBECONFIG", str(core_kubeconfig))
    return tmp_path / "widget.yaml"


def by_kubectl(file: Path, data: bytes) -> Any:
    file.write_bytes(data)
    command = ["kubectl", "label", "--local", "-f", str(file), "-o", "json", "a=b"]
    return json.loads(subprocess.run(command, capture_output=True, check=True, timeout=CHILD_SECONDS).stdout)["spec"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_ambiguous_scalars_are_read_as_in_kubectl(file: Path, encoding: str) -> None:
    """When YAML scalars resemble numbers, dates or booleans, such as `0x1`, `2024-01-01` or `on`, `kube_yaml.load`
    should parse them as kubectl does.
    """
    chance = random.Random(encoding)
    pieces = [*"0011789._+-eExXobyNT~=é", ":3", "0x", "inf", "on", "2024-01-01"]
    made = {"".join(chance.choices(pieces, k=chance.randint(1, 5))) for _ in range(5000)}
    words = [*READ, *sorted(made - {".inf", "+.inf", "-.inf"})]
    data = (HEAD + "".join(f"- {word}\n" for word in words)).encode(encoding)
    for word, ours, theirs in zip(words, kube_yaml.load(data)["spec"], by_kubectl(file, data), strict=True):
        assert (ours, isinstance(ours, bool)) == (theirs, isinstance(theirs, bool)), word
    assert by_kubectl(file, (HEAD + kube_yaml.dump(words)).encode()) == words


@pytest.mark.parametrize("case", REFUSED)
def test_kubectl_rejects_the_same_files(file: Path, case: str) -> None:
    """When our YAML parser rejects a file, kubectl should reject that file too."""
    with pytest.raises(subprocess.CalledProcessError) as raised:
        by_kubectl(file, f"{HEAD}- {REFUSED[case]}".encode())
    assert b"error converting YAML to JSON" in raised.value.stderr
