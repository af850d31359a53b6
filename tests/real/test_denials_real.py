"""What an error shows of a real admission policy's denial of a Secret."""

import pytest

from informer import ApiError, Resource
from informer.resources import SECRETS
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until
from tests.security.secrets import ENCODED, Outlet
from tests.sending import request

pytestmark = pytest.mark.real

GROUP = "admissionregistration.k8s.io"
POLICIES = Resource(GROUP, "v1", "validatingadmissionpolicies", kind="ValidatingAdmissionPolicy", namespaced=False)
BINDINGS = Resource(
    GROUP, "v1", "validatingadmissionpolicybindings", kind="ValidatingAdmissionPolicyBinding", namespaced=False
)


async def test_denial_that_quotes_a_secret_is_hidden(core: Cluster) -> None:
    """When a policy's denial quotes the data of a Secret, the error should name the policy, but not show the data."""
    name = await core.namespace()
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}
    selector = {"matchLabels": {"kubernetes.io/metadata.name": name}}
    policy = {
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": selector},
        "validations": [{"expression": "false", "messageExpression": "'weak: ' + string(dyn(object).data.password)"}],
    }
    binding = {"policyName": name, "validationActions": ["Deny"]}
    await core.own(POLICIES, {"metadata": {"name": name}, "spec": policy})
    await core.own(BINDINGS, {"metadata": {"name": name}, "spec": binding})

    async def denial(*, sensitive: bool) -> ApiError | None:
        body = {"metadata": {"name": "login"}, "data": {"password": ENCODED}}
        try:
            await request(
                core.client,
                "POST",
                SECRETS.path(name),
                timeout=GIVE_UP_SECONDS,
                body=body,
                query={"dryRun": "All"},
                sensitive=sensitive,
            )
        except ApiError as error:
            return error
        return None

    async def is_in_force() -> bool:
        return await denial(sensitive=False) is not None

    await wait_until(is_in_force)
    assert str(await denial(sensitive=False)).endswith("weak: ***")
    error = await denial(sensitive=True)
    assert f"ValidatingAdmissionPolicy '{name}'" in str(error)
    outlet = Outlet()
    outlet.take(str(error), vars(error))
    assert outlet.leaks == []
