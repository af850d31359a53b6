"""`Resource`, which identifies a kind of object by API group, version and plural, and builds its URL paths."""

import re
from typing import Self
from urllib.parse import quote

from attrs import field, frozen

from informer._core.arguments import describe_argument, plain_string, require_string

# The built-in kinds by API group, including those of alpha and removed versions. A star marks a cluster-scoped kind.
_BUILT_IN = {
    "": "Binding *ComponentStatus ConfigMap Endpoints Event LimitRange *Namespace *Node *PersistentVolume "
    "PersistentVolumeClaim Pod PodTemplate ReplicationController ResourceQuota Secret Service ServiceAccount",
    "admissionregistration.k8s.io": "*MutatingAdmissionPolicy *MutatingAdmissionPolicyBinding *MutatingWebhookConfiguration "
    "*ValidatingAdmissionPolicy *ValidatingAdmissionPolicyBinding *ValidatingWebhookConfiguration",
    "apiextensions.k8s.io": "*CustomResourceDefinition",
    "apiregistration.k8s.io": "*APIService",
    "apps": "ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet",
    "authentication.k8s.io": "*SelfSubjectReview *TokenReview",
    "authorization.k8s.io": "LocalSubjectAccessReview *SelfSubjectAccessReview *SelfSubjectRulesReview *SubjectAccessReview",
    "autoscaling": "HorizontalPodAutoscaler",
    "batch": "CronJob Job",
    "certificates.k8s.io": "*CertificateSigningRequest *ClusterTrustBundle PodCertificateRequest",
    "coordination.k8s.io": "Lease LeaseCandidate",
    "discovery.k8s.io": "EndpointSlice",
    "events.k8s.io": "Event",
    "extensions": "Ingress",
    "flowcontrol.apiserver.k8s.io": "*FlowSchema *PriorityLevelConfiguration",
    "internal.apiserver.k8s.io": "*StorageVersion",
    "lifecycle.k8s.io": "Eviction EvictionRequest",
    "networking.k8s.io": "*ClusterCIDR *IPAddress Ingress *IngressClass NetworkPolicy *ServiceCIDR",
    "node.k8s.io": "*RuntimeClass",
    "policy": "PodDisruptionBudget *PodSecurityPolicy",
    "rbac.authorization.k8s.io": "*ClusterRole *ClusterRoleBinding Role RoleBinding",
    "resource.k8s.io": "*DeviceClass *DeviceTaintRule ResourceClaim ResourceClaimTemplate *ResourceClass "
    "*ResourcePoolStatusRequest *ResourceSlice",
    "scheduling.k8s.io": "CompositePodGroup PodGroup *PriorityClass Workload",
    "storage.k8s.io": "*CSIDriver *CSINode CSIStorageCapacity *StorageClass *VolumeAttachment *VolumeAttributesClass",
    "storagemigration.k8s.io": "*StorageVersionMigration",
}

_LABEL = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
_VERSION = re.compile(r"v[0-9]+((alpha|beta)[0-9]+)?")


def singular(plural: str) -> str:
    """Return the singular of a plural by the rules of English, such as `policy`, `ingress` or `lease`."""
    return re.sub(r"(?:(?<=ss|sh|ox)e|(?<=status)e)?s$", "", re.sub(r"ies$", "y", plural))


def built_in_kind(resource: Resource) -> str:
    """Return the kind of a built-in resource, or an empty string for any other resource."""
    return _table_entry(resource.group, resource.plural).removeprefix("*")


def _table_entry(group: str, plural: str) -> str:
    names = (singular(plural), plural)  # The kind Endpoints is itself a plural.
    return next((entry for entry in _BUILT_IN.get(group, "").split() if entry.removeprefix("*").lower() in names), "")


def require_resource(value: object) -> None:
    """Raise a TypeError that shows what to write instead, unless the value is a `Resource`."""
    if not isinstance(value, Resource):
        raise TypeError(
            f"resource must be a Resource, not {describe_argument(value)}; to create one from a name, use Resource.parse('pods.v1')"
        )


def is_namespace_name(name: str) -> bool:
    """Return whether a namespace can have this name."""
    return _LABEL.fullmatch(name) is not None


def require_namespace(value: object) -> None:
    """Reject a value that cannot be the name of one namespace. None and `""` stand for all namespaces.

    The API server does not check this. It returns an empty list for a namespace such as `def*`, and the cache would
    treat that list as complete.

    Raises:
        ValueError: The value is not an RFC 1123 label, which every namespace name is.
        TypeError: The value is not a string, for example a list of names.
    """
    several = (
        "for several namespaces, pass namespace=['a', 'b'] to factory.informer(), or create one informer for each"
        " (docs/informer.md)"
    )
    if value is not None and not isinstance(value, str):
        raise TypeError(
            f"namespace must be the name of one namespace, or None for all, not {describe_argument(value)}; {several}"
        )
    if value and not is_namespace_name(value):
        raise ValueError(
            f"namespace {value!r:.200} is not a valid namespace name (at most 63 lower-case letters, digits and '-'),"
            f" and patterns are not supported; {several}"
        )


@frozen
class Resource:
    """An API resource, identified by its group, version and plural.

    `informer.resources` has constants for the built-in resources. Two resources are equal if all their attributes
    except `kind` are equal.

    Attributes:
        group: The API group, or `""` for the core group.
        version: The API version, such as `v1` or `v1beta1`.
        plural: The lower-case plural that appears in URL paths, such as `nodepools`.
        kind: The kind, such as `NodePool`. It is optional: where a kind is needed, it is looked up by API discovery.
        namespaced: False for a cluster-scoped resource.
        sensitive: Whether the library keeps the objects' values out of its logs, the quarantine and metrics. It is
            always true for core Secrets. docs/degraded-mode.md lists the limits, under "Sensitive values".

    Raises:
        ValueError: The version or plural is empty, or a part is not a lower-case name that can appear in a URL path.
    """

    group: str
    version: str
    plural: str
    kind: str = field(kw_only=True, default="", eq=False)
    namespaced: bool = field(kw_only=True, default=True)
    sensitive: bool = field(kw_only=True, default=False)

    def __attrs_post_init__(self) -> None:
        for part in ("group", "version", "plural", "kind"):
            object.__setattr__(self, part, plain_string(getattr(self, part)))
        for part, text in (("group", self.group or "core"), ("version", self.version), ("plural", self.plural)):
            require_string(part, text)
            if text in {"", ".", ".."} or text != quote(text.lower(), safe=""):
                msg = f"{part} {text!r} of a Resource must be a plain lower-case name, such as 'nodepools'"
                raise ValueError(msg)
        if (self.group, self.plural) == ("", "secrets"):
            object.__setattr__(self, "sensitive", True)  # A caller cannot turn this off for core Secrets.

    def __hash__(self) -> int:
        return hash(self.plural)  # It nearly always differs, and each write looks up dozens of keys with a resource.

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse kubectl's fully qualified form `plural.version.group`, such as `deployments.v1.apps` or `pods.v1`.

        Built-in cluster-scoped resources are recognized, and every other resource is assumed to be namespaced. For a
        cluster-scoped custom resource, use the constructor with `namespaced=False`. Also use the constructor if the
        version does not look like `v1` or `v2beta1`.

        Args:
            text: The name. The core group is omitted.

        Raises:
            ValueError: The name has no version, as in `deployments.apps`.
        """
        require_string("text", text)
        plural, _, rest = text.partition(".")
        version, _, group = rest.partition(".")
        if not plural or not _VERSION.fullmatch(version):
            msg = f"{text!r} does not name a resource; write plural.version.group, such as 'pods.v1' or 'deployments.v1.apps'"
            raise ValueError(msg)
        return cls(group, version, plural, namespaced=not _table_entry(group, plural).startswith("*"))

    def __str__(self) -> str:
        return ".".join(part for part in (self.plural, self.version, self.group) if part)

    @property
    def api_version(self) -> str:
        """The `apiVersion` of the resource's objects, such as `apps/v1`, or `v1` for the core group."""
        return f"{self.group}/{self.version}" if self.group else self.version

    def path(self, namespace: str | None = None, name: str | None = None) -> str:
        """Return the URL path of the resource's collection, or of one object.

        Args:
            namespace: The namespace. Omit it for all namespaces, and for a cluster-scoped resource.
            name: The name of an object. Omit it for the collection.

        Raises:
            ValueError: The namespace or name is invalid, or a namespace is given for a cluster-scoped resource.
            TypeError: The namespace is not a string.
        """
        if name is not None:
            require_string("name", name)
        require_namespace(namespace)
        # URL normalization removes "." and "..", so each of these names would address a collection and not an object. A
        # DELETE would then delete every object in it.
        if name in {"", ".", ".."}:
            raise ValueError(f"{name!r} is not a valid object name")
        if namespace and not self.namespaced:
            msg = f"{self} is cluster-scoped, so it takes no namespace; omit {namespace!r}"
            raise ValueError(msg)
        parts = ["/api" if not self.group else f"/apis/{self.group}", self.version]
        if namespace:
            parts += ["namespaces", namespace]
        parts.append(self.plural)
        if name is not None:
            parts.append(quote(name, safe=":"))
        return "/".join(parts)
