"""Tests CSRs: the server sets the requester, and only the approval subresource can approve."""

import base64
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.integration.conftest import Api

REQUESTS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"


def request(name: str, **spec: Any) -> dict[str, Any]:
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "visitor")])
    key = ec.generate_private_key(ec.SECP256R1())
    requested = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    pem = base64.b64encode(requested.public_bytes(serialization.Encoding.PEM)).decode()
    request_spec = {"request": pem, "signerName": "example.com/signer", "usages": ["client auth"], **spec}
    return {"metadata": {"name": name}, "spec": request_spec}


def decision(kind: str) -> dict[str, str]:
    return {"type": kind, "status": "True", "reason": "R", "message": "m"}


async def test_requester_fields_are_set_by_the_server(api: Api) -> None:
    body = request("liar", username="system:node:a", uid="1", groups=["system:nodes"], extra={"a": ["b"]})
    status, created = await api.call("POST", REQUESTS, body)

    assert status == 201
    assert created["spec"]["username"] == "admin"
    assert created["spec"]["groups"] == ["system:masters", "system:authenticated"]
    assert "extra" not in created["spec"]


async def test_approval_changes_conditions_and_nothing_else(api: Api) -> None:
    _, created = await api.call(
        "POST", REQUESTS, {**request("asked"), "status": {"conditions": [decision("Approved")]}}
    )
    assert created["status"] == {}

    other = {**created["spec"], "signerName": "other.com/x"}
    status, approved = await api.call(
        "PUT",
        f"{REQUESTS}/asked/approval",
        {**created, "spec": other, "status": {"conditions": [decision("Approved")], "certificate": "eA=="}},
    )
    assert status == 200
    assert approved["spec"]["signerName"] == "example.com/signer"
    assert "certificate" not in approved["status"]
    (condition,) = approved["status"]["conditions"]
    assert condition["type"] == "Approved"
    assert condition["lastUpdateTime"]
    assert condition["lastTransitionTime"]

    status, kept = await api.call("PUT", f"{REQUESTS}/asked", {**approved, "status": {}, "spec": other})
    assert (status, kept["status"], kept["spec"]) == (200, approved["status"], approved["spec"])


async def test_signer_cannot_add_or_remove_an_approval(api: Api) -> None:
    await api.call("POST", REQUESTS, request("signed"))
    merge = "application/merge-patch+json"
    sneaked = {"status": {"conditions": [decision("Approved"), decision("Failed")]}}
    status, rejected = await api.call("PATCH", f"{REQUESTS}/signed/status", sneaked, merge)
    assert (status, rejected["details"]["causes"][0]["message"]) == (
        422,
        'Forbidden: updates may not add a condition of type "Approved"',
    )

    await api.call("PATCH", f"{REQUESTS}/signed/approval", {"status": {"conditions": [decision("Approved")]}}, merge)
    status, rejected = await api.call("PATCH", f"{REQUESTS}/signed/status", {"status": {"conditions": None}}, merge)
    assert (status, rejected["details"]["causes"][0]["message"]) == (
        422,
        'Forbidden: updates may not remove a condition of type "Approved"',
    )
    _, stored = await api.call("GET", f"{REQUESTS}/signed")
    assert [c["type"] for c in stored["status"]["conditions"]] == ["Approved"]
