"""A `Resource` constant for every stable built-in kind that can be listed, such as `PODS` and `DEPLOYMENTS`.

Each name is the kind's plural in upper snake case. A constant equals the `Resource` that you would construct or parse for
the same API path, so the two share one informer. A constant names the stable version of its API, which an older cluster
may not serve yet. For a custom resource, or for an alpha or beta API, construct a `Resource` yourself.
"""

from typing import Final

from informer._core.resource import Resource

__all__ = [
    "API_SERVICES",
    "CERTIFICATE_SIGNING_REQUESTS",
    "CLUSTER_ROLES",
    "CLUSTER_ROLE_BINDINGS",
    "CLUSTER_TRUST_BUNDLES",
    "COMPONENT_STATUSES",
    "CONFIG_MAPS",
    "CONTROLLER_REVISIONS",
    "CRON_JOBS",
    "CSI_DRIVERS",
    "CSI_NODES",
    "CSI_STORAGE_CAPACITIES",
    "CUSTOM_RESOURCE_DEFINITIONS",
    "DAEMON_SETS",
    "DEPLOYMENTS",
    "DEVICE_CLASSES",
    "DEVICE_TAINT_RULES",
    "ENDPOINTS",
    "ENDPOINT_SLICES",
    "EVENTS",
    "EVENTS_K8S_IO",
    "FLOW_SCHEMAS",
    "HORIZONTAL_POD_AUTOSCALERS",
    "INGRESSES",
    "INGRESS_CLASSES",
    "IP_ADDRESSES",
    "JOBS",
    "LEASES",
    "LIMIT_RANGES",
    "MUTATING_ADMISSION_POLICIES",
    "MUTATING_ADMISSION_POLICY_BINDINGS",
    "MUTATING_WEBHOOK_CONFIGURATIONS",
    "NAMESPACES",
    "NETWORK_POLICIES",
    "NODES",
    "PERSISTENT_VOLUMES",
    "PERSISTENT_VOLUME_CLAIMS",
    "PODS",
    "POD_CERTIFICATE_REQUESTS",
    "POD_DISRUPTION_BUDGETS",
    "POD_TEMPLATES",
    "PRIORITY_CLASSES",
    "PRIORITY_LEVEL_CONFIGURATIONS",
    "REPLICATION_CONTROLLERS",
    "REPLICA_SETS",
    "RESOURCE_CLAIMS",
    "RESOURCE_CLAIM_TEMPLATES",
    "RESOURCE_QUOTAS",
    "RESOURCE_SLICES",
    "ROLES",
    "ROLE_BINDINGS",
    "RUNTIME_CLASSES",
    "SECRETS",
    "SERVICES",
    "SERVICE_ACCOUNTS",
    "SERVICE_CIDRS",
    "STATEFUL_SETS",
    "STORAGE_CLASSES",
    "STORAGE_VERSION_MIGRATIONS",
    "VALIDATING_ADMISSION_POLICIES",
    "VALIDATING_ADMISSION_POLICY_BINDINGS",
    "VALIDATING_WEBHOOK_CONFIGURATIONS",
    "VOLUME_ATTACHMENTS",
    "VOLUME_ATTRIBUTES_CLASSES",
]

# The core group
COMPONENT_STATUSES: Final = Resource("", "v1", "componentstatuses", kind="ComponentStatus", namespaced=False)
"""Deprecated by Kubernetes. It can be listed but not watched, so it works with `scan` and not with an informer."""
CONFIG_MAPS: Final = Resource("", "v1", "configmaps", kind="ConfigMap")
ENDPOINTS: Final = Resource("", "v1", "endpoints", kind="Endpoints")
EVENTS: Final = Resource("", "v1", "events", kind="Event")
LIMIT_RANGES: Final = Resource("", "v1", "limitranges", kind="LimitRange")
NAMESPACES: Final = Resource("", "v1", "namespaces", kind="Namespace", namespaced=False)
NODES: Final = Resource("", "v1", "nodes", kind="Node", namespaced=False)
PERSISTENT_VOLUMES: Final = Resource("", "v1", "persistentvolumes", kind="PersistentVolume", namespaced=False)
PERSISTENT_VOLUME_CLAIMS: Final = Resource("", "v1", "persistentvolumeclaims", kind="PersistentVolumeClaim")
PODS: Final = Resource("", "v1", "pods", kind="Pod")
POD_TEMPLATES: Final = Resource("", "v1", "podtemplates", kind="PodTemplate")
REPLICATION_CONTROLLERS: Final = Resource("", "v1", "replicationcontrollers", kind="ReplicationController")
RESOURCE_QUOTAS: Final = Resource("", "v1", "resourcequotas", kind="ResourceQuota")
SECRETS: Final = Resource("", "v1", "secrets", kind="Secret", sensitive=True)
SERVICES: Final = Resource("", "v1", "services", kind="Service")
SERVICE_ACCOUNTS: Final = Resource("", "v1", "serviceaccounts", kind="ServiceAccount")

# admissionregistration.k8s.io
MUTATING_ADMISSION_POLICIES: Final = Resource(
    "admissionregistration.k8s.io", "v1", "mutatingadmissionpolicies", kind="MutatingAdmissionPolicy", namespaced=False
)
MUTATING_ADMISSION_POLICY_BINDINGS: Final = Resource(
    "admissionregistration.k8s.io",
    "v1",
    "mutatingadmissionpolicybindings",
    kind="MutatingAdmissionPolicyBinding",
    namespaced=False,
)
MUTATING_WEBHOOK_CONFIGURATIONS: Final = Resource(
    "admissionregistration.k8s.io",
    "v1",
    "mutatingwebhookconfigurations",
    kind="MutatingWebhookConfiguration",
    namespaced=False,
)
VALIDATING_ADMISSION_POLICIES: Final = Resource(
    "admissionregistration.k8s.io",
    "v1",
    "validatingadmissionpolicies",
    kind="ValidatingAdmissionPolicy",
    namespaced=False,
)
VALIDATING_ADMISSION_POLICY_BINDINGS: Final = Resource(
    "admissionregistration.k8s.io",
    "v1",
    "validatingadmissionpolicybindings",
    kind="ValidatingAdmissionPolicyBinding",
    namespaced=False,
)
VALIDATING_WEBHOOK_CONFIGURATIONS: Final = Resource(
    "admissionregistration.k8s.io",
    "v1",
    "validatingwebhookconfigurations",
    kind="ValidatingWebhookConfiguration",
    namespaced=False,
)

# apiextensions.k8s.io
CUSTOM_RESOURCE_DEFINITIONS: Final = Resource(
    "apiextensions.k8s.io", "v1", "customresourcedefinitions", kind="CustomResourceDefinition", namespaced=False
)

# apiregistration.k8s.io
API_SERVICES: Final = Resource("apiregistration.k8s.io", "v1", "apiservices", kind="APIService", namespaced=False)

# apps
CONTROLLER_REVISIONS: Final = Resource("apps", "v1", "controllerrevisions", kind="ControllerRevision")
DAEMON_SETS: Final = Resource("apps", "v1", "daemonsets", kind="DaemonSet")
DEPLOYMENTS: Final = Resource("apps", "v1", "deployments", kind="Deployment")
REPLICA_SETS: Final = Resource("apps", "v1", "replicasets", kind="ReplicaSet")
STATEFUL_SETS: Final = Resource("apps", "v1", "statefulsets", kind="StatefulSet")

# autoscaling
HORIZONTAL_POD_AUTOSCALERS: Final = Resource(
    "autoscaling", "v2", "horizontalpodautoscalers", kind="HorizontalPodAutoscaler"
)

# batch
CRON_JOBS: Final = Resource("batch", "v1", "cronjobs", kind="CronJob")
JOBS: Final = Resource("batch", "v1", "jobs", kind="Job")

# certificates.k8s.io
CERTIFICATE_SIGNING_REQUESTS: Final = Resource(
    "certificates.k8s.io", "v1", "certificatesigningrequests", kind="CertificateSigningRequest", namespaced=False
)
CLUSTER_TRUST_BUNDLES: Final = Resource(
    "certificates.k8s.io", "v1", "clustertrustbundles", kind="ClusterTrustBundle", namespaced=False
)
POD_CERTIFICATE_REQUESTS: Final = Resource(
    "certificates.k8s.io", "v1", "podcertificaterequests", kind="PodCertificateRequest"
)

# coordination.k8s.io
LEASES: Final = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")

# discovery.k8s.io
ENDPOINT_SLICES: Final = Resource("discovery.k8s.io", "v1", "endpointslices", kind="EndpointSlice")

# events.k8s.io
EVENTS_K8S_IO: Final = Resource("events.k8s.io", "v1", "events", kind="Event")
"""The same objects as `EVENTS`, with the field names of the `events.k8s.io` API."""

# flowcontrol.apiserver.k8s.io
FLOW_SCHEMAS: Final = Resource("flowcontrol.apiserver.k8s.io", "v1", "flowschemas", kind="FlowSchema", namespaced=False)
PRIORITY_LEVEL_CONFIGURATIONS: Final = Resource(
    "flowcontrol.apiserver.k8s.io",
    "v1",
    "prioritylevelconfigurations",
    kind="PriorityLevelConfiguration",
    namespaced=False,
)

# networking.k8s.io
IP_ADDRESSES: Final = Resource("networking.k8s.io", "v1", "ipaddresses", kind="IPAddress", namespaced=False)
INGRESSES: Final = Resource("networking.k8s.io", "v1", "ingresses", kind="Ingress")
INGRESS_CLASSES: Final = Resource("networking.k8s.io", "v1", "ingressclasses", kind="IngressClass", namespaced=False)
NETWORK_POLICIES: Final = Resource("networking.k8s.io", "v1", "networkpolicies", kind="NetworkPolicy")
SERVICE_CIDRS: Final = Resource("networking.k8s.io", "v1", "servicecidrs", kind="ServiceCIDR", namespaced=False)

# node.k8s.io
RUNTIME_CLASSES: Final = Resource("node.k8s.io", "v1", "runtimeclasses", kind="RuntimeClass", namespaced=False)

# policy
POD_DISRUPTION_BUDGETS: Final = Resource("policy", "v1", "poddisruptionbudgets", kind="PodDisruptionBudget")

# rbac.authorization.k8s.io
CLUSTER_ROLES: Final = Resource("rbac.authorization.k8s.io", "v1", "clusterroles", kind="ClusterRole", namespaced=False)
CLUSTER_ROLE_BINDINGS: Final = Resource(
    "rbac.authorization.k8s.io", "v1", "clusterrolebindings", kind="ClusterRoleBinding", namespaced=False
)
ROLES: Final = Resource("rbac.authorization.k8s.io", "v1", "roles", kind="Role")
ROLE_BINDINGS: Final = Resource("rbac.authorization.k8s.io", "v1", "rolebindings", kind="RoleBinding")

# resource.k8s.io
DEVICE_CLASSES: Final = Resource("resource.k8s.io", "v1", "deviceclasses", kind="DeviceClass", namespaced=False)
DEVICE_TAINT_RULES: Final = Resource(
    "resource.k8s.io", "v1", "devicetaintrules", kind="DeviceTaintRule", namespaced=False
)
RESOURCE_CLAIMS: Final = Resource("resource.k8s.io", "v1", "resourceclaims", kind="ResourceClaim")
RESOURCE_CLAIM_TEMPLATES: Final = Resource(
    "resource.k8s.io", "v1", "resourceclaimtemplates", kind="ResourceClaimTemplate"
)
RESOURCE_SLICES: Final = Resource("resource.k8s.io", "v1", "resourceslices", kind="ResourceSlice", namespaced=False)

# scheduling.k8s.io
PRIORITY_CLASSES: Final = Resource("scheduling.k8s.io", "v1", "priorityclasses", kind="PriorityClass", namespaced=False)

# storage.k8s.io
CSI_DRIVERS: Final = Resource("storage.k8s.io", "v1", "csidrivers", kind="CSIDriver", namespaced=False)
CSI_NODES: Final = Resource("storage.k8s.io", "v1", "csinodes", kind="CSINode", namespaced=False)
CSI_STORAGE_CAPACITIES: Final = Resource("storage.k8s.io", "v1", "csistoragecapacities", kind="CSIStorageCapacity")
STORAGE_CLASSES: Final = Resource("storage.k8s.io", "v1", "storageclasses", kind="StorageClass", namespaced=False)
VOLUME_ATTACHMENTS: Final = Resource(
    "storage.k8s.io", "v1", "volumeattachments", kind="VolumeAttachment", namespaced=False
)
VOLUME_ATTRIBUTES_CLASSES: Final = Resource(
    "storage.k8s.io", "v1", "volumeattributesclasses", kind="VolumeAttributesClass", namespaced=False
)

# storagemigration.k8s.io
STORAGE_VERSION_MIGRATIONS: Final = Resource(
    "storagemigration.k8s.io", "v1", "storageversionmigrations", kind="StorageVersionMigration", namespaced=False
)
