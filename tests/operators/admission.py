"""
What users do to admission that keeps test Pods from being created.

tests/integration/test_upgrade_checks.py checks the responses against a real API server.
"""

from typing import Any, NamedTuple

_GROUP = "admissionregistration.k8s.io/v1"
_RULE = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}


class Restriction(NamedTuple):
    objects: list[dict[str, Any]]
    response: tuple[int, str, str]
    """The code, the reason and a part of the message."""


def _object(api_version: str, kind: str, **fields: Any) -> dict[str, Any]:
    namespace = {"namespace": "kube-system"} if api_version == "v1" else {}
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": "restriction", **namespace}, **fields}


_POLICY = {
    "matchConstraints": {"resourceRules": [_RULE]},
    "validations": [{"expression": "has(object.metadata.labels) && 'team' in object.metadata.labels"}],
}
_WEBHOOK = {
    "name": "down.example.com",
    "clientConfig": {"service": {"namespace": "default", "name": "missing"}},
    "rules": [_RULE],
    "sideEffects": "None",
    "admissionReviewVersions": ["v1"],
}
POD_RESTRICTIONS = {
    "policy": Restriction(
        [
            _object(_GROUP, "ValidatingAdmissionPolicy", spec=_POLICY),
            _object(
                _GROUP,
                "ValidatingAdmissionPolicyBinding",
                spec={"policyName": "restriction", "validationActions": ["Deny"]},
            ),
        ],
        (422, "Invalid", "with binding 'restriction' denied request"),
    ),
    "webhook that is down": Restriction(
        [_object(_GROUP, "ValidatingWebhookConfiguration", webhooks=[_WEBHOOK])],
        (500, "InternalError", 'failed calling webhook "down.example.com"'),
    ),
    "quota": Restriction(
        [_object("v1", "ResourceQuota", spec={"hard": {"pods": "0"}})],
        (403, "Forbidden", "exceeded quota: restriction"),
    ),
}
