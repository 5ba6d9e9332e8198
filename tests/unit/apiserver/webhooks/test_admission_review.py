"""Tests the validation of admission webhook responses and the errors that clients receive."""

import base64
from typing import Any

import pytest

from cluster.api import resources
from cluster.apiserver.requests import AdmissionRequest, UserInfo
from cluster.apiserver.webhooks.admission_review import (
    AdmissionResponse,
    BadReviewError,
    VersionedRequest,
    parse_response,
    rejection,
    review,
)
from cluster.machinery.objects import Object


def answer(version: str = "v1", kind: str = "AdmissionReview", **response: Any) -> Object:
    return {"apiVersion": f"admission.k8s.io/{version}", "kind": kind, "response": {"uid": "u", **response}}


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def test_review_uses_own_name_for_a_namespace_and_scale_kind_for_scale() -> None:
    user = UserInfo("ann", ("dev",), extra={"k": ("v",)})
    namespace: Object = {"kind": "Namespace", "apiVersion": "v1", "metadata": {"name": "ns"}}
    request = AdmissionRequest("DELETE", resources.NAMESPACES, "", "", "ns", None, namespace, user, options={"a": 1})
    requested = review("v1", "u", request, VersionedRequest(resources.NAMESPACES, None, namespace))["request"]
    assert (requested["namespace"], requested["object"], requested["options"]["kind"]) == ("ns", None, "DeleteOptions")
    assert requested["userInfo"] == {"username": "ann", "groups": ["dev"], "extra": {"k": ["v"]}}

    scale: Object = {"kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": {"name": "d"}}
    request = AdmissionRequest("UPDATE", resources.DEPLOYMENTS, "scale", "ns", "d", scale, scale, user)
    requested = review("v1", "u", request, VersionedRequest(resources.DEPLOYMENTS, scale, scale))["request"]
    assert requested["kind"] == requested["requestKind"] == {"group": "autoscaling", "version": "v1", "kind": "Scale"}
    assert (requested["resource"]["resource"], requested["subResource"]) == ("deployments", "scale")


def test_patch_warnings_and_annotations_are_parsed() -> None:
    reply = answer(
        allowed=True,
        patch=encoded('[{"op":"remove","path":"/a"}]'),
        patchType="JSONPatch",
        warnings=["w", 1],
        auditAnnotations={"a": "b", "c": 1},
    )

    response = parse_response(reply, "v1", "u", mutating=True)

    assert response == AdmissionResponse(True, {}, [{"op": "remove", "path": "/a"}], ("w",), {"a": "b"})


def test_v1beta1_response_needs_neither_uid_nor_patch_type() -> None:
    reply = {"response": {"allowed": True, "patch": encoded("[]")}}

    assert parse_response(reply, "v1beta1", "u", mutating=True) == AdmissionResponse(True)


@pytest.mark.parametrize(
    ("given", "mutating", "why"),
    [
        ({"kind": "AdmissionReview"}, True, "webhook response was absent"),
        (answer(uid="x"), True, 'expected response.uid="u", got "x"'),
        (answer("v1beta1"), True, "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got"),
        (answer(patch=encoded("[]")), True, "webhook returned response.patch but not response.patchType"),
        (answer(patchType="JSONPatch"), True, "webhook returned response.patchType but not response.patch"),
        (
            answer(patch=encoded("[]"), patchType="Merge"),
            True,
            'webhook returned invalid response.patchType of "Merge"',
        ),
        (answer(patch="~", patchType="JSONPatch"), True, "response.patch is not a base64-encoded JSON document"),
        (answer(patch=7, patchType="JSONPatch"), True, "response.patch is not a base64-encoded JSON document"),
        (answer(patch=encoded("{}"), patchType="JSONPatch"), True, "response.patch is not a list of operations"),
        (answer(patch=encoded("[]")), False, "validating webhook may not return response.patch"),
        (answer(patchType="JSONPatch"), False, "validating webhook may not return response.patchType"),
    ],
)
def test_invalid_responses_are_rejected(given: Object, mutating: bool, why: str) -> None:
    with pytest.raises(BadReviewError) as caught:
        parse_response(given, "v1", "u", mutating=mutating)

    assert str(caught.value).startswith(why)


@pytest.mark.parametrize("allowed", [None, "true", 1, False])
def test_only_boolean_true_allows(allowed: Any) -> None:
    assert not parse_response(answer(allowed=allowed), "v1", "u", mutating=False).allowed


@pytest.mark.parametrize("code", [200, 0, 99999, "500", None])
def test_denial_never_has_a_success_code(code: Any) -> None:
    refusal = rejection("h", {"code": code, "status": "Success"})

    assert (refusal.http_code, refusal.status["status"]) == (400, "Failure")
    assert refusal.message == 'admission webhook "h" denied the request without explanation'
