"""Validation of Pod creation, spec updates and ephemeral containers."""

from typing import Any

from cluster.api.internal_types import difference, shown
from cluster.api.resources import PODS
from cluster.api.validation.metadata import validate_metadata
from cluster.api.validation.pods.containers import check_image_spaces
from cluster.api.validation.pods.pod_annotations import (
    MIRROR,
    check_profiles_agree,
    validate_annotations_update,
    validate_pod_annotations,
)
from cluster.api.validation.pods.pod_spec import validate_pod_spec
from cluster.api.validation.pods.scheduling import validate_tolerations
from cluster.api.validation.rules import Errors, copy_field, listed, mapping, text, within
from cluster.machinery import field_errors
from cluster.machinery.objects import Object, copy_object

_MUTABLE = (
    "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,"
    "`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),"
    "`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"
)
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def validate_pod(pod: Object) -> Errors:
    spec = mapping(pod, "spec")
    errors = _check_spec(pod)
    if listed(spec, "ephemeralContainers"):
        errors.append(field_errors.forbidden("spec.ephemeralContainers", "cannot be set on create"))
    if text(spec, "nodeName") and listed(spec, "schedulingGates"):
        detail = "cannot be set until all schedulingGates have been cleared"
        errors.append(field_errors.forbidden("spec.nodeName", detail))
    if annotations := mapping(mapping(pod, "metadata"), "annotations"):
        errors += check_profiles_agree("spec", annotations, spec)
    return errors


def _check_spec(pod: Object) -> Errors:
    """Everything but the common rules of metadata."""
    metadata, spec = mapping(pod, "metadata"), mapping(pod, "spec")
    errors: Errors = []
    if annotations := mapping(metadata, "annotations"):
        errors += validate_pod_annotations("metadata.annotations", annotations, spec)
    errors += validate_pod_spec("spec", spec, pod_name=text(metadata, "name"), in_pod=True)
    if not text(spec, "serviceAccountName"):
        errors += _check_tokens(spec)
    for key in ("containers", "initContainers"):
        for index, container in enumerate(listed(spec, key)):
            errors += check_image_spaces(f"spec.{key}[{index}]", container)
    return errors


def _check_tokens(spec: Object) -> Errors:
    return [
        field_errors.forbidden(
            f"spec.volumes[{index}].projected.sources[{number}].serviceAccountToken",
            "must not be specified when serviceAccountName is not set",
        )
        for index, volume in enumerate(listed(spec, "volumes"))
        for number, source in enumerate(listed(mapping(volume, "projected"), "sources"))
        if source.get("serviceAccountToken") is not None
    ]


def check_updated_pod(new: Object, old: Object) -> Errors:
    """Check that an updated Pod is still valid. Every kind of update runs this."""
    metadata = mapping(new, "metadata")
    errors = validate_metadata(PODS, metadata) + _check_spec(new)
    after, before = (mapping(mapping(pod, "metadata"), "annotations") for pod in (new, old))
    return errors + validate_annotations_update("metadata.annotations", after, before, mapping(new, "spec"))


def validate_pod_update(new: Object, old: Object) -> Errors:
    """Allow only image changes, a shorter deadline, added tolerations and removed scheduling gates."""
    new_spec, old_spec = mapping(new, "spec"), mapping(old, "spec")
    errors = check_updated_pod(new, old)
    for key in ("containers", "initContainers"):
        before, after = listed(old_spec, key), listed(new_spec, key)
        if len(before) != len(after):
            detail = "pod updates may not add or remove containers"
            return [*errors, field_errors.forbidden(f"spec.{key}", detail)]
        for index, container in enumerate(after):
            if not text(container, "image"):
                errors.append(field_errors.required(f"spec.{key}[{index}].image"))
            errors += check_image_spaces(f"spec.{key}[{index}]", container)
    final, faults = _check_deadline(new_spec, old_spec)
    errors += faults
    if final:
        return errors
    errors += _check_tolerations(new_spec, old_spec)
    errors += _check_gates(new_spec, old_spec)
    return errors if new_spec == old_spec else errors + _check_rest(new_spec, old_spec)


def _check_deadline(new: Object, old: Object) -> tuple[bool, Errors]:
    """Return whether validation stops here, as upstream's does, and the deadline's errors."""
    path = "spec.activeDeadlineSeconds"
    after, before = new.get("activeDeadlineSeconds"), old.get("activeDeadlineSeconds")
    if after is not None:
        errors = within(path, after, 0, 2**31 - 1)
        if not errors and before is not None and before < after:
            errors = [field_errors.invalid(path, after, "must be less than or equal to previous value")]
        return bool(errors), errors
    if before is not None:
        return False, [field_errors.invalid(path, None, "must not update from a positive integer to nil value")]
    return False, []


def _check_gates(new: Object, old: Object) -> Errors:
    known = {text(gate, "name") for gate in listed(old, "schedulingGates")}
    return [
        field_errors.forbidden(
            f"spec.schedulingGates[{index}].name",
            f"only deletion is allowed, but found new scheduling gate '{text(gate, 'name')}'",
        )
        for index, gate in enumerate(listed(new, "schedulingGates"))
        if text(gate, "name") not in known
    ]


def _check_tolerations(new: Object, old: Object) -> Errors:
    """Allow changing only the tolerationSeconds of an existing toleration."""

    def identity(toleration: Object) -> frozenset[tuple[str, Any]]:
        return frozenset({**toleration, "tolerationSeconds": None}.items())

    after = set(map(identity, listed(new, "tolerations")))
    for toleration in listed(old, "tolerations"):
        if identity(toleration) not in after:
            detail = "existing toleration can not be modified except its tolerationSeconds"
            return [field_errors.forbidden("spec.tolerations", detail)]
    return validate_tolerations("spec.tolerations", listed(new, "tolerations"))


def _check_rest(new: Object, old: Object) -> Errors:
    masked = copy_object(new)
    for key in ("containers", "initContainers"):
        for after, before in zip(listed(masked, key), listed(old, key), strict=True):
            after["image"] = before.get("image")
    for key in ("activeDeadlineSeconds", "tolerations", "schedulingGates"):
        copy_field(masked, old, key)
    if (old.get("terminationGracePeriodSeconds") or 0) < 0 and new.get("terminationGracePeriodSeconds") == 1:
        copy_field(masked, old, "terminationGracePeriodSeconds")
    errors = _narrowed(masked, old) if listed(old, "schedulingGates") else []
    if masked != old:
        errors.append(field_errors.forbidden("spec", f"{_MUTABLE}\n{difference('core.PodSpec', old, masked)}"))
    return errors


def _narrowed(masked: Object, old: Object) -> Errors:
    """Allow narrowing a gated Pod's node selection. The checked fields are reset in `masked`."""
    errors: Errors = []
    before, after = mapping(old, "nodeSelector"), mapping(masked, "nodeSelector")
    if any(after.get(key) != value for key, value in before.items()):
        detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        errors.append(field_errors.invalid("spec.nodeSelector", masked.get("nodeSelector"), detail))
    copy_field(masked, old, "nodeSelector")
    previous, now = (mapping(spec, "affinity").get("nodeAffinity") for spec in (old, masked))
    if previous == now:
        return errors
    errors += _check_terms(mapping(now or {}, _REQUIRED), mapping(previous or {}, _REQUIRED))
    affinity = {**mapping(masked, "affinity")}
    copy_field(affinity, mapping(old, "affinity"), "nodeAffinity")
    if affinity or "affinity" in old:
        masked["affinity"] = affinity
    else:
        masked.pop("affinity", None)
    return errors


def _check_terms(new: Object, old: Object) -> Errors:
    before, after = listed(old, "nodeSelectorTerms"), listed(new, "nodeSelectorTerms")
    path = f"spec.affinity.nodeAffinity.{_REQUIRED}.nodeSelectorTerms"
    if before and len(before) != len(after):
        detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        return [field_errors.invalid(path, shown("[]core.NodeSelectorTerm", after), detail)]
    return [
        field_errors.invalid(
            f"{path}[{index}]",
            shown("core.NodeSelectorTerm", after[index]),
            "only additions are allowed (no mutations or deletions)",
        )
        for index, term in enumerate(before)
        if not _only_adds(after[index], term)
    ]


def _only_adds(new: Object, old: Object) -> bool:
    lists = [(listed(new, key), listed(old, key)) for key in ("matchExpressions", "matchFields")]
    if not any(before for _, before in lists):
        return not any(after for after, _ in lists)  # an empty term matches nothing and must stay empty
    return all(after[: len(before)] == before for after, before in lists)


def validate_ephemeral_update(new: Object, old: Object) -> Errors:
    """Allow adding ephemeral containers, but not changing or removing them."""
    if MIRROR in mapping(mapping(old, "metadata"), "annotations"):
        return [field_errors.forbidden("", "static pods do not support ephemeral containers")]
    before, after = (listed(mapping(pod, "spec"), "ephemeralContainers") for pod in (old, new))
    by_name = {text(container, "name"): container for container in after}
    errors = check_updated_pod(new, old)
    for container in before:
        name = text(container, "name")
        updated = by_name.get(name)
        if updated == container:
            continue
        detail = f"existing ephemeral containers {field_errors.quoted(name)} may not be "
        if updated is None:
            detail += "removed\n"
        else:
            detail += f"changed\n{difference('core.EphemeralContainer', container, updated)}"
        errors.append(field_errors.forbidden("spec.ephemeralContainers", detail))
    return errors
