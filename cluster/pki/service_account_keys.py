"""Load the keys of ServiceAccount tokens, select their algorithms, and publish them at /openid/v1/jwks."""

import base64
import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import jwt
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from jwt.algorithms import ECAlgorithm, RSAAlgorithm

_CURVE_ALGORITHMS = {"secp256r1": "ES256", "secp384r1": "ES384", "secp521r1": "ES512"}


@dataclass(frozen=True, slots=True)
class VerificationKey:
    """A public key with the only algorithm that it may be used with."""

    key: ec.EllipticCurvePublicKey | rsa.RSAPublicKey
    algorithm: str
    key_id: str

    @classmethod
    def from_public_key(cls, key: object) -> "VerificationKey":
        if isinstance(key, ec.EllipticCurvePublicKey):
            algorithm = _CURVE_ALGORITHMS.get(key.curve.name)
            if algorithm is None:
                raise ValueError(f"ServiceAccount key is on curve {key.curve.name}; use P-256")
        elif isinstance(key, rsa.RSAPublicKey):
            algorithm = "RS256"
        else:
            raise ValueError(f"ServiceAccount key is a {type(key).__name__}; use ECDSA P-256 or RSA")
        der = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
        return cls(key, algorithm, _base64url(hashlib.sha256(der).digest()))


class SigningKey:
    """A private key that signs tokens. The constructor raises ValueError if the PEM text is not such a key."""

    def __init__(self, pem: bytes) -> None:
        private = serialization.load_pem_private_key(pem, password=None)
        public = VerificationKey.from_public_key(private.public_key())
        self._key = jwt.Key.load(private, public.algorithm)  # type: ignore[arg-type]  # from_public_key rejects other types
        self._key_id = public.key_id

    def sign(self, claims: dict[str, Any]) -> str:
        return jwt.encode(claims, self._key, headers={"kid": self._key_id, "typ": None})


def load_verification_keys(pem: bytes) -> list[VerificationKey]:
    """
    Load all keys of a `--service-account-key-file`. For a private key or a certificate, its public key is used.

    Raises ValueError if there is none.
    """
    keys = []
    for block in _pem_blocks(pem):
        try:
            if b"PUBLIC KEY" in block:
                public: object = serialization.load_pem_public_key(block)
            elif block.startswith(b"-----BEGIN CERTIFICATE-----"):
                public = x509.load_pem_x509_certificate(block).public_key()
            else:
                public = serialization.load_pem_private_key(block, password=None).public_key()
        except (ValueError, TypeError, UnsupportedAlgorithm) as error:
            raise ValueError(f"a ServiceAccount key cannot be read: {error}; provide PEM keys") from error
        keys.append(VerificationKey.from_public_key(public))
    if not keys:
        raise ValueError("the ServiceAccount key file has no PEM key")
    return keys


def json_web_keys(keys: Sequence[VerificationKey]) -> dict[str, Any]:
    """/openid/v1/jwks."""
    published = []
    for key in keys:
        if isinstance(key.key, ec.EllipticCurvePublicKey):
            parameters: dict[str, Any] = ECAlgorithm.to_jwk(key.key, as_dict=True)
        else:
            parameters = RSAAlgorithm.to_jwk(key.key, as_dict=True)
        parameters.pop("key_ops", None)
        published.append({"use": "sig", "kid": key.key_id, "alg": key.algorithm, **parameters})
    return {"keys": published}


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _pem_blocks(pem: bytes) -> list[bytes]:
    blocks: list[bytes] = []
    current: list[bytes] = []
    for line in pem.splitlines():
        if line.startswith(b"-----BEGIN "):
            current = []
        current.append(line)
        # Skip the EC PARAMETERS block that openssl writes before a key.
        if line.startswith(b"-----END ") and (b"KEY-----" in line or b"CERTIFICATE-----" in line):
            blocks.append(b"\n".join(current) + b"\n")
    return blocks
