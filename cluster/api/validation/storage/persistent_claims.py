"""Validation of PersistentVolumeClaims and claim templates."""

from cluster.api.internal_types import difference
from cluster.api.validation.metadata import validate_annotations, validate_labels
from cluster.api.validation.resource_amounts import check_amount, is_native
from cluster.api.validation.rules import (
    Errors,
    copy_field,
    immutable,
    listed,
    mapping,
    named,
    one_of,
    positive_quantity,
    quantity,
    text,
)
from cluster.api.validation.selectors import validate_selector
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object, copy_object

ACCESS_MODES = ("ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod")
CLASS_ANNOTATION = "volume.beta.kubernetes.io/storage-class"
_FIXED = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims"
_RESIZE_STATES = (
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
)


def validate_claim(claim: Object) -> Errors:
    return validate_claim_spec("spec", mapping(claim, "spec"))


def validate_claim_template(path: str, template: Object) -> Errors:
    """Validate an ephemeral volume's claim template. Its metadata may contain only labels and annotations."""
    metadata = mapping(template, "metadata")
    errors = validate_annotations(mapping(metadata, "annotations"), f"{path}.metadata.annotations")
    errors += validate_labels(mapping(metadata, "labels"), f"{path}.metadata.labels")
    errors += [
        field_errors.forbidden(f"{path}.metadata.{key}", "cannot be set")
        for key, value in metadata.items()
        if value and key not in ("annotations", "labels")
    ]
    return errors + validate_claim_spec(f"{path}.spec", mapping(template, "spec"))


def validate_claim_spec(path: str, spec: Object) -> Errors:
    modes, field_path = listed(spec, "accessModes"), f"{path}.resources[storage]"
    errors = [] if modes else [field_errors.required(f"{path}.accessModes", "at least 1 access mode is required")]
    errors += validate_selector(f"{path}.selector", spec.get("selector"))
    errors += check_access_modes(f"{path}.accessModes", modes)
    requests = mapping(mapping(spec, "resources"), "requests")
    if "storage" not in requests:
        errors.append(field_errors.required(field_path))
    else:
        errors += positive_quantity(field_path, requests["storage"]) or check_amount(
            field_path, "storage", requests["storage"]
        )
    if name := spec.get("storageClassName"):
        errors += named(f"{path}.storageClassName", name, names.dns_subdomain)
    if (mode := spec.get("volumeMode")) is not None:
        errors += one_of(f"{path}.volumeMode", mode, ("Block", "Filesystem"))
    errors += _check_data_sources(path, spec.get("dataSource"), spec.get("dataSourceRef"))
    if name := spec.get("volumeAttributesClassName"):
        errors += named(f"{path}.volumeAttributesClassName", name, names.dns_subdomain)
    return errors


def check_access_modes(path: str, modes: list[str]) -> Errors:
    errors = [field_errors.not_supported(path, mode, ACCESS_MODES) for mode in modes if mode not in ACCESS_MODES]
    if "ReadWriteOncePod" in modes and any(mode in ACCESS_MODES and mode != "ReadWriteOncePod" for mode in modes):
        errors.append(field_errors.forbidden(path, "may not use ReadWriteOncePod with other access modes"))
    return errors


def _check_data_sources(path: str, old_way: Object | None, new_way: Object | None) -> Errors:
    """Require that dataSource and dataSourceRef match, unless the source is in another namespace."""
    errors: Errors = []
    if old_way is not None:
        errors += _check_data_source(f"{path}.dataSource", old_way)
    if new_way is not None:
        errors += _check_data_source(f"{path}.dataSourceRef", new_way)
    if old_way is None or new_way is None:
        return errors
    if text(new_way, "namespace"):
        detail = "may not be specified when dataSourceRef.namespace is specified"
        errors.append(field_errors.invalid(path, {}, detail))
    elif any((old_way.get(key) or None) != (new_way.get(key) or None) for key in ("apiGroup", "kind", "name")):
        errors.append(field_errors.invalid(path, {}, "must match dataSourceRef"))
    return errors


def _check_data_source(path: str, source: Object) -> Errors:
    errors = [field_errors.required(f"{path}.{key}") for key in ("name", "kind") if not text(source, key)]
    group = text(source, "apiGroup")
    if group:
        errors += named(f"{path}.apiGroup", group, names.dns_subdomain)
    elif text(source, "kind") != "PersistentVolumeClaim":
        detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup"
        errors.append(field_errors.invalid(path, text(source, "kind"), detail))
    if namespace := text(source, "namespace"):
        errors += named(f"{path}.namespace", namespace, names.dns_label)
    return errors


def validate_claim_update(new: Object, old: Object) -> Errors:
    """Allow a bound claim to grow and change its attributes class. The volume name can be set only once."""
    errors = validate_claim(new)
    new_spec, old_spec = mapping(new, "spec"), mapping(old, "spec")
    after, before = copy_object(new_spec), copy_object(old_spec)
    if not old_spec.get("volumeName"):
        copy_field(before, after, "volumeName")
    errors += _check_class(new, old, after)
    if mapping(new, "status").get("phase") == "Bound":
        if requests := mapping(mapping(after, "resources"), "requests"):
            copy_field(requests, mapping(mapping(before, "resources"), "requests"), "storage")
        copy_field(after, before, "volumeAttributesClassName")
    if after != before:
        changes = difference("core.PersistentVolumeClaimSpec", before, after)
        errors.append(field_errors.forbidden("spec", f"{_FIXED}\n{changes}"))
    wanted = quantity("", mapping(mapping(new_spec, "resources"), "requests").get("storage", "0"))[0]
    requested = quantity("", mapping(mapping(old_spec, "resources"), "requests").get("storage", "0"))[0]
    capacity = quantity("", mapping(mapping(old, "status"), "capacity").get("storage", "0"))[0]
    if wanted < requested and wanted <= capacity:
        detail = "field can not be less than status.capacity"
        errors.append(field_errors.forbidden("spec.resources.requests.storage", detail))
    errors += immutable("volumeMode", new_spec.get("volumeMode"), old_spec.get("volumeMode"))
    chosen, current = new_spec.get("volumeAttributesClassName"), mapping(old, "status")
    left = chosen != old_spec.get("volumeAttributesClassName") and not chosen
    if left and current.get("currentVolumeAttributesClassName") is not None:
        shown_value = "nil" if chosen is None else "empty string"
        detail = f"update to {shown_value} is forbidden when status.currentVolumeAttributesClassName is not nil"
        errors.append(field_errors.forbidden("spec.volumeAttributesClassName", detail))
    return errors


def _check_class(new: Object, old: Object, after: Object) -> Errors:
    """Allow setting the storage class once, or moving it from the beta annotation to the field."""
    annotations, kept = (mapping(mapping(claim, "metadata"), "annotations") for claim in (new, old))
    chosen, before = after.get("storageClassName"), mapping(old, "spec").get("storageClassName")
    noted, now_noted = kept.get(CLASS_ANNOTATION), annotations.get(CLASS_ANNOTATION)
    if before is not None or chosen is None:
        moved = False
    elif noted is not None and chosen == noted and now_noted in (None, noted):
        after.pop("storageClassName")
        return []
    else:
        moved = noted is None or chosen == noted
    if moved:
        after.pop("storageClassName")
    if (now_noted or "") == (noted or ""):
        return []
    return [field_errors.invalid(f"metadata.annotations[{CLASS_ANNOTATION}]", now_noted or "", "field is immutable")]


def validate_claim_status(new: Object, old: Object) -> Errors:
    status = mapping(new, "status")
    errors: Errors = []
    for name, amount in sorted(mapping(status, "capacity").items()):
        errors += _check_basic(f"status.capacity[{name}]", amount)
    for name, state in sorted(mapping(status, "allocatedResourceStatuses").items()):
        errors += _check_claim_resource("status.allocatedResourceStatuses", name)
        if state not in _RESIZE_STATES:
            errors.append(field_errors.not_supported("status.allocatedResourceStatuses", name, _RESIZE_STATES))
    for name, amount in sorted(mapping(status, "allocatedResources").items()):
        faults = _check_claim_resource("status.allocatedResources", name)
        path = f"status.allocatedResources[{name}]"
        errors += faults or _check_basic(path, amount) or check_amount(path, "storage", amount)
    return errors


def _check_basic(path: str, amount: str) -> Errors:
    amount_value = quantity("", amount)[0]
    return (
        [field_errors.invalid(path, int(amount_value), "must be a valid resource quantity")] if amount_value < 0 else []
    )


def _check_claim_resource(path: str, name: str) -> Errors:
    errors = named(path, name, names.qualified_name)
    if errors or not is_native(name) or name == "storage":
        return errors
    return [field_errors.not_supported(path, name, ("storage",))]
