"""Validation of environment variables, and of references to a pod's fields and resources, which volumes share."""

from collections.abc import Sequence

from cluster.api.validation.rules import Errors, config_key, environment_name, listed, named, one_of, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.quantity import QuantityError, parse_quantity

_POD_FIELDS = (
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
)
_KNOWN_FIELDS = frozenset((*_POD_FIELDS, "metadata.annotations", "metadata.labels", "spec.restartPolicy",
                           "spec.schedulerName", "spec.hostNetwork", "status.phase",
                           "status.nominatedNodeName"))  # fmt: skip
_RESOURCE_FIELDS = (
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
)
_HUGE_PAGES = ("requests.hugepages-", "limits.hugepages-")
_BYTES = ("1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei")
_SOURCES = ("fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef")
_NO_SOURCE = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"
_MORE_THAN_ONE = "may not have more than one field specified at a time"


def validate_environment(container: Object, path: str) -> Errors:
    """`env` and `envFrom` of a container."""
    errors: Errors = []
    for index, variable in enumerate(listed(container, "env")):
        name, source = text(variable, "name"), variable.get("valueFrom")
        if not name:
            errors.append(field_errors.required(f"{path}.env[{index}].name"))
        elif faults := environment_name(name):
            errors += [field_errors.invalid(f"{path}.env[{index}].name", name, error) for error in faults]
        if source is not None:
            errors += _check_value_from(f"{path}.env[{index}].valueFrom", source, text(variable, "value"))
    for index, source in enumerate(listed(container, "envFrom")):
        errors += _check_environment_source(f"{path}.envFrom", index, source)
    return errors


def _check_value_from(path: str, source: Object, value: str) -> Errors:
    errors: Errors = []
    set_fields = [key for key in _SOURCES if source.get(key) is not None]
    for key in set_fields:
        field_path, reference = f"{path}.{key}", source[key]
        match key:
            case "fieldRef":
                errors += check_field_reference(field_path, reference, _POD_FIELDS)
            case "resourceFieldRef":
                errors += check_resource_reference(field_path, reference, in_volume=False)
            case "fileKeyRef":
                errors += _check_file_key(field_path, reference)
            case _:
                errors += _check_key_reference(field_path, reference)
    if not set_fields:
        errors.append(field_errors.invalid(path, "", _NO_SOURCE))
    elif value:
        errors.append(field_errors.invalid(path, "", "may not be specified when `value` is not empty"))
    elif len(set_fields) > 1:
        errors.append(field_errors.invalid(path, "", _MORE_THAN_ONE))
    return errors


def check_field_reference(path: str, reference: Object, supported: Sequence[str]) -> Errors:
    """Validate a Pod field reference. Labels and annotations may also be selected by key."""
    if not text(reference, "apiVersion"):
        return [field_errors.required(f"{path}.apiVersion")]
    field = text(reference, "fieldPath")
    if not field:
        return [field_errors.required(f"{path}.fieldPath")]
    if reference["apiVersion"] != "v1":
        detail = f"error converting fieldPath: unsupported pod version: {reference['apiVersion']}"
        return [field_errors.invalid(f"{path}.fieldPath", field, detail)]
    base, bracket, key = field.partition("['")
    if bracket and key.endswith("']"):
        key = key.removesuffix("']")
        if base == "metadata.annotations":
            return named(path, key.lower(), names.qualified_name)
        if base == "metadata.labels":
            return named(path, key, names.qualified_name)
        detail = f"error converting fieldPath: field label does not support subscript: {base}"
        return [field_errors.invalid(f"{path}.fieldPath", field, detail)]
    if field == "spec.host":
        field = "spec.nodeName"
    if field not in _KNOWN_FIELDS:
        detail = f"error converting fieldPath: field label not supported: {field}"
        return [field_errors.invalid(f"{path}.fieldPath", field, detail)]
    return one_of(f"{path}.fieldPath", field, supported)


def check_resource_reference(path: str, reference: Object, *, in_volume: bool) -> Errors:
    """Validate a container resource reference. In a volume it must name the container."""
    resource = text(reference, "resource")
    errors: Errors = []
    if in_volume and not text(reference, "containerName"):
        errors.append(field_errors.required(f"{path}.containerName"))
    elif not resource:
        errors.append(field_errors.required(f"{path}.resource"))
    elif not resource.startswith(_HUGE_PAGES):
        errors += one_of(f"{path}.resource", resource, _RESOURCE_FIELDS)
    return errors + _check_divisor(f"{path}.divisor", resource, reference.get("divisor") or "0")


def _check_divisor(path: str, resource: str, divisor: str) -> Errors:
    try:
        if not parse_quantity(divisor):
            return []
    except QuantityError as error:
        return [field_errors.invalid(path, divisor, str(error))]
    kind = resource.partition(".")[2]
    if kind == "cpu":
        if divisor in ("1m", "1"):
            return []
        return [
            field_errors.invalid(path, resource, "only divisor's values 1m and 1 are supported with the cpu resource")
        ]
    shown = {"memory": "memory", "ephemeral-storage": "local ephemeral storage"}.get(kind, "hugepages")
    if divisor in _BYTES or (shown == "hugepages" and not resource.startswith(_HUGE_PAGES)):
        return []
    detail = f"only divisor's values {', '.join(_BYTES)} are supported with the {shown} resource"
    return [field_errors.invalid(path, resource, detail)]


def _check_key_reference(path: str, reference: Object) -> Errors:
    """A key of a Secret or ConfigMap."""
    errors = named(f"{path}.name", text(reference, "name"), names.dns_subdomain)
    key = text(reference, "key")
    return errors + (named(f"{path}.key", key, config_key) if key else [field_errors.required(f"{path}.key")])


def _check_file_key(path: str, reference: Object) -> Errors:
    """Validate a reference to a variable in a file that an init container writes."""
    errors: Errors = []
    for name, check in (("key", environment_name), ("volumeName", names.dns_label)):
        value = text(reference, name)
        errors += named(f"{path}.{name}", value, check) if value else [field_errors.required(f"{path}.{name}")]
    location = text(reference, "path")
    if not location:
        errors.append(field_errors.required(f"{path}.path"))
    elif ".." in location.split("/"):
        errors.append(field_errors.invalid(f"{path}.path", location, "must not contain '..'"))
    return errors


def _check_environment_source(path: str, index: int, source: Object) -> Errors:
    errors: Errors = []
    if prefix := text(source, "prefix"):
        errors += named(f"{path}[{index}].prefix", prefix, environment_name)
    set_fields = [key for key in ("configMapRef", "secretRef") if source.get(key) is not None]
    for key in set_fields:
        field_path, name = f"{path}[{index}].{key}.name", text(source[key], "name")
        errors += (
            named(field_path, name, names.as_prefix(names.dns_subdomain))
            if name
            else [field_errors.required(field_path)]
        )
    if not set_fields:
        errors.append(field_errors.invalid(path, "", "must specify one of: `configMapRef` or `secretRef`"))
    elif len(set_fields) > 1:
        errors.append(field_errors.invalid(path, "", _MORE_THAN_ONE))
    return errors
