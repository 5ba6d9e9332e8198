"""
Go type details that appear in type errors but not in JSON: embedded structs and named string types.

`tables/named_texts.json` has one row per struct, with its fields as `name:type`. Source: k8s.io/api.
"""

import functools
from collections.abc import Mapping
from pathlib import Path

import orjson

_REFERENCE = {"LocalObjectReference": ("name",)}
_DEVICES = {"DeviceConfiguration": ("opaque",)}
_NAMED: Mapping[str, Mapping[str, tuple[str, ...]]] = {
    "v1.Probe": {"ProbeHandler": ("exec", "httpGet", "tcpSocket", "grpc")},
    "v1.IngressRule": {"IngressRuleValue": ("http",)},
    "v1.ConfigMapVolumeSource": _REFERENCE,
    "v1.ConfigMapProjection": _REFERENCE,
    "v1.ConfigMapEnvSource": _REFERENCE,
    "v1.ConfigMapKeySelector": _REFERENCE,
    "v1.SecretProjection": _REFERENCE,
    "v1.SecretEnvSource": _REFERENCE,
    "v1.SecretKeySelector": _REFERENCE,
    "v1.DeviceClassConfiguration": _DEVICES,
    "v1.DeviceClaimConfiguration": _DEVICES,
    "v1.DeviceAllocationConfiguration": _DEVICES,
}
"""For each struct, its embedded structs and their fields."""
_OWN: Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]] = {
    "v1.Volume": (("VolumeSource",), ("name",)),
    "v1.EphemeralContainer": (("EphemeralContainerCommon",), ("targetContainerName",)),
    "v1.RuleWithOperations": (("Rule",), ("operations",)),
    "v1.PersistentVolumeSpec": (
        ("PersistentVolumeSource",),
        (
            "capacity", "accessModes", "claimRef", "persistentVolumeReclaimPolicy", "storageClassName", "mountOptions",
            "volumeMode", "nodeAffinity", "volumeAttributesClassName",
        ),
    ),
}  # fmt: skip
"""Structs whose fields mostly belong to one embedded struct: that struct's name, and the fields outside it."""


def embedding(owner: str, name: str) -> tuple[str, ...]:
    """Return the embedded structs between `owner` (such as `v1.Volume`) and its field, outermost first."""
    if owner == "v1.NamedRuleWithOperations" and name != "resourceNames":
        return "RuleWithOperations", *embedding("v1.RuleWithOperations", name)
    inner, own = _OWN.get(owner, ((), ()))
    if inner and name not in own:
        return inner
    return tuple(struct for struct, fields in _NAMED.get(owner, {}).items() if name in fields)


@functools.cache
def _named_texts() -> dict[str, str]:
    rows: dict[str, str] = orjson.loads((Path(__file__).parents[1] / "tables" / "named_texts.json").read_bytes())
    return rows


def string_type(owner: str, name: str) -> str:
    """Return the Go type of a string field or of a string list's items: usually `string`, or e.g. `v1.Capability`."""
    fields = dict(field.split(":") for field in _named_texts().get(owner, "").split())
    return fields.get(name, "string")
