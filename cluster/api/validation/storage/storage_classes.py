"""
Validation of StorageClasses, VolumeAttributesClasses and VolumeAttachments.

Source: k8s.io/kubernetes, pkg/apis/storage/validation.
"""

from collections import Counter

from cluster.api.internal_types import shown
from cluster.api.validation.rules import (
    IMMUTABLE,
    MAX_INT32,
    Errors,
    immutable,
    listed,
    mapping,
    named,
    one_of,
    text,
)
from cluster.api.validation.storage.csi import driver_name
from cluster.api.validation.storage.persistent_volumes import validate_inline_volume
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.repetitions import with_repetitions

_PARAMETER_LIMIT, _PARAMETER_BYTES = 512, 256 << 10
_METADATA_BYTES, _MESSAGE_BYTES = 256 << 10, 1024


def validate_storage_class(storage_class: Object) -> Errors:
    errors = provisioner("provisioner", text(storage_class, "provisioner"))
    errors += check_parameters(mapping(storage_class, "parameters"))
    if policy := text(storage_class, "reclaimPolicy"):
        errors += one_of("reclaimPolicy", policy, ("Delete", "Retain"))
    binding = storage_class.get("volumeBindingMode")
    if binding is None:
        errors.append(field_errors.required("volumeBindingMode"))
    else:
        errors += one_of("volumeBindingMode", binding, ("Immediate", "WaitForFirstConsumer"))
    return errors + _check_topologies("allowedTopologies", listed(storage_class, "allowedTopologies"))


def provisioner(path: str, name: str) -> Errors:
    return named(path, name.lower(), names.qualified_name) if name else [field_errors.required(path)]


def check_parameters(parameters: Object) -> Errors:
    if len(parameters) > _PARAMETER_LIMIT:
        return [field_errors.too_long("parameters", _PARAMETER_LIMIT)]
    errors: Errors = []
    if "" in parameters:
        errors.append(field_errors.invalid("parameters", "", "field can not be empty."))
    if sum(len(key) + len(value or "") for key, value in parameters.items()) > _PARAMETER_BYTES:
        errors.append(field_errors.too_long("parameters", _PARAMETER_BYTES))
    return errors


def _check_topologies(path: str, topologies: list[Object]) -> Errors:
    errors: Errors = []
    # Upstream compares with as many empty terms as there are terms.
    seen: Counter[frozenset[object]] = Counter({frozenset(): len(topologies)})
    for index, term in enumerate(topologies):
        field_path, values_by_key = f"{path}[{index}].matchLabelExpressions", dict[str, frozenset[str]]()
        for number, expression in enumerate(listed(term, "matchLabelExpressions")):
            key, values, location = text(expression, "key"), listed(expression, "values"), f"{field_path}[{number}]"
            if not values:
                errors.append(field_errors.required(f"{location}.values"))
            errors += duplicates_of_all(f"{location}.values", values)
            errors += named(f"{location}.key", key, names.qualified_name)
            if key in values_by_key:
                errors.append(field_errors.duplicate(f"{location}.key", key))
            values_by_key[key] = frozenset(values)
        requirements = frozenset(values_by_key.items())
        if not field_errors.exceed_limit(errors):  # upstream reports every pair of equal terms
            errors += [field_errors.duplicate(field_path, "")] * seen[requirements]
        seen[requirements] += 1
    return errors


def duplicates_of_all(path: str, values: list[str]) -> Errors:
    """Report each repeated value, even an empty one, at `path[i]`."""
    return [
        field_errors.duplicate(f"{path}[{index}]", value)
        for index, value, is_repeated in with_repetitions(values)
        if is_repeated
    ]


def validate_storage_class_update(new: Object, old: Object) -> Errors:
    errors = validate_storage_class(new)
    parameters = dict(sorted(mapping(new, "parameters").items())) or new.get("parameters")
    errors += immutable("parameters", parameters, old.get("parameters"))
    for key in ("provisioner", "reclaimPolicy", "volumeBindingMode"):
        errors += immutable(key, new.get(key), old.get(key))
    return errors


def validate_attributes_class(attributes: Object) -> Errors:
    parameters = mapping(attributes, "parameters")
    errors = provisioner("driverName", text(attributes, "driverName")) + check_parameters(parameters)
    if not parameters:
        errors.append(field_errors.required("parameters", "must contain at least one key/value pair"))
    return errors


def validate_attributes_class_update(new: Object, old: Object) -> Errors:
    return [
        field_errors.forbidden(key, f"updates to {key} are forbidden.")
        for key in ("driverName", "parameters")
        if (new.get(key) or None) != (old.get(key) or None)
    ] + validate_attributes_class(new)


def validate_volume_attachment(attachment: Object) -> Errors:
    spec = mapping(attachment, "spec")
    source = mapping(spec, "source")
    errors = driver_name("spec.attacher", text(spec, "attacher"))
    inline, name = source.get("inlineVolumeSpec"), source.get("persistentVolumeName")
    detail = "must specify exactly one of inlineVolumeSpec and persistentVolumeName"
    if inline is None and name is None:
        errors.append(field_errors.required("spec.source", detail))
    elif inline is not None and name is not None:
        errors.append(field_errors.forbidden("spec.source", detail))
    elif inline is not None:
        errors += validate_inline_volume("spec.source.inlineVolumeSpec", inline)
    elif not name:
        detail = "must specify non empty persistentVolumeName"
        errors.append(field_errors.required("spec.source.persistentVolumeName", detail))
    errors += named("spec.nodeName", text(spec, "nodeName"), names.dns_subdomain)
    errors += _check_attachment_status(mapping(attachment, "status"))
    return errors + (named("spec.source.persistentVolumeName", name, names.dns_subdomain) if name is not None else [])


def _check_attachment_status(status: Object) -> Errors:
    errors: Errors = []
    attachment_metadata = mapping(status, "attachmentMetadata")
    if sum(len(key) + len(value or "") for key, value in attachment_metadata.items()) > _METADATA_BYTES:
        errors.append(field_errors.too_long("status.attachmentMetadata", _METADATA_BYTES))
    for key in ("attachError", "detachError"):
        error = mapping(status, key)
        if len(text(error, "message")) > _MESSAGE_BYTES:
            # As upstream, the error reports the metadata limit instead of the message limit.
            errors.append(field_errors.too_long(f"status.{key}.message", _METADATA_BYTES))
        if (code := error.get("errorCode") or 0) < 0:
            detail = f"must be between 0 and {MAX_INT32}, inclusive"
            errors.append(field_errors.invalid(f"status.{key}.errorCode", code, detail))
    return errors


def validate_volume_attachment_update(new: Object, old: Object) -> Errors:
    errors = validate_volume_attachment(new)
    if new.get("spec") != old.get("spec"):
        value = shown("storage.VolumeAttachmentSpec", new.get("spec"))
        errors.append(field_errors.invalid("spec", value, IMMUTABLE))
    return errors
