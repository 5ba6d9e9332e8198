"""Validation of probes, lifecycle hooks and the signal that stops a container."""

import re

from cluster.api.validation.rules import Errors, listed, not_negative, one_of, port_number, port_or_name, text
from cluster.machinery import field_errors
from cluster.machinery.objects import Object

_HANDLERS = ("exec", "httpGet", "tcpSocket", "grpc", "sleep")
_HEADER = re.compile(r"[-A-Za-z0-9]+")
_HEADER_ERROR = (
    "a valid HTTP header must consist of alphanumeric characters or '-' "
    "(e.g. 'X-Header-Name', regex used for validation is '[-A-Za-z0-9]+')"
)
_NUMBERS = ("initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold")


def validate_probes(path: str, container: Object, grace_seconds: int | None) -> Errors:
    """Validate probes. Liveness and startup need a successThreshold of 1; readiness allows no grace period."""
    errors: Errors = []
    for key in ("livenessProbe", "readinessProbe", "startupProbe"):
        probe = container.get(key)
        if probe is None:
            continue
        field_path = f"{path}.{key}"
        errors += _check_probe(field_path, probe, grace_seconds)
        if key == "readinessProbe":
            if (grace := probe.get("terminationGracePeriodSeconds")) is not None:
                detail = "must not be set for readinessProbes"
                errors.append(field_errors.invalid(f"{field_path}.terminationGracePeriodSeconds", grace, detail))
        elif (probe.get("successThreshold") or 0) != 1:
            threshold = probe.get("successThreshold") or 0
            errors.append(field_errors.invalid(f"{field_path}.successThreshold", threshold, "must be 1"))
    return errors


def _check_probe(path: str, probe: Object, grace_seconds: int | None) -> Errors:
    errors = _check_handler(path, probe, grace_seconds)
    for key in _NUMBERS:
        if (probe.get(key) or 0) < 0:
            errors += not_negative(f"{path}.{key}", probe[key])
    grace = probe.get("terminationGracePeriodSeconds")
    if grace is not None and grace <= 0:
        errors.append(field_errors.invalid(f"{path}.terminationGracePeriodSeconds", grace, "must be greater than 0"))
    return errors


def validate_lifecycle(path: str, lifecycle: Object | None, grace_seconds: int | None) -> Errors:
    errors: Errors = []
    for key in ("postStart", "preStop"):
        if lifecycle and lifecycle.get(key) is not None:
            errors += _check_handler(f"{path}.{key}", lifecycle[key], grace_seconds)
    return errors


def _check_handler(path: str, handler: Object, grace_seconds: int | None) -> Errors:
    set_fields = [key for key in _HANDLERS if handler.get(key) is not None]
    if not set_fields:
        return [field_errors.required(path, "must specify a handler type")]
    errors = _check_action(set_fields[0], f"{path}.{set_fields[0]}", handler[set_fields[0]], grace_seconds)
    return errors + [
        field_errors.forbidden(f"{path}.{key}", "may not specify more than 1 handler type") for key in set_fields[1:]
    ]


def _check_action(kind: str, path: str, action: Object, grace_seconds: int | None) -> Errors:
    match kind:
        case "exec":
            return [] if listed(action, "command") else [field_errors.required(f"{path}.command")]
        case "httpGet":
            return _check_http_get(path, action)
        case "tcpSocket":
            return port_or_name(f"{path}.port", action.get("port"))
        case "grpc":
            return port_number(f"{path}.port", action.get("port") or 0)
        case _:
            seconds = action.get("seconds") or 0
            if grace_seconds is None or 0 <= seconds <= grace_seconds:
                return []
            detail = f"must be non-negative and less than terminationGracePeriodSeconds ({grace_seconds})"
            return [field_errors.invalid(path, seconds, detail)]


def _check_http_get(path: str, get: Object) -> Errors:
    errors = [] if text(get, "path") else [field_errors.required(f"{path}.path")]
    errors += port_or_name(f"{path}.port", get.get("port"))
    errors += one_of(f"{path}.scheme", text(get, "scheme"), ("HTTP", "HTTPS"))
    for header in listed(get, "httpHeaders"):
        if not _HEADER.fullmatch(text(header, "name")):
            errors.append(field_errors.invalid(f"{path}.httpHeaders", text(header, "name"), _HEADER_ERROR))
    return errors
