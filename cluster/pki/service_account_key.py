"""
The key pair that signs and verifies ServiceAccount tokens: `sa.key` and `sa.pub`.

The provisioner creates it once per cluster. The API server and the controller manager read it.
"""

import base64
import hashlib

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from cluster.pki.authority import make_private_key, private_key_pem

PRIVATE_FILE = "sa.key"
PUBLIC_FILE = "sa.pub"
RSA_BITS = 2048


def make_service_account_key(*, temporary: bool = False) -> tuple[bytes, bytes]:
    """
    Return (private PEM, public PEM) of an RSA key, because some services outside the cluster accept only RS256.

    A `temporary` key is on the curve P-256 (ES256) instead, which takes no time to generate and to load.
    """
    key = make_private_key() if temporary else rsa.generate_private_key(65537, RSA_BITS)
    public = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    return private_key_pem(key), public


def key_ids(public_pem: bytes) -> tuple[str, ...]:
    """
    Return the key IDs (the `kid` token header) of these public keys. Raises ValueError for an invalid key.

    Source: kubernetes/pkg/serviceaccount/jwt.go: SHA-256 over the DER of the public key.
    """
    end = b"-----END PUBLIC KEY-----\n"
    return tuple(_key_id(part + end) for part in public_pem.split(end) if part.strip())


def _key_id(public_pem: bytes) -> str:
    der = serialization.load_pem_public_key(public_pem).public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return base64.urlsafe_b64encode(hashlib.sha256(der).digest()).rstrip(b"=").decode()
