"""What the errors and warnings of a real API server show of the strings that a request has sent."""

import json

import pytest

import informer
from informer import ApiError
from informer.resources import CONFIG_MAPS
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until
from tests.real.test_denials_real import BINDINGS, POLICIES
from tests.real.test_quoting_real import APPLY, MERGE, SECRET, rejection
from tests.sending import request

pytestmark = pytest.mark.real

TEXT = {"type": "string", "maxLength": 100}


def widget(resource, name, spec):
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": name}, "spec": spec}


async def test_rule_does_not_repeat_a_hidden_string(core: Cluster) -> None:
    """When a CRD's rule quotes a hidden string or the rest of one, the error of each kind of write should mask it."""
    rules = {
        "a": {"rule": "self == ''", "messageExpression": "self + ' is weak'"},
        "ip": {"rule": "ip(self).family() == 4"},
        "cidr": {"rule": "cidr(self).prefixLength() > 0"},
        "pattern": {"rule": "'a'.matches(self)"},
    }
    properties = {name: TEXT | {"x-kubernetes-validations": [rule]} for name, rule in rules.items()}
    resource = await core.widgets(
        schema={"type": "object", "properties": properties | {"psk": TEXT | {"minLength": 12}}}
    )
    namespace = await core.namespace()
    await request(
        core.client, "POST", resource.path(namespace), timeout=GIVE_UP_SECONDS, body=widget(resource, "a", {})
    )
    path = resource.path(namespace, "a")
    for field, value, shown in [
        ("a", SECRET, "*** is weak"),
        ("a", f'say "{SECRET}" & go', "*** is weak"),
        ("a", "IfNotPresnt", "IfNotPresnt is weak"),
        ("ip", SECRET, "unable to parse IP"),
        ("ip", f"10.0.{SECRET}", "unexpected character (at ***)"),
        ("ip", "10.0.0", 'ParseAddr("10.0.0"): IPv4 address too short'),
        ("cidr", f"{SECRET}/8", "unable to parse IP"),
        ("cidr", f"10.0.0.0/{SECRET}", "bad bits after slash: ***"),
        ("pattern", f"a[{SECRET}", "missing closing ]: ***"),
        ("psk", "sunflower", "Invalid value: *** (9 characters): spec.psk in body should be at least 12 chars long"),
    ]:
        body = widget(resource, "a", {field: value})
        operations = [{"op": "add", "path": f"/spec/{field}", "value": value}]
        assert shown in await rejection(core, "POST", resource.path(namespace), widget(resource, "b", {field: value}))
        assert shown in await rejection(core, "PATCH", path, {"spec": {field: value}}, MERGE)
        assert shown in await rejection(core, "PATCH", path, body, APPLY)
        assert shown in await rejection(core, "PATCH", path, operations, "application/json-patch+json")


@pytest.mark.parametrize("action", ["Deny", "Warn"])
async def test_policy_does_not_repeat_a_hidden_string(core: Cluster, caplog, action: str) -> None:
    """When a policy's denial or warning quotes an image and a hidden string, only the image should be shown."""
    name, image = await core.namespace(), "registry.example.test/team/web:5d8f7c9b6d"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}
    selector = {"matchLabels": {"kubernetes.io/metadata.name": name}}
    message = "string(dyn(object).data.image) + ' may not use ' + string(dyn(object).data.key)"
    policy = {
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": selector},
        "validations": [{"expression": "!has(object.data) || !has(object.data.image)", "messageExpression": message}],
    }
    await core.own(POLICIES, {"metadata": {"name": name}, "spec": policy})
    await core.own(BINDINGS, {"metadata": {"name": name}, "spec": {"policyName": name, "validationActions": [action]}})
    body = {"metadata": {"name": "a"}, "data": {"image": image, "key": SECRET}}
    shown = []

    async def is_in_force() -> bool:
        try:
            await request(
                core.client, "POST", CONFIG_MAPS.path(name), timeout=GIVE_UP_SECONDS, body=body, query={"dryRun": "All"}
            )
        except ApiError as error:
            shown.append(repr(vars(error)))
        shown.extend(line for line in caplog.messages if "the server warns" in line)
        return bool(shown)

    await wait_until(is_in_force)
    assert f"{image} may not use ***" in shown[0]
    assert SECRET not in shown[0]


@pytest.mark.parametrize(
    "unknown", [[f"f{number}" for number in range(300)], ["\N{GRINNING FACE}" * 4000]], ids=["many", "long"]
)
async def test_write_with_the_most_warnings_succeeds(core: Cluster, caplog, unknown: list[str]) -> None:
    """When the server stores a write and warns of 200 fields or in 16 kB, any client should read it as a success."""
    resource = await core.widgets(schema={"type": "object", "properties": {"a": TEXT}})
    path = resource.path(await core.namespace())
    async with informer.connect(kubeconfig=core.kubeconfig) as connected:
        for name, client in {"ours": connected, "theirs": core.client}.items():
            caplog.clear()
            body = widget(resource, name, {"a": name} | dict.fromkeys(unknown, 1))
            stored = json.loads(await request(client, "POST", path, timeout=GIVE_UP_SECONDS, body=body))
            assert stored["spec"] == {"a": name}
            assert caplog.text.count("the server warns: unknown field") >= min(len(unknown), 129)
