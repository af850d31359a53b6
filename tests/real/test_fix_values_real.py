"""What a real shell, kubectl and the API server make of the value in a fix command."""

import json
import random
import shlex
import shutil
from pathlib import Path
from typing import Any

import pytest

from informer import ApiListerWatcher, checks, scan
from informer._core.invalid import fix_commands
from informer.checks._by_name import CheckOption
from informer.resources import CONFIG_MAPS, DEPLOYMENTS
from tests.real.clusters import Cluster, wait_until
from tests.real.test_cli_real import run

pytestmark = [pytest.mark.real, pytest.mark.one_client]

SHELLS = [one for one in ("sh", "bash", "zsh", "ksh") if shutil.which(one)]
BEFORE = {"count": "x", "ports": ["x"], "sets": ["x"]}
# A check, and the spec once it has stored a value.
FIELDS = [
    ("integer:spec.count", lambda value: BEFORE | {"count": value}),
    ("integer:spec.ports[*]", lambda value: BEFORE | {"ports": [value]}),
    ("array:spec.sets[*]", lambda value: BEFORE | {"sets": [value]}),
    ("required:spec.listeners", lambda value: BEFORE | {"listeners": value}),
]
TEXTS = ["010", "1,000", "0x10", "1_0", "10", '["http"]', "[010]", '1,"other":2', '["a"],"other":["b"]']
TEXTS += ['1},{"op":"add","path":"/spec/other","value":2', '[\n  "a"\n]']
PIECES = ["0", "1", "-", ".5", "[", "]", ",", '"a"', '"b":', "{", "}", " ", "#", "on", "true", "[1]"]


@pytest.mark.parametrize("shell", SHELLS)
async def test_fix_command_parses_the_new_value_as_json(core: Cluster, shell: str) -> None:
    """When `scan` suggests a kubectl command to repair an integer or array field, the command should read the new value
    as JSON from the shell variable `VALUE`, and reject invalid JSON such as `010`.
    """
    chance = random.Random(shell)
    resource, namespace = await core.widgets(), await core.namespace()
    await core.discovered(resource)
    texts = TEXTS + ["".join(chance.choices(PIECES, k=chance.randint(1, 3))) for _ in range(4)]
    cases = [(text, *field) for text in texts for field in FIELDS]
    cases = cases[SHELLS.index(shell) % 3 :: 3]  # Each kubectl takes a while, so the shells share the cases.
    for number in range(len(cases)):
        await core.create(resource, {"metadata": {"name": f"{number}", "namespace": namespace}, "spec": BEFORE})

    def check(obj: Any) -> Any:
        return CheckOption.of(*cases[int(obj.name)][1].split(":")).check(obj)

    found = (await scan(ApiListerWatcher(core.client, resource), checks=[check])).bad
    assert len(found) == len(cases)
    for entry in found:
        text, kind, fixed = cases[int(entry.name)]
        script = f"VALUE={shlex.quote(text)}; {entry.fix_commands()[0]} || echo rejected"
        rejected = "rejected" in await core.shell(shlex.join([shell, "-c", script]))
        try:
            expected = fixed(json.loads(text))
        except ValueError:
            expected = fixed(text) if kind.startswith("required") else BEFORE
        if "\n" in text and kind.startswith("required"):  # It may be a string, which must have only one line.
            expected = BEFORE
        stored = (await core.get(resource, entry.name, namespace=namespace))["spec"]
        assert (stored, rejected) == (expected, expected == BEFORE), (text, kind)


async def test_displayed_patch_and_edit_commands_fix_the_object(core: Cluster, tmp_path: Path) -> None:
    """When the library finds an invalid object and suggests a `kubectl patch` or `kubectl edit` command to repair it,
    running that command with a correct value should make the object valid.
    """
    resource, namespace = await core.widgets(), await core.namespace()
    await core.discovered(resource)
    for name, spec in {"enum": {"modes": ["on"]}, "number": {"count": "x"}, "string": {"host": 12345}}.items():
        await core.create(resource, {"metadata": {"name": name, "namespace": namespace}, "spec": spec})
    await core.patch(resource, "string", {"status": {"host": 12345}}, namespace=namespace, subresource="status")
    wanted = [
        checks.of_type("spec.modes[*]", "enum", allow=["On", "Off"]),
        checks.of_type("spec.count", "integer"),
        checks.of_type("spec.host", "string"),
        checks.of_type("status.host", "string"),
    ]
    source = ApiListerWatcher(core.client, resource)
    shown = {one.name: fix_commands.advice(one).commands for one in (await scan(source, checks=wanted)).bad}

    await core.shell(f"VALUE=On; {shown['enum'][0]}")
    editor = tmp_path / "editor"
    editor.write_text(
        """#!/bin/sh\nsed 's/host: 12345/host: web/;s/count: x/count: 10/' "$1" > "$1.new" && mv "$1.new" "$1"\n"""
    )
    editor.chmod(0o755)
    editor_command = shlex.quote(str(editor))  # kubectl parses KUBE_EDITOR as a command line, so it is quoted twice
    await core.shell(
        f"export KUBE_EDITOR={shlex.quote(editor_command)}; {' && '.join(shown['number'] + shown['string'])}"
    )

    assert (await scan(source, checks=wanted)).bad == ()
    stored = {name: (await core.get(resource, name, namespace=namespace))["spec"] for name in shown}
    assert stored == {"enum": {"modes": ["On"]}, "number": {"count": 10}, "string": {"host": "web"}}


async def commands_for(core: Cluster, capsys: Any, resource: Any, namespace: str, path: str) -> dict[str, str]:
    """Return the command that `scan --check required:PATH` prints for each object."""
    arguments = [str(resource), "-n", namespace, "--check", f"required:{path}", "-o", "json"]
    report = json.loads((await run(core.kubeconfig, capsys, "scan", *arguments)).out)
    return {entry["name"]: entry["commands"][0] for entry in report["bad"]}


async def test_fix_command_preserves_the_digits_that_the_user_entered(
    core: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    """When `kube-informer scan` suggests a kubectl command to fill in a missing, schemaless field, running it with the
    shell variable `VALUE=1.30` should store the string "1.30", not the number 1.3.
    """
    chance = random.Random(0)
    numbers = ["5", "-1.3", "0.000001", "1766769344000000001", "1.23456789012345"]
    texts = ["1.30", "1.0", "1e3", "-0", "9" * 19, "0.0000001"]
    drawn = [f"{chance.randrange(10 ** chance.randint(1, 12))}.{chance.randrange(10**8)}" for _ in range(6)]
    typed = numbers + texts + drawn
    resource, namespace = await core.widgets(), await core.namespace()
    await core.discovered(resource)
    for name in range(len(typed)):
        await core.create(resource, {"metadata": {"name": f"{name}", "namespace": namespace}, "spec": {}})
    commands = await commands_for(core, capsys, resource, namespace, "spec.version")
    await core.shell(" && ".join(f"VALUE={text} && {commands[str(name)]}" for name, text in enumerate(typed)))

    raw = await core.kubectl("get", "--raw", resource.path(namespace))
    items = json.loads(raw, parse_int=lambda text: [text], parse_float=lambda text: [text])["items"]
    stored = {typed[int(item["metadata"]["name"])]: item["spec"]["version"] for item in items}
    assert [stored[text] for text in numbers + texts] == [[text] for text in numbers] + texts
    assert [text for text in drawn if stored[text] not in (text, [text])] == []


async def test_value_is_stored_with_a_type_that_the_server_accepts(
    core: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    """When `kube-informer scan` suggests a kubectl command to fill in a missing field, the command should convert the
    user's input to the field's type. For example, 4711 becomes a string in a label, but an integer in `runAsUser`.
    """
    properties = {
        "version": {"type": "string"},
        "size": {"type": "number"},
        "port": {"x-kubernetes-int-or-string": True},
        "limit": {"x-kubernetes-int-or-string": True},
        "hosts": {"type": "array", "items": {"type": "string"}},
    }
    schema = {"type": "object", "properties": properties}
    widgets, namespace = await core.widgets(schema=schema), await core.namespace()
    await core.discovered(widgets)

    async def published() -> bool:
        return "Widget" in await core.shell(f"kubectl get --raw /openapi/v3/apis/{widgets.group}/v1 || true")

    await wait_until(published)
    metadata = {"name": "a", "namespace": namespace, "labels": {"app": "a"}}
    pod = {
        "metadata": {"labels": {"app": "a"}},
        "spec": {"containers": [{"name": "c", "image": "i", "env": [{"name": "A"}]}]},
    }
    spec = {"replicas": 0, "selector": {"matchLabels": {"app": "a"}}, "template": pod}
    await core.create(widgets, {"metadata": metadata, "spec": {}})
    await core.create(CONFIG_MAPS, {"metadata": metadata, "data": {"a": "b"}})
    await core.create(DEPLOYMENTS, {"metadata": metadata, "spec": spec})

    async def deployment_is_settled() -> bool:  # The command for a list item tests the resourceVersion.
        return "NewReplicaSetAvailable" in str(await core.get(DEPLOYMENTS, "a", namespace=namespace))

    await wait_until(deployment_is_settled)
    for resource, path, typed, expected in [
        (DEPLOYMENTS, "spec.template.spec.containers[*].env[*].value", "4711", "4711"),
        (DEPLOYMENTS, "spec.template.spec.securityContext.runAsUser", "4711", 4711),
        (CONFIG_MAPS, "data.port", "4711", "4711"),
        (widgets, "metadata.labels.costcenter", "4711", "4711"),
        (widgets, "spec.version", "4711", "4711"),
        (widgets, "spec.size", "1.50", 1.5),
        (widgets, "spec.port", "80", 80),
        (widgets, "spec.limit", "1.5", "1.5"),
        (widgets, "spec.hosts", shlex.quote('[\n  "a"\n]'), ["a"]),
    ]:
        await core.shell(f"VALUE={typed}; {(await commands_for(core, capsys, resource, namespace, path))['a']}")
        stored = await core.get(resource, "a", namespace=namespace)
        for step in CheckOption.of("required", path).check._parsed.steps:
            stored = stored[step or 0]
        assert stored == expected, path
