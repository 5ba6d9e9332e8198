"""
Validation of ConfigMaps, Secrets and bindings.

Source: k8s.io/kubernetes, pkg/apis/core/validation.
"""

import base64
import json
from collections.abc import Sequence
from typing import Any

from cluster.api.validation.rules import Errors, config_key, immutable, mapping, named, text
from cluster.machinery import field_errors
from cluster.machinery.go_compat.go_json import syntax_error
from cluster.machinery.json_document import go_kind
from cluster.machinery.objects import Object

DATA_LIMIT = 1024 * 1024
_IMMUTABLE_ERROR = "field is immutable when `immutable` is set"
_ACCOUNT_ANNOTATION = "kubernetes.io/service-account.name"


def validate_config_map(config_map: Object) -> Errors:
    data, binary = mapping(config_map, "data"), mapping(config_map, "binaryData")
    errors: Errors = []
    size = 0
    for key in sorted(data):
        errors += named(f"data[{key}]", key, config_key)
        if key in binary:
            detail = "duplicate of key present in binaryData"
            errors.append(field_errors.invalid(f"data[{key}]", key, detail))
        size += len((data[key] or "").encode())
    for key in sorted(binary):
        errors += named(f"binaryData[{key}]", key, config_key)
        size += _decoded_size(binary[key])
    if size > DATA_LIMIT:
        errors.append(field_errors.too_long("", DATA_LIMIT))
    return errors


def _decoded_size(encoded: Any) -> int:
    return len(str(encoded or "").rstrip("=")) * 3 // 4


def validate_config_map_update(new: Object, old: Object) -> Errors:
    return _check_immutable(new, old, ("data", "binaryData")) + validate_config_map(new)


def _check_immutable(new: Object, old: Object, fields: Sequence[str]) -> Errors:
    """Reject changes to an immutable object, including unsetting `immutable`."""
    if not old.get("immutable"):
        return []
    errors = [] if new.get("immutable") else [field_errors.forbidden("immutable", _IMMUTABLE_ERROR)]
    return errors + [
        field_errors.forbidden(field, _IMMUTABLE_ERROR)
        for field in fields
        if (new.get(field) or {}) != (old.get(field) or {})
    ]


def validate_secret(secret: Object) -> Errors:
    data = mapping(secret, "data")
    errors: Errors = []
    for key in sorted(data):
        errors += named(f"data[{key}]", key, config_key)
    if sum(_decoded_size(value) for value in data.values()) > DATA_LIMIT:
        errors.append(field_errors.too_long("data", DATA_LIMIT))
    return errors + _check_secret_type(secret, data)


def _check_secret_type(secret: Object, data: Object) -> Errors:
    match text(secret, "type"):
        case "kubernetes.io/service-account-token":
            annotations = mapping(mapping(secret, "metadata"), "annotations")
            if annotations.get(_ACCOUNT_ANNOTATION):
                return []
            return [field_errors.required(f"metadata.annotations[{_ACCOUNT_ANNOTATION}]")]
        case "kubernetes.io/dockercfg":
            return _check_json(".dockercfg", data)
        case "kubernetes.io/dockerconfigjson":
            return _check_json(".dockerconfigjson", data)
        case "kubernetes.io/basic-auth":
            if "username" in data or "password" in data:
                return []
            return [field_errors.required(f"data[{key}]") for key in ("username", "password")]
        case "kubernetes.io/ssh-auth":
            return [] if data.get("ssh-privatekey") else [field_errors.required("data[ssh-privatekey]")]
        case "kubernetes.io/tls":
            return [field_errors.required(f"data[{key}]") for key in ("tls.crt", "tls.key") if key not in data]
        case _:
            return []


def _check_json(key: str, data: Object) -> Errors:
    """Require valid JSON at a key. The error omits the value because it is secret."""
    if key not in data:
        return [field_errors.required(f"data[{key}]")]
    content = base64.b64decode(data[key] or "")
    try:
        document = json.loads(content)
        error = (
            ""
            if document is None or isinstance(document, dict)
            else f"json: cannot unmarshal {go_kind(document)} into Go value of type map[string]interface {{}}"
        )
    except ValueError:
        error = syntax_error(content) or "invalid JSON"
    return [field_errors.invalid(f"data[{key}]", "<secret contents redacted>", error)] if error else []


def validate_secret_update(new: Object, old: Object) -> Errors:
    errors = immutable("type", new.get("type"), old.get("type"))
    return errors + _check_immutable(new, old, ("data",)) + validate_secret(new)


def validate_binding(binding: Object) -> Errors:
    target = mapping(binding, "target")
    errors: Errors = []
    if (kind := text(target, "kind")) and kind != "Node":
        errors.append(field_errors.not_supported("target.kind", kind, ("Node", "<empty>")))
    if not text(target, "name"):
        errors.append(field_errors.required("target.name"))
    return errors
