"""
Requests an agent certificate from the federation.

The client authenticates with a bootstrap token, the current certificate, or proof of an expired one.
"""

import base64

from cluster.client.certificate_requests import ask_for_certificate
from cluster.client.rest import ApiClient
from cluster.pki.issue import CertificateContent, KeyPair
from federation.membership import agents


async def request_certificate(
    client: ApiClient, cluster: str, identity: str, server: str, authority: bytes = b""
) -> KeyPair:
    """
    Generate a key and request a certificate for it.

    Args:
        identity: The UID of the member's kube-system.
        server: External URL of the member's API server.
        authority: CA of that server in PEM format.

    Raises DeniedError, ApiError or TimeoutError.
    """
    return await ask_for_certificate(
        client,
        CertificateContent(common_name=agents.user_of(cluster), organizations=(agents.GROUP,)),
        signer=agents.SIGNER,
        usages=agents.USAGES,
        prefix=f"federation-agent-{cluster}",
        annotations={
            agents.IDENTITY: identity,
            agents.SERVER: server,
            agents.AUTHORITY: base64.b64encode(authority).decode(),
        },
    )
