"""
Builds AdmissionReview requests and validates the responses.

Pure functions. Source: k8s.io/apiserver, pkg/admission/plugin/webhook/request/admissionreview.go and
pkg/admission/plugin/webhook/errors/statuserror.go.
"""

import base64
import binascii
from dataclasses import dataclass, field
from typing import Any

import orjson

from cluster.api.resources import Resource
from cluster.apiserver.matching.request_variables import request_value
from cluster.apiserver.requests import AdmissionRequest
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, BadRequest

_GROUP = "admission.k8s.io"


class BadReviewError(Exception):
    """The response is not a valid AdmissionReview for the request. The message is upstream's."""


@dataclass(frozen=True, slots=True)
class AdmissionResponse:
    allowed: bool
    status: Object = field(default_factory=dict)
    """The webhook's Status for a denial. It may be incomplete."""
    patch: list[Any] | None = None
    """JSON patch operations."""
    warnings: tuple[str, ...] = ()
    annotations: dict[str, str] = field(default_factory=dict)
    """Audit annotations."""


@dataclass(frozen=True, slots=True)
class VersionedRequest:
    """A request's objects in the version that the webhook's rule matched, which may not be the requested one."""

    resource: Resource
    obj: Object | None
    old: Object | None


def review(version: str, uid: str, request: AdmissionRequest, versioned: VersionedRequest) -> Object:
    body = {
        "uid": uid,
        **request_value(request, versioned.resource),
        "object": versioned.obj,
        "oldObject": versioned.old,
        "dryRun": request.dry_run,
    }
    body.setdefault("userInfo", {})
    body.setdefault("options", None)
    return {"kind": "AdmissionReview", "apiVersion": f"{_GROUP}/{version}", "request": body}


def parse_response(answer: Object, version: str, uid: str, *, mutating: bool) -> AdmissionResponse:
    """Validate and parse a webhook's response. Raises BadReviewError."""
    response = answer.get("response")
    if not isinstance(response, dict):
        raise BadReviewError("webhook response was absent")
    strict = version == "v1"
    if strict and response.get("uid") != uid:
        raise BadReviewError(f'expected response.uid="{uid}", got "{_text(response.get("uid"))}"')
    expected = f"{_GROUP}/{version}, Kind=AdmissionReview"
    actual_type = f"{_text(answer.get('apiVersion'))}, Kind={_text(answer.get('kind'))}"
    if actual_type != expected and (strict or actual_type != ", Kind="):
        raise BadReviewError(f"expected webhook response of {expected}, got {actual_type}")
    status = response.get("status")
    status = status if isinstance(status, dict) else {}
    return AdmissionResponse(
        allowed=response.get("allowed") is True,
        status=status,
        patch=_patch(response, mutating=mutating, strict=strict),
        warnings=tuple(text for text in _as_list(response.get("warnings")) if isinstance(text, str)),
        annotations=_string_map(response.get("auditAnnotations")),
    )


def _patch(response: Object, *, mutating: bool, strict: bool) -> list[Any] | None:
    patch, form = response.get("patch") or None, response.get("patchType")
    if not mutating:
        # v1beta1 ignored these fields instead of rejecting them.
        if strict and patch is not None:
            raise BadReviewError("validating webhook may not return response.patch")
        if strict and form is not None:
            raise BadReviewError("validating webhook may not return response.patchType")
        return None
    if strict and patch is not None and form is None:
        raise BadReviewError("webhook returned response.patch but not response.patchType")
    if strict and patch is None and form is not None:
        raise BadReviewError("webhook returned response.patchType but not response.patch")
    if patch is None:
        return None
    if form not in ("JSONPatch", None):
        raise BadReviewError(f'webhook returned invalid response.patchType of "{_text(form)}"')
    try:
        operations = orjson.loads(base64.b64decode(patch, validate=True))
    except (binascii.Error, orjson.JSONDecodeError, TypeError, ValueError):
        raise BadReviewError("response.patch is not a base64-encoded JSON document") from None
    if not isinstance(operations, list):
        raise BadReviewError("response.patch is not a list of operations")
    return operations or None


def rejection(name: str, status: Object) -> ApiError:
    """Return the client's error for a denial, using the valid parts of the webhook's Status."""
    denied = f'admission webhook "{name}" denied the request'
    reason, message, code = status.get("reason"), status.get("message"), status.get("code")
    reason = reason if isinstance(reason, str) else ""
    if isinstance(message, str) and message:
        text = f"{denied}: {message}"
    elif reason:
        text = f"{denied}: {reason}"
    else:
        text = f"{denied} without explanation"
    # A denial with a success code or an invalid code becomes 400.
    number = code if isinstance(code, int) and 400 <= code <= 599 else 400
    details = status.get("details") if isinstance(status.get("details"), dict) else None
    seconds = (details or {}).get("retryAfterSeconds")
    return ApiError(
        text, code=number, reason=reason, details=details, retry_after=seconds if isinstance(seconds, int) else None
    )


def no_dry_run(name: str) -> ApiError:
    return BadRequest(f'admission webhook "{name}" does not support dry run')


def _text(value: Any) -> str:
    return value if isinstance(value, str) else ""


def _string_map(value: Any) -> dict[str, str]:
    return {key: text for key, text in value.items() if isinstance(text, str)} if isinstance(value, dict) else {}


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []
