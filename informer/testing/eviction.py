"""The `pods/eviction` subresource for a `FakeApiServer`. It checks PodDisruptionBudgets (PDBs) as Kubernetes does.

    async with FakeApiServer([PODS, BUDGETS]) as server:
        evictions = FakeEvictions(server)
        server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))

There is no disruption controller, so the test has to write the status of each PDB.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, NoReturn

from attrs import Factory, define, field

from informer._core.resource import Resource
from informer._core.selectors import compile_label_selector
from informer.testing._apiserver.api_errors import StatusError, conflict, details, group_resource, namespace_terminating
from informer.testing._apiserver.scale import selector_text
from informer.testing._server import FakeApiServer, SubresourceCall
from informer.testing.faults import Answer, Rule, match

NODES: Final = Resource("", "v1", "nodes", kind="Node", namespaced=False)
PODS: Final = Resource("", "v1", "pods", kind="Pod")
BUDGETS: Final = Resource("policy", "v1", "poddisruptionbudgets", kind="PodDisruptionBudget")
BETA_BUDGETS: Final = Resource("policy", "v1beta1", "poddisruptionbudgets", kind="PodDisruptionBudget")
"""PDBs as Kubernetes served them before 1.21. With this resource, `FakeEvictions` serves Eviction as policy/v1beta1."""

_TOO_MANY: Final = "Cannot evict pod as it would violate the pod's disruption budget."
_SEVERAL: Final = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support."
_RETRY: Final = 10


@define(eq=False)
class FakeEvictions:
    """Adds the Eviction API to a `FakeApiServer`. Creating the instance registers the subresource.

    An eviction is checked against the stored status of the pod's PodDisruptionBudget (PDB). If the PDB allows it,
    `disruptionsAllowed` is decremented and the pod is deleted. Nothing else updates a PDB's status, so the test has
    to do that.

    As in Kubernetes, PDBs are not consulted for a pod that is Pending, Succeeded, Failed or already terminating. For
    any other pod, the eviction fails with 500 if several PDBs select it. A pod that is not ready is evicted without
    using up a disruption if its PDB has the policy `AlwaysAllow`, or if `currentHealthy >= desiredHealthy > 0`.

    There is no kubelet, so an evicted pod disappears immediately unless it has a finalizer. A pod without
    `status.conditions` counts as ready.

    Attributes:
        server: The server. The resources of pods and PDBs are added if they are missing.
        budgets: The PDB resource. Its API version is also the version of the Eviction API.
        evicted: The `namespace/name` of each pod evicted so far, oldest first. Dry runs are not included.
        terminating: Add a namespace to this set to simulate its deletion. Evictions in it then fail with 403 and the
            cause `NamespaceTerminating`.
    """

    server: FakeApiServer
    budgets: Resource = BUDGETS
    evicted: list[str] = field(factory=list, init=False)
    terminating: set[str] = field(factory=set, init=False)
    _denials: list[tuple[StatusError, Callable[[Mapping[str, Any]], bool]]] = field(default=Factory(list), init=False)

    def __attrs_post_init__(self) -> None:
        for resource in (PODS, self.budgets):
            self.server._add_if_missing(resource)
        self.server.add_subresource(PODS, "eviction", self)

    @property
    def discovery(self) -> Mapping[str, str]:
        """The group, version and kind that API discovery reports for `pods/eviction`."""
        return {"group": "policy", "version": self.budgets.version, "kind": "Eviction"}

    def deny(
        self,
        message: str,
        *,
        code: int = 400,
        webhook: str = "evictions.example.test",
        when: Callable[[Mapping[str, Any]], bool] = lambda _pod: True,
    ) -> None:
        """Simulate an admission webhook that denies evictions, until `allow` is called.

        Args:
            message: The reason that the webhook gives.
            code: The HTTP status code of the response.
            webhook: The webhook's name, which appears in the error message.
            when: Receives the pod as a dict and returns whether to deny its eviction. By default, all are denied.
        """
        text = f'admission webhook "{webhook}" denied the request: {message}'
        self._denials.append((StatusError(code, "", text), when))

    def allow(self) -> None:
        """Undo every `deny` call."""
        self._denials.clear()

    def overload(self, *, times: int | None = 1, retry_after: int | None = 1) -> Rule:
        """Reject the next evictions as an overloaded API server does: with a plain-text 429 instead of a Status.

        Args:
            times: The number of evictions to reject, or None for no limit.
            retry_after: The value of the Retry-After header in seconds, or None to omit the header.

        Returns:
            The fault rule, which can be passed to `server.faults.remove`.
        """
        headers = {} if retry_after is None else {"Retry-After": str(retry_after)}
        text = "Too many requests, please try again later."
        answer = Answer(429, text, content_type="text/plain; charset=utf-8", headers=headers)
        return self.server.faults.add(match("create", PODS, subresource="eviction"), answer, times=times)

    async def __call__(self, call: SubresourceCall) -> tuple[int, Any]:
        """Handle one eviction, following `EvictionREST.Create` in Kubernetes' `pkg/registry/core/pod/storage`."""
        body = self._check_body(call)
        options = body.get("deleteOptions") or {}
        # `kubectl drain --dry-run=server` sends the option in the body, and other clients send it in the URL.
        dry_run = call.request.query.get("dryRun") == "All" or bool(options.get("dryRun"))
        if call.namespace in self.terminating:
            raise namespace_terminating(PODS, call.name, call.namespace)
        pod = self.server.get(PODS, call.name, namespace=call.namespace)
        for refusal, when in self._denials:
            if when(pod):
                raise refusal
        if not _unprotected(pod):
            self._ask_budgets(pod, dry_run=dry_run)
        # The real server checks the UID precondition after the PDB (seen on 1.20). A request for a pod that has been
        # replaced under the same name therefore still uses up an allowed disruption.
        wanted, uid = (options.get("preconditions") or {}).get("uid"), pod["metadata"]["uid"]
        if wanted is not None and wanted != uid:
            why = f"Precondition failed: UID in precondition: {wanted}, UID in object meta: {uid}"
            raise conflict(PODS, call.name, why)
        if not dry_run:
            self.server.delete(PODS, call.name, namespace=call.namespace)
            self.evicted.append(f"{call.namespace}/{call.name}")
        return 201, {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201}

    def _check_body(self, call: SubresourceCall) -> Mapping[str, Any]:
        body = call.body
        if not isinstance(body, Mapping):
            raise StatusError(400, "BadRequest", "the body is not an Eviction")
        version = f"policy/{self.budgets.version}"
        understood = {version, "policy/v1beta1"}  # newer servers still accept v1beta1
        if (body.get("apiVersion") or version) not in understood:
            said = body.get("apiVersion")
            text = f"the API version in the data ({said}) does not match the expected API version ({version})"
            raise StatusError(400, "BadRequest", text)
        if (name := (body.get("metadata") or {}).get("name")) not in (None, call.name):
            text = f"name in URL does not match name in Eviction object: {name}"
            raise StatusError(400, "BadRequest", text)
        return body

    def _ask_budgets(self, pod: Mapping[str, Any], *, dry_run: bool) -> None:
        meta = pod["metadata"]
        stored = self.server.objects(self.budgets, namespace=meta["namespace"])
        found = [budget for budget in stored if _selects(budget, meta.get("labels") or {}, self.budgets.version)]
        if len(found) > 1:
            raise StatusError(500, "", _SEVERAL)
        if not found or _spares_unready(found[0], pod):
            return
        budget = found[0]
        name, status = budget["metadata"]["name"], budget.get("status") or {}
        allowed, disrupted = status.get("disruptionsAllowed", 0), status.get("disruptedPods") or {}
        if status.get("observedGeneration", 0) < budget["metadata"].get("generation", 0):
            # Kubernetes 1.20 sends neither the Retry-After header nor `retryAfterSeconds`.
            retry = None if self.budgets.version == "v1beta1" else _RETRY
            _too_many_requests(f"The disruption budget {name} is still being processed by the server.", retry)
        if allowed < 0:
            _forbidden(self.budgets, name, "pdb disruptions allowed is negative")
        if len(disrupted) > 2000:
            _forbidden(
                self.budgets, name, "DisruptedPods map too big - too many evictions not confirmed by PDB controller"
            )
        if allowed == 0:
            needed, healthy = status.get("desiredHealthy", 0), status.get("currentHealthy", 0)
            _too_many_requests(f"The disruption budget {name} needs {needed} healthy pods and has {healthy} currently")
        if not dry_run:
            change = {"disruptionsAllowed": allowed - 1, "disruptedPods": {meta["name"]: "2026-01-01T00:00:00Z"}}
            self.server.patch(self.budgets, name, {"status": change}, namespace=meta["namespace"])


def budget(
    name: str,
    match_labels: Mapping[str, str],
    *,
    allowed: int,
    healthy: int = 2,
    expected: int | None = None,
    namespace: str = "default",
) -> dict[str, Any]:
    """Build a PodDisruptionBudget (PDB) with an up-to-date status, to pass to `server.create(BUDGETS, ...)`.

    Args:
        name: The PDB's name.
        match_labels: The labels of the pods that the PDB selects.
        allowed: The number of evictions that the PDB currently allows (`disruptionsAllowed`).
        healthy: The number of healthy pods (`currentHealthy`). `minAvailable` is set to `healthy - allowed`.
        expected: The total number of pods (`expectedPods`). The default is `healthy`, plus one if `allowed` is 0,
            which describes a PDB that will allow an eviction once its missing pod is ready. With `allowed=0` and
            `expected=healthy`, the PDB can never allow an eviction, and a drain tries each of its pods immediately.
        namespace: The PDB's namespace.

    Returns:
        The PDB as a dict.
    """
    if expected is None:
        expected = healthy + (allowed == 0)
    return {
        "metadata": {"name": name, "namespace": namespace},
        "spec": {
            "minAvailable": healthy - allowed,
            "selector": {"matchLabels": dict(match_labels)},
        },
        "status": {
            "observedGeneration": 1,
            "disruptionsAllowed": allowed,
            "currentHealthy": healthy,
            "desiredHealthy": healthy - allowed,
            "expectedPods": expected,
        },
    }


def _unprotected(pod: Mapping[str, Any]) -> bool:
    phase = (pod.get("status") or {}).get("phase")
    return phase in ("Pending", "Succeeded", "Failed") or bool(pod["metadata"].get("deletionTimestamp"))


def _spares_unready(budget: Mapping[str, Any], pod: Mapping[str, Any]) -> bool:
    conditions = (pod.get("status") or {}).get("conditions") or []
    if any(one.get("type") == "Ready" and one.get("status") == "True" for one in conditions):
        return False
    if not conditions:
        return False  # tests often omit the conditions, and such a pod counts as ready
    status = budget.get("status") or {}
    healthy, desired = status.get("currentHealthy", 0), status.get("desiredHealthy", 0)
    return budget["spec"].get("unhealthyPodEvictionPolicy") == "AlwaysAllow" or bool(healthy >= desired > 0)


def _selects(budget: Mapping[str, Any], labels: Mapping[str, str], version: str) -> bool:
    selector = budget["spec"].get("selector")
    if selector is None:
        return False
    try:
        text = selector_text({name: selector.get(name) or {} for name in ("matchLabels", "matchExpressions")})
    except KeyError:
        return False  # an invalid selector matches no pod
    # An empty selector matches every pod in policy/v1, and no pod in policy/v1beta1.
    return bool(text or version != "v1beta1") and compile_label_selector(text)(labels)


def _too_many_requests(cause: str, retry_after: int | None = None) -> NoReturn:
    more = {} if retry_after is None else {"retryAfterSeconds": retry_after}
    headers = {} if retry_after is None else {"Retry-After": str(retry_after)}
    causes = [{"reason": "DisruptionBudget", "message": cause}]
    raise StatusError(429, "TooManyRequests", _TOO_MANY, details={"causes": causes, **more}, headers=headers)


def _forbidden(resource: Resource, name: str, why: str) -> NoReturn:
    text = f'{group_resource(resource)} "{name}" is forbidden: {why}'
    raise StatusError(403, "Forbidden", text, details=details(resource, name, kind="poddisruptionbudget"))
