"""The fields of the Kubernetes clients' classes that hold a quantity, and how they are read.

The clients declare a quantity as `str`, because the API server always returns a string for a built-in kind. A custom
resource is stored as it was typed, so its pod template can have `cpu: 0.5`, which is just as valid.
"""

import re

import msgspec

# The JSON keys that `/openapi/v2` declares as a Quantity, or as a list or map of them. The clients' classes do not
# record that. The table has the fields of two versions: Kubernetes 1.34, and version 37 of the clients. It omits the
# alpha and beta fields that only older clients have, including those of autoscaling/v2beta1.
_KEYS_BY_CLASS = {
    "CSIStorageCapacity": {"capacity", "maximumVolumeSize"},
    "CapacityRequestPolicy": {"default", "validValues"},
    "CapacityRequestPolicyRange": {"max", "min", "step"},
    "CapacityRequirements": {"requests"},
    "ContainerStatus": {"allocatedResources"},
    "Counter": {"value"},
    "DeviceCapacity": {"value"},
    "DeviceRequestAllocationResult": {"consumedCapacity"},
    "EmptyDirVolumeSource": {"sizeLimit"},
    "HPAScalingRules": {"tolerance"},
    "LimitRangeItem": {"default", "defaultRequest", "max", "maxLimitRequestRatio", "min"},
    "MetricTarget": {"averageValue", "value"},
    "MetricValueStatus": {"averageValue", "value"},
    "NodeAllocatableMappedResources": {"quantity"},
    "NodeAllocatableMapping": {"capacityMultiplier", "deviceMultiplier"},
    "NodeAllocatableOverhead": {"perContainer", "perPod"},
    "NodeAllocatableOverheadResources": {"perContainer", "perPod"},
    "NodeStatus": {"allocatable", "capacity"},
    "Overhead": {"podFixed"},
    "PersistentVolumeClaimStatus": {"allocatedResources", "capacity"},
    "PersistentVolumeSpec": {"capacity"},
    "PodSpec": {"overhead"},
    "PodStatus": {"allocatedResources"},
    "ResourceFieldSelector": {"divisor"},
    "ResourceQuotaSpec": {"hard"},
    "ResourceQuotaStatus": {"hard", "used"},
    "ResourceRequirements": {"limits", "requests"},
    "ShareableCapacityStatus": {"available", "consumed", "total"},
    "VolumeResourceRequirements": {"limits", "requests"},
}
_API_VERSION = re.compile(r"^V\d+(?:(?:alpha|beta)\d+)?")
_decode_string = msgspec.json.Decoder(str).decode


class QuantityText:
    """The type hint that replaces `str` for a quantity. It is only a marker, and the values are ordinary strings."""


def quantity_keys(cls: type) -> set[str]:
    """Return the JSON keys that hold quantities in a client's class, such as `V1PodSpec`, or in a subclass of one."""
    names = [_API_VERSION.sub("", base.__name__) for base in cls.__mro__]
    return {key for name in names for key in _KEYS_BY_CLASS.get(name, ())}


def decode_quantity_text(raw: bytes) -> str:
    """Return the literal of a JSON number, which a float could round. Decode anything else as a string."""
    is_number = raw.removeprefix(b"-")[:1].isdigit()
    return raw.decode() if is_number else _decode_string(raw)
