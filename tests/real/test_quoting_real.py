"""The errors of real API servers show no secret, and the fix commands for hidden values work."""

import logging
import random
import string

import pytest

from informer import ApiError, ApiListerWatcher, InformerFactory, checks, scan
from informer.resources import CONFIG_MAPS, JOBS, PODS, STATEFUL_SETS
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, cluster_of, wait_until
from tests.real.test_denials_real import BINDINGS, POLICIES
from tests.sending import request

pytestmark = [pytest.mark.real, pytest.mark.one_client]

SECRET = "".join(random.Random(0).choices(string.ascii_letters + string.digits, k=24))
URL = f"https://hooks.example.test/T0/{SECRET}"
MERGE, APPLY = "application/merge-patch+json", "application/apply-patch+yaml"
TEXT = {"type": "string"}


@pytest.fixture(params=["core", pytest.param("old", marks=pytest.mark.old_server)])
def server_kubeconfig(request):
    return request.getfixturevalue(f"{request.param}_kubeconfig")


@pytest.fixture
async def server(server_kubeconfig, package):
    """Kubernetes 1.34 and then 1.20, which prints objects and diffs in Go's syntax."""
    async with cluster_of(server_kubeconfig, core=True, package=package) as made:
        yield made


async def rejection(cluster, method, path, body, content_type="application/json", **query):
    """Send a write that the server rejects. Check that no attribute of the error has the secret, and return its text."""
    if content_type == APPLY:
        query["fieldManager"] = "test"
    with pytest.raises(ApiError) as caught:
        await request(
            cluster.client, method, path, timeout=GIVE_UP_SECONDS, body=body, content_type=content_type, query=query
        )
    assert not [start for start in range(19) if SECRET[start : start + 6] in repr(vars(caught.value))], caught.value
    return str(caught.value)


def pod_spec(password, padding=""):
    env = [{"name": "PASSWORD", "value": password}, {"name": "PADDING", "value": padding}]
    container = {"name": "a", "image": "a", "env": env}
    return {"restartPolicy": "Never", "containers": [container], "automountServiceAccountToken": False}


@pytest.mark.parametrize("padding", ["", "x" * 400_000], ids=["small", "large"])
async def test_rejected_template_of_a_job_is_not_quoted(server: Cluster, padding: str) -> None:
    """When a Job's template is changed, the error should say that it is immutable, without quoting it."""
    namespace = await server.namespace()
    spec = {"parallelism": 0, "template": {"spec": pod_spec("a", padding)}}
    await server.create(JOBS, {"metadata": {"name": "a", "namespace": namespace}, "spec": spec})
    change = {"spec": {"template": {"spec": pod_spec(SECRET, padding)}}}
    text = await rejection(server, "PATCH", JOBS.path(namespace, "a"), change, MERGE)
    assert text.endswith("spec.template: Invalid value: {...}: field is immutable")


async def test_rejected_update_of_a_pod_names_the_changed_field(server: Cluster) -> None:
    """When a pod's environment is changed, the error should name the field from the server's diff, but not its values."""
    namespace = await server.namespace()
    await server.create(PODS, {"metadata": {"name": "a", "namespace": namespace}, "spec": pod_spec(SECRET)})
    body = [{"op": "replace", "path": "/spec/containers/0/env/0/value", "value": URL}]
    text = await rejection(server, "PATCH", PODS.path(namespace, "a"), body, "application/json-patch+json")
    assert "pod updates may not change fields other than" in text
    assert text.endswith(("(changed: Env.Value)", "(changed: Containers.Env.Value)"))


async def test_wrong_type_does_not_quote_the_object(server: Cluster) -> None:
    """When a patch, an apply or a create has a value of the wrong type, the error should quote none of the object."""
    namespace = await server.namespace()
    stored = await server.create(
        CONFIG_MAPS, {"metadata": {"name": "a", "namespace": namespace}, "data": {"a": SECRET}}
    )
    path = CONFIG_MAPS.path(namespace, "a")
    wrong = {key: stored[key] for key in ("apiVersion", "kind")} | {"metadata": {"name": "a"}, "data": {"b": [SECRET]}}
    assert "patch: Invalid value: {...}: " in await rejection(server, "PATCH", path, {"data": {"b": 1}}, MERGE)
    assert (await rejection(server, "PATCH", path, wrong, APPLY)).endswith(".data.b: expected string, got {...}")
    assert "cannot be handled as a ConfigMap" in await rejection(server, "POST", CONFIG_MAPS.path(namespace), wrong)


async def test_strict_patch_names_only_the_unknown_field(core: Cluster) -> None:
    """When a strict patch has an unknown field, the error should name that field, without the stored object."""
    namespace = await core.namespace()
    await core.create(CONFIG_MAPS, {"metadata": {"name": "a", "namespace": namespace}, "data": {"a": SECRET}})
    text = await rejection(
        core, "PATCH", CONFIG_MAPS.path(namespace, "a"), {"dta": {}}, MERGE, fieldValidation="Strict"
    )
    assert text.endswith('patch: Invalid value: {...}: strict decoding error: unknown field "dta"')


async def test_explanations_of_built_in_kinds_stay(server: Cluster) -> None:
    """When a name is invalid or a StatefulSet's field is immutable, the error should keep the server's explanation."""
    namespace = await server.namespace()
    text = await rejection(server, "POST", CONFIG_MAPS.path(namespace), {"metadata": {"name": "My_Web"}})
    assert 'Invalid value: "My_Web"' in text
    assert "regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?" in text
    template = {"metadata": {"labels": {"a": "b"}}, "spec": pod_spec(SECRET) | {"restartPolicy": "Always"}}
    spec = {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    await server.create(STATEFUL_SETS, {"metadata": {"name": "a", "namespace": namespace}, "spec": spec})
    text = await rejection(server, "PATCH", STATEFUL_SETS.path(namespace, "a"), {"spec": {"serviceName": "b"}}, MERGE)
    assert "for fields other than 'replicas', " in text


async def test_rejected_values_of_a_custom_resource_follow_the_rule(cluster: Cluster) -> None:
    """When a CRD's schema rejects a value, the error should quote it only if it is plain, and keep the explanation."""
    item = {"type": "object", "required": ["url"], "properties": {"url": TEXT}}
    properties = {
        "url": TEXT | {"pattern": "^https://a[.]test/"},
        "mode": TEXT | {"enum": ["Fast", "Safe"]},
        "password": TEXT | {"minLength": 99},
        "hooks": {
            "type": "array",
            "x-kubernetes-list-type": "map",
            "x-kubernetes-list-map-keys": ["url"],
            "items": item,
        },
        "ports": {"type": "object", "additionalProperties": {"type": "integer"}},
    }
    resource = await cluster.widgets(schema={"type": "object", "properties": properties})
    path = resource.path(await cluster.namespace())
    for spec, shown in [
        ({"url": URL}, "Invalid value: *** (54 characters): spec.url in body should match '^https://a[.]test/'"),
        ({"mode": "Fsat"}, 'Unsupported value: "Fsat": supported values: "Fast", "Safe"'),
        ({"password": SECRET[:7]}, "spec.password: Invalid value: *** (7 characters)"),
        ({"hooks": [{"url": URL}] * 2}, "spec.hooks[1]: Duplicate value: {...}"),
        ({"ports": {URL: "a"}}, "spec.ports.*** in body must be of type integer"),
    ]:
        body = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": "a"}, "spec": spec}
        assert shown in await rejection(cluster, "POST", path, body)


async def test_denial_keeps_its_list_but_not_the_object(core: Cluster) -> None:
    """When a policy's denial has a list of allowed values and an object in JSON, the error should keep only the list."""
    name = await core.namespace()
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}
    selector = {"matchLabels": {"kubernetes.io/metadata.name": name}}
    message = """'use ["a.test/", "b.test/"], not {"image":"' + string(dyn(object).data.image) + '"}'"""
    policy = {
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": selector},
        "validations": [{"expression": "!has(object.data) || !has(object.data.image)", "messageExpression": message}],
    }
    await core.own(POLICIES, {"metadata": {"name": name}, "spec": policy})
    await core.own(BINDINGS, {"metadata": {"name": name}, "spec": {"policyName": name, "validationActions": ["Deny"]}})
    body = {"metadata": {"name": "a"}, "data": {"image": SECRET}}

    async def is_in_force() -> bool:
        try:
            await request(
                core.client, "POST", CONFIG_MAPS.path(name), timeout=GIVE_UP_SECONDS, body=body, query={"dryRun": "All"}
            )
        except ApiError:
            return True
        return False

    await wait_until(is_in_force)
    text = await rejection(core, "POST", CONFIG_MAPS.path(name), body, dryRun="All")
    assert text.endswith('use ["a.test/", "b.test/"], not {...}')


@pytest.mark.parametrize(
    ("path", "invalid", "fixed"),
    [
        ("spec.wait", {"wait": URL}, {"wait": "10m"}),
        ("spec.password", {"password": 48291736}, {"password": "10m"}),
        ("spec.waits[*]", {"waits": ["1h", f"Bearer {SECRET}"]}, {"waits": ["1h", "10m"]}),
        ("spec.all[*].wait", {"all": [{"wait": URL, "a": 1}]}, {"all": [{"wait": "10m", "a": 1}]}),
        ("spec.waits[*]", {"waits": {"log4j2.properties": URL}}, {"waits": {"log4j2.properties": "10m"}}),
        ("spec.waits[*]", {"waits": {"system:masters": "1d"}}, {"waits": {"system:masters": "10m"}}),
        ("spec.waits[*]", {"waits": {URL: "1d"}}, {"waits": {URL: "10m"}}),
    ],
    ids=["field", "number", "list", "field in a list", "map", "key with a colon", "hidden key"],
)
async def test_logged_command_fixes_a_hidden_value(core: Cluster, caplog, path, invalid, fixed) -> None:
    """When a value or a key is hidden, the command in the log should still fix that field, and change nothing else."""
    resource, namespace = await core.widgets(), await core.namespace()
    await core.discovered(resource)
    await core.create(resource, {"metadata": {"name": "a", "namespace": namespace}, "spec": invalid})
    async with InformerFactory(core.client) as factory:
        widgets = factory.informer(resource, checks=[checks.duration(path)])

        async def is_logged() -> bool:
            return "cannot be read and is withheld" in caplog.text

        async def is_readmitted() -> bool:
            return bool(widgets.lister.list())

        await widgets.wait_for_sync(timeout=GIVE_UP_SECONDS)
        await wait_until(is_logged)
        line = next(record.getMessage() for record in caplog.records if record.levelno == logging.ERROR)
        await core.shell(
            f"VALUE=10m; export KUBE_EDITOR='sed -i.old s/1d$/10m/'; {line[line.index(': kubectl ') + 2 :]}"
        )
        await wait_until(is_readmitted)
    assert (await core.get(resource, "a", namespace=namespace))["spec"] == fixed
    assert SECRET not in caplog.text
    assert "48291736" not in caplog.text


async def test_command_for_a_hidden_item_fails_if_the_list_has_changed(core: Cluster) -> None:
    """When a list changes after its hidden item was reported, the command should fail instead of replacing another."""
    resource, namespace = await core.widgets(), await core.namespace()
    await core.discovered(resource)
    await core.create(resource, {"metadata": {"name": "a", "namespace": namespace}, "spec": {"waits": [URL]}})
    (entry,) = (await scan(ApiListerWatcher(core.client, resource), checks=[checks.duration("spec.waits[*]")])).bad
    await core.patch(resource, "a", {"spec": {"waits": ["1h", URL]}}, namespace=namespace)
    assert "failed" in await core.shell(f"VALUE=10m; {entry.fix_commands()[0]} || echo failed")
    assert (await core.get(resource, "a", namespace=namespace))["spec"] == {"waits": ["1h", URL]}
