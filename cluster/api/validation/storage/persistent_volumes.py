"""
Validation of PersistentVolumes.

Source: k8s.io/kubernetes, pkg/apis/core/validation.
"""

import posixpath

from cluster.api.internal_types import difference, shown
from cluster.api.storage.local_volumes import host_of_volume, is_local
from cluster.api.storage.replicas import is_replicated
from cluster.api.validation.pods.scheduling import validate_node_selector
from cluster.api.validation.rules import (
    IMMUTABLE,
    Errors,
    immutable,
    listed,
    mapping,
    named,
    one_of,
    positive_quantity,
    quantity,
    text,
)
from cluster.api.validation.storage.persistent_claims import check_access_modes
from cluster.api.validation.storage.volumes import MORE_THAN_ONE, check_source, csi_driver, iscsi, no_backsteps
from cluster.machinery import field_errors, names
from cluster.machinery.field_errors import FieldError
from cluster.machinery.objects import Object

_EXPANDS_WITH = "controllerExpandSecretRef"
"""The only CSI source field that may be added after creation, to enable expansion."""
_CSI_SECRETS = ("controllerPublishSecretRef", _EXPANDS_WITH, "nodePublishSecretRef", "nodeExpandSecretRef")
_SOURCES = (
    "hostPath", "gcePersistentDisk", "awsElasticBlockStore", "glusterfs", "flocker", "nfs", "rbd", "quobyte", "cephfs",
    "iscsi", "cinder", "fc", "flexVolume", "azureFile", "vsphereVolume", "photonPersistentDisk", "portworxVolume",
    "azureDisk", "scaleIO", "local", "storageos", "csi",
)  # fmt: skip
"""In upstream's order: if two sources are set, the later one is reported as forbidden."""
_OF_SECRETS = {"iscsi": ("name",), "cinder": ("namespace",), "storageos": ("namespace",)}
"""The secretRef fields that a PersistentVolume requires but an inline volume does not."""
_RENAMED_LABELS = {
    "failure-domain.beta.kubernetes.io/zone": "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region": "topology.kubernetes.io/region",
    "beta.kubernetes.io/os": "kubernetes.io/os",
    "beta.kubernetes.io/arch": "kubernetes.io/arch",
    "beta.kubernetes.io/instance-type": "node.kubernetes.io/instance-type",
}


def validate_volume(volume: Object) -> Errors:
    spec = mapping(volume, "spec")
    modes = listed(spec, "accessModes")
    errors = [] if modes else [field_errors.required("spec.accessModes")]
    errors += check_access_modes("spec.accessModes", modes)
    capacity = spec.get("capacity")
    if not capacity:
        errors.append(field_errors.required("spec.capacity"))
    if not capacity or "storage" not in capacity or len(capacity) > 1:
        errors.append(
            field_errors.not_supported(
                "spec.capacity", None if capacity is None else dict(sorted(capacity.items())), ("storage",)
            )
        )
    for name, amount in sorted((capacity or {}).items()):
        path = f"spec.capacity[{name}]"
        if quantity(path, amount)[0] < 0:
            detail = "must be a valid resource quantity"
            errors.append(field_errors.invalid(path, int(quantity(path, amount)[0]), detail))
        errors += positive_quantity(path, amount)
    policy = text(spec, "persistentVolumeReclaimPolicy")
    if policy:
        errors += one_of("spec.persistentVolumeReclaimPolicy", policy, ("Delete", "Recycle", "Retain"))
    if (affinity := spec.get("nodeAffinity")) is not None:
        if (required := affinity.get("required")) is not None:
            errors += validate_node_selector("spec.nodeAffinity.required", required)
        else:
            detail = "must specify required node constraints"
            errors.append(field_errors.required("spec.nodeAffinity.required", detail))
    errors += _check_volume_source(spec)
    location = text(mapping(spec, "hostPath"), "path")
    if location and posixpath.normpath(location) == "/" and policy == "Recycle":
        detail = "may not be 'recycle' for a hostPath mount of '/'"
        errors.append(field_errors.forbidden("spec.persistentVolumeReclaimPolicy", detail))
    if name := text(spec, "storageClassName"):
        errors += named("spec.storageClassName", name, names.dns_subdomain)
    if (mode := spec.get("volumeMode")) is not None:
        errors += one_of("spec.volumeMode", mode, ("Block", "Filesystem"))
    return errors + _check_attributes_class(spec)


def _check_attributes_class(spec: Object) -> Errors:
    chosen = spec.get("volumeAttributesClassName")
    if chosen is None:
        return []
    path = "spec.volumeAttributesClassName"
    errors = (
        named(path, chosen, names.dns_subdomain)
        if chosen
        else [field_errors.required(path, "an empty string is disallowed")]
    )
    if spec.get("csi") is None:
        detail = "has to be specified when using volumeAttributesClassName"
        errors.append(field_errors.required("spec.csi", detail))
    return errors


def _check_volume_source(spec: Object) -> Errors:
    errors: Errors = []
    set_fields = [key for key in _SOURCES if spec.get(key) is not None]
    if not set_fields:
        return [field_errors.required("spec", "must specify a volume type")]
    for key in set_fields:
        if key != set_fields[0] and key != "flexVolume":
            errors.append(field_errors.forbidden(f"spec.{'cephFS' if key == 'cephfs' else key}", MORE_THAN_ONE))
        elif key == "local":
            errors += _check_local(spec, spec[key])
        elif key == "csi":
            errors += csi_driver("spec.csi.driver", text(spec[key], "driver")) + _check_csi("spec.csi", spec[key])
        elif key == "iscsi":
            errors += iscsi("spec.iscsi", spec[key], "must be valid format")
        else:
            errors += check_source("spec", {key: spec[key]})
        if key == set_fields[0] and (secret := spec[key].get("secretRef")) is not None:
            missing = [part for part in _OF_SECRETS.get(key, ()) if not text(secret, part)]
            errors += [field_errors.required(f"spec.{key}.secretRef.{part}") for part in missing]
    return errors


def _check_local(spec: Object, local: Object) -> Errors:
    location = text(local, "path")
    errors = no_backsteps("spec.local.path", location) if location else [field_errors.required("spec.local.path")]
    if spec.get("nodeAffinity") is None:
        errors.append(field_errors.required("spec.nodeAffinity", "Local volume requires node affinity"))
    return errors


def _check_csi(path: str, source: Object) -> Errors:
    errors = [] if text(source, "volumeHandle") else [field_errors.required(f"{path}.volumeHandle")]
    for key in _CSI_SECRETS:
        if (secret := source.get(key)) is not None:
            for part, check in (("name", names.dns_subdomain), ("namespace", names.dns_label)):
                value, field_path = text(secret, part), f"{path}.{key}.{part}"
                errors += named(field_path, value, check) if value else [field_errors.required(field_path)]
    return errors


def validate_inline_volume(path: str, spec: Object) -> Errors:
    """Validate an inline volume spec, which must be a CSI volume."""
    context = "in the context of inline volumes"
    errors = [
        field_errors.forbidden(f"{path}.{key}", f"may not be specified {context}")
        for key in ("claimRef", "capacity")
        if spec.get(key)
    ]
    if spec.get("csi") is None:
        errors.append(field_errors.required(f"{path}.csi", f"has to be specified {context}"))
    modes = listed(spec, "accessModes")
    errors += [] if modes else [field_errors.required(f"{path}.accessModes")]
    errors += check_access_modes(f"{path}.accessModes", modes)
    if text(spec, "persistentVolumeReclaimPolicy") not in ("", "Retain"):
        detail = f"may only be Retain {context}"
        errors.append(field_errors.forbidden(f"{path}.persistentVolumeReclaimPolicy", detail))
    if spec.get("nodeAffinity") is not None:
        errors.append(field_errors.forbidden(f"{path}.nodeAffinity", f"may not be specified {context}"))
    return errors + [
        FieldError(error.reason, path + error.field.removeprefix("spec"), error.message)
        for error in _check_volume_source(spec)
    ]


def validate_volume_update(new: Object, old: Object) -> Errors:
    errors = validate_volume(new) * 2  # upstream validates twice and reports each error twice
    new_spec, old_spec = mapping(new, "spec"), mapping(old, "spec")
    after, before = ({key: spec[key] for key in _SOURCES if spec.get(key)} for spec in (new_spec, old_spec))
    if mapping(before, "csi").get(_EXPANDS_WITH) is None and _EXPANDS_WITH in mapping(after, "csi"):
        after["csi"] = {key: value for key, value in after["csi"].items() if key != _EXPANDS_WITH}
    if after != before:
        changes = difference("core.PersistentVolumeSource", before, after)
        detail = f"spec.persistentvolumesource is immutable after creation\n{changes}"
        errors.append(field_errors.forbidden("spec.persistentvolumesource", detail))
    errors += immutable("volumeMode", new_spec.get("volumeMode"), old_spec.get("volumeMode"))
    follows_replica = is_replicated(old) and is_local(old) and host_of_volume(new)
    if old_spec.get("nodeAffinity") is not None and not follows_replica:
        errors += _check_affinity_update(new_spec.get("nodeAffinity"), old_spec["nodeAffinity"])
    chosen, current = new_spec.get("volumeAttributesClassName"), old_spec.get("volumeAttributesClassName")
    if chosen is None and current is not None:
        detail = "update from non-nil value to nil is forbidden"
        errors.append(field_errors.forbidden("spec.volumeAttributesClassName", detail))
    return errors


def _check_affinity_update(new: Object | None, old: Object) -> Errors:
    """Allow node affinity changes only from beta node labels to their GA replacements."""
    if new == old:
        return []
    terms, before = (listed(mapping(affinity or {}, "required"), "nodeSelectorTerms") for affinity in (new, old))
    renamed = [
        {
            **term,
            "matchExpressions": [
                {**requirement, "key": _RENAMED_LABELS.get(text(requirement, "key"), text(requirement, "key"))}
                for requirement in listed(term, "matchExpressions")
            ],
        }
        for term in before
    ]
    if terms and terms == renamed:
        return []
    detail = f"{IMMUTABLE}, except for updating from beta label to GA"
    value = None if new is None else shown("core.VolumeNodeAffinity", new)
    return [field_errors.invalid("nodeAffinity", value, detail)]
