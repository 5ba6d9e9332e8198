"""
Proof of possession for an expired certificate: a token signed with the certificate's key. Pure.

TLS servers reject expired certificates. The token embeds the certificate and is valid for minutes. Nodes and a
federation's agents use it only to request a new certificate.
"""

import base64
import datetime as dt
from collections.abc import Sequence
from typing import Any, NamedTuple

import jwt
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from cluster.pki.authority import PkiError
from cluster.pki.inspect import CertificateInfo, describe, is_signed_by_one_of
from cluster.pki.issue import Usage

LIFETIME = dt.timedelta(minutes=5)
MAX_EXPIRED_AGE = dt.timedelta(days=365)
"""Maximum time since the certificate expired."""
MAX_BYTES = 8192


class ProofKind(NamedTuple):
    """Keeps a proof for one purpose from being accepted for another."""

    type: str
    audience: str


NODE_PROOF = ProofKind("hanse-node-return+jwt", "hanse.io/node-return")


class ProofError(ValueError):
    """The proof is invalid. The message gives the reason."""


def make_proof(kind: ProofKind, certificate_pem: bytes, key_pem: bytes, now: dt.datetime) -> str:
    """Sign a proof with the certificate's key. Raises PkiError."""
    try:
        certificate = x509.load_pem_x509_certificate(certificate_pem)
        key = serialization.load_pem_private_key(key_pem, password=None)
    except (ValueError, TypeError) as error:
        raise PkiError("the certificate and key cannot be read") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise PkiError("the certificate's key is not an elliptic curve key")
    shown = base64.b64encode(certificate.public_bytes(serialization.Encoding.DER)).decode()
    claims = {"aud": kind.audience, "iat": now, "exp": now + LIFETIME}
    return jwt.encode(claims, jwt.Key.load(key, "ES256"), headers={"typ": kind.type, "x5c": [shown]})


def is_proof(kind: ProofKind, token: str) -> bool:
    """Return whether the token claims to be a proof. Other tokens are left to other authenticators."""
    return len(token) <= MAX_BYTES and _header(token).get("typ") == kind.type


def read_proof(
    kind: ProofKind, token: str, authorities: Sequence[x509.Certificate], now: dt.datetime
) -> CertificateInfo:
    """Verify a proof and return its expired client certificate. Raises ProofError."""
    certificate = _certificate(_header(token))
    if not is_signed_by_one_of(certificate, authorities):
        raise ProofError("the certificate was not issued by a trusted CA")
    info = describe(certificate)
    if Usage.CLIENT not in info.content.usages:
        raise ProofError("the certificate is not a client certificate")
    if now < info.not_after:
        raise ProofError("the certificate has not expired: use it directly")
    if now > info.not_after + MAX_EXPIRED_AGE:
        raise ProofError(f"the certificate expired on {info.not_after:%Y-%m-%d}, too long ago: join the cluster again")
    _check(kind, token, certificate, now)
    return info


def _check(kind: ProofKind, token: str, certificate: x509.Certificate, now: dt.datetime) -> None:
    key = certificate.public_key()
    if not isinstance(key, ec.EllipticCurvePublicKey):
        raise ProofError("the certificate's key is not an elliptic curve key")
    try:
        # Times are checked below against the given clock.
        claims = jwt.decode(
            token,
            jwt.Key.load(key, "ES256"),
            audience=kind.audience,
            options={"verify_exp": False, "verify_iat": False, "require": ["exp", "iat", "aud"]},
        )
        begins, ends = float(claims["iat"]), float(claims["exp"])
    except (jwt.PyJWTError, TypeError, ValueError) as error:
        raise ProofError("the proof is not signed by the certificate's key") from error
    seconds = now.timestamp()
    if ends - begins > LIFETIME.total_seconds() or not begins - LIFETIME.total_seconds() <= seconds < ends:
        raise ProofError("the proof is not valid at this time: check the clocks")


def _header(token: str) -> dict[str, Any]:
    try:
        return jwt.get_unverified_header(token)
    except jwt.PyJWTError:
        return {}


def _certificate(header: dict[str, Any]) -> x509.Certificate:
    shown = header.get("x5c")
    if not isinstance(shown, list) or len(shown) != 1 or not isinstance(shown[0], str):
        raise ProofError("the proof contains no certificate")
    try:
        return x509.load_der_x509_certificate(base64.b64decode(shown[0], validate=True))
    except ValueError as error:
        raise ProofError("the proof contains an invalid certificate") from error
