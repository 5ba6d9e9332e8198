"""
Request a certificate from a cluster with a CertificateSigningRequest and wait for the result.

The request is made with the client's identity; approval and signing are up to the cluster. This module imports the
cryptography library, so services that rarely need it should import it lazily.
"""

import asyncio
import base64
from collections.abc import Iterable, Mapping

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.pki.authority import make_private_key, private_key_pem
from cluster.pki.issue import CertificateContent, KeyPair
from cluster.pki.signing_request import make_signing_request
from cluster.waiting import Backoff

REQUESTS = resources.named("certificatesigningrequests.certificates.k8s.io")
ANSWER_SECONDS = 30.0
FIRST_LOOK, LAST_LOOK = 0.05, 1.0
"""Initial and maximum polling interval in seconds. The interval doubles after each poll."""


class DeniedError(Exception):
    """The cluster denied the request or failed to sign it. The message comes from the request's condition."""


async def ask_for_certificate(
    client: ApiClient,
    content: CertificateContent,
    *,
    signer: str,
    usages: Iterable[str],
    prefix: str,
    annotations: Mapping[str, str] | None = None,
) -> KeyPair:
    """
    Generate a private key and return it with a certificate for it. The key is never sent to the cluster.

    Args:
        client: The client that submits the request.
        content: The certificate's content, except for the usages.
        signer: `spec.signerName`.
        usages: Key usages, spelled as in the API.
        prefix: The prefix of the request's name.
        annotations: Annotations for the approver.

    Raises DeniedError, ApiError, or TimeoutError if the request is not approved and signed in time.
    """
    key = make_private_key()
    request: Object = {
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"generateName": f"{prefix[:220]}-", "annotations": dict(annotations or {})},
        "spec": {
            "request": base64.b64encode(make_signing_request(content, key)).decode(),
            "signerName": signer,
            "usages": sorted(usages),
        },
    }
    created = await client.create(REQUESTS, request)
    async with asyncio.timeout(ANSWER_SECONDS):
        return KeyPair(await _wait_for_certificate(client, created["metadata"]["name"]), private_key_pem(key))


async def _wait_for_certificate(client: ApiClient, name: str) -> bytes:
    backoff = Backoff(FIRST_LOOK, LAST_LOOK)
    while True:
        await asyncio.sleep(backoff.fail())
        status = (await client.get(REQUESTS, name)).get("status") or {}
        for condition in status.get("conditions") or ():
            if condition.get("type") in ("Denied", "Failed"):
                raise DeniedError(str(condition.get("message") or condition["type"]))
        if status.get("certificate"):
            return base64.b64decode(status["certificate"])
