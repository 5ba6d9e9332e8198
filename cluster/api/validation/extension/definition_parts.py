"""
Validation of a CustomResourceDefinition's names, columns, subresources and conversion.

Source: k8s.io/apiextensions-apiserver, pkg/apis/apiextensions/validation.
"""

from collections.abc import Sequence
from typing import Any

from cluster.api.structural_schema.field_paths import field_at
from cluster.api.structural_schema.paths import BadPathError
from cluster.api.structural_schema.values import Schema
from cluster.api.validation.extension.webhook_clients import (
    review_versions,
    validate_bundle,
    validate_client,
    validate_review_versions,
)
from cluster.api.validation.rules import Errors, listed, mapping, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object

_COLUMN_TYPES = ("boolean", "date", "integer", "number", "string")
_COLUMN_FORMATS = ("byte", "date", "date-time", "double", "float", "int32", "int64", "password")
_SELECTABLE_LIMIT = 8
_WARNING_LIMIT = 256


def choice(path: str, value: str, supported: Sequence[str]) -> Errors:
    if not value:
        return [field_errors.required(path)]
    return [] if value in supported else [field_errors.not_supported(path, value, supported)]


def check_names(path: str, wanted: Object) -> Errors:
    """Validate the names that are set."""
    errors: Errors = []
    for key in ("plural", "singular", "kind", "listKind"):
        value = text(wanted, key)
        mixed = key in ("kind", "listKind")
        faults = names.dns_1035_label(value.lower() if mixed else value) if value else []
        if faults:
            detail = "may have mixed case, but should otherwise match: " if mixed else ""
            errors.append(field_errors.invalid(f"{path}.{key}", value, detail + ",".join(faults)))
    errors += _check_each(f"{path}.shortNames", listed(wanted, "shortNames"))
    if text(wanted, "kind") and text(wanted, "kind") == text(wanted, "listKind"):
        detail = "kind and listKind may not be the same"
        errors.append(field_errors.invalid(f"{path}.listKind", text(wanted, "listKind"), detail))
    return errors + _check_each(f"{path}.categories", listed(wanted, "categories"))


def _check_each(path: str, values: Sequence[str]) -> Errors:
    results = [(index, value, names.dns_1035_label(value)) for index, value in enumerate(values)]
    return [
        field_errors.invalid(f"{path}[{index}]", value, ",".join(errors)) for index, value, errors in results if errors
    ]


def check_deprecation(path: str, version: Object) -> Errors:
    location, warning = f"{path}.deprecationWarning", version.get("deprecationWarning")
    if warning is None:
        return []
    if not version.get("deprecated"):
        return [field_errors.invalid(location, warning, "can only be set for deprecated versions")]
    errors = [f"must be <= {_WARNING_LIMIT} characters long"] if len(warning.encode()) > _WARNING_LIMIT else []
    if not warning:
        errors.append("must not be an empty string")
    index = next((index for index, character in enumerate(warning) if not character.isprintable()), None)
    if index is not None:
        at = len(warning[:index].encode())
        errors.append(f"must only contain printable UTF-8 characters; non-printable character found at index {at}")
    return [field_errors.invalid(location, warning, error) for error in errors]


def check_column(path: str, column: Object) -> Errors:
    errors = [] if text(column, "name") else [field_errors.required(f"{path}.name")]
    kind, form, json_path = text(column, "type"), text(column, "format"), text(column, "jsonPath")
    detail = f"must be one of {','.join(_COLUMN_TYPES)}"
    if not kind:
        errors.append(field_errors.required(f"{path}.type", detail))
    elif kind not in _COLUMN_TYPES:
        errors.append(field_errors.invalid(f"{path}.type", kind, detail))
    if form and form not in _COLUMN_FORMATS:
        errors.append(field_errors.invalid(f"{path}.format", form, f"must be one of {','.join(_COLUMN_FORMATS)}"))
    return errors + (
        _check_simple_path(f"{path}.JSONPath", json_path) if json_path else [field_errors.required(f"{path}.JSONPath")]
    )


def _check_simple_path(path: str, json_path: str) -> Errors:
    if json_path.startswith("."):
        return []
    return [field_errors.invalid(path, json_path, "must be a simple json path starting with .")]


def check_scale(path: str, scale: Any) -> Errors:
    if not isinstance(scale, dict):
        return []
    errors: Errors = []
    for key, roots, detail in (
        ("specReplicasPath", (".spec.",), "should be a json path under .spec"),
        ("statusReplicasPath", (".status.",), "should be a json path under .status"),
        ("labelSelectorPath", (".spec.", ".status."), "should be a json path under either .spec or .status"),
    ):
        json_path = text(scale, key)
        if not json_path:
            errors += [] if key == "labelSelectorPath" else [field_errors.required(f"{path}.{key}")]
        elif faults := _check_simple_path(f"{path}.{key}", json_path):
            errors += faults
        elif not json_path.startswith(roots):
            errors.append(field_errors.invalid(f"{path}.{key}", json_path, detail))
    return errors


def check_selectable(path: str, fields: Sequence[Object], schema: Schema) -> Errors:
    errors: Errors = []
    seen: set[str] = set()
    for index, entry in enumerate(fields):
        location, json_path = f"{path}[{index}].jsonPath", text(entry, "jsonPath")
        if not json_path:
            errors.append(field_errors.required(location))
            continue
        try:
            normalized, part = field_at(schema, json_path, keys=False)
        except BadPathError as error:
            errors.append(field_errors.invalid(location, json_path, f"is an invalid path: {error}"))
            continue
        if normalized.partition(".")[0] == "metadata":
            errors.append(field_errors.invalid(location, json_path, "must not point to fields in metadata"))
        if part.get("type") not in ("boolean", "integer", "string"):
            detail = (
                "must point to a field of type string, boolean or integer. "
                "Enum string fields and strings with formats are allowed."
            )
            errors.append(field_errors.invalid(location, json_path, detail))
        if normalized in seen:
            errors.append(field_errors.duplicate(location, json_path))
        seen.add(normalized)
    if len(seen) > _SELECTABLE_LIMIT:
        errors.append(field_errors.too_many(path, len(seen), _SELECTABLE_LIMIT))
    return errors


def is_established(definition: Object) -> bool:
    conditions = listed(mapping(definition, "status"), "conditions")
    return any(condition.get("type") == "Established" and condition.get("status") == "True" for condition in conditions)


def validate_bundle_update(new: Object, old: Object) -> Errors:
    """Forbid replacing an established CRD's valid caBundle with an invalid one. A new CRD may have a placeholder."""
    if not is_established(old):
        return []
    path = "spec.conversion.webhookClientConfig"
    before, after = (
        mapping(mapping(mapping(mapping(definition, "spec"), "conversion"), "webhook"), "clientConfig")
        for definition in (old, new)
    )
    return [] if validate_bundle(path, before) else validate_bundle(path, after)


def check_conversion(conversion: Object) -> Errors:
    path = "spec.conversion"
    strategy = text(conversion, "strategy")
    errors = choice(f"{path}.strategy", strategy, ("None", "Webhook"))
    webhook = mapping(conversion, "webhook")
    client, versions = webhook.get("clientConfig"), review_versions(webhook, "conversionReviewVersions")
    if strategy == "Webhook":
        if client is None:
            detail = "required when strategy is set to Webhook"
            errors.append(field_errors.required(f"{path}.webhookClientConfig", detail))
        else:
            errors += validate_client(f"{path}.webhookClientConfig", client)
        return errors + validate_review_versions(f"{path}.conversionReviewVersions", versions, "")
    detail = "should not be set when strategy is not set to Webhook"
    if client is not None:
        errors.append(field_errors.forbidden(f"{path}.webhookClientConfig", detail))
    if versions:
        errors.append(field_errors.forbidden(f"{path}.conversionReviewVersions", detail))
    return errors
