"""
Proof of possession for an agent with an expired certificate: a token signed with the certificate's key. Pure.

TLS servers reject expired certificates, and the bootstrap token has expired long before. The token embeds the
certificate, is valid for minutes, and only allows requesting a new certificate.
"""

import base64
import datetime as dt
from collections.abc import Sequence
from typing import Any

import jwt
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from cluster.pki.authority import PkiError
from cluster.pki.inspect import describe
from cluster.pki.issue import Usage
from federation.api.kinds import GROUP as API_GROUP
from federation.membership import agents

TYPE = "hanse-member-return+jwt"
AUDIENCE = f"{API_GROUP}/return"
LIFETIME = dt.timedelta(minutes=5)
MAX_EXPIRED_AGE = dt.timedelta(days=365)
"""Maximum time since the certificate expired."""
MAX_BYTES = 8192


class ProofError(ValueError):
    """The proof is invalid. The message gives the reason."""


def make_proof(certificate_pem: bytes, key_pem: bytes, now: dt.datetime) -> str:
    """Sign a proof with the certificate's key. Raises PkiError."""
    try:
        certificate = x509.load_pem_x509_certificate(certificate_pem)
        key = serialization.load_pem_private_key(key_pem, password=None)
    except (ValueError, TypeError) as error:
        raise PkiError("the agent's certificate and key cannot be read") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise PkiError("the agent's key is not an elliptic curve key")
    shown = base64.b64encode(certificate.public_bytes(serialization.Encoding.DER)).decode()
    claims = {"aud": AUDIENCE, "iat": now, "exp": now + LIFETIME}
    return jwt.encode(claims, key, algorithm="ES256", headers={"typ": TYPE, "x5c": [shown]})


def is_proof(token: str) -> bool:
    """Return whether the token claims to be a proof. Other tokens are left to other authenticators."""
    return len(token) <= MAX_BYTES and _header(token).get("typ") == TYPE


def read_proof(token: str, authorities: Sequence[x509.Certificate], now: dt.datetime) -> tuple[str, tuple[str, ...]]:
    """Verify a proof against the agent CAs in `authorities` and return (user, groups). Raises ProofError."""
    certificate = _certificate(_header(token))
    if not any(_is_signed_by(certificate, authority) for authority in authorities):
        raise ProofError("the certificate was not issued by the federation")
    info = describe(certificate)
    name, groups = info.content.common_name, info.content.organizations
    if agents.cluster_of(name, groups) is None or Usage.CLIENT not in info.content.usages:
        raise ProofError("the certificate does not belong to a member's agent")
    if now < info.not_after:
        raise ProofError("the certificate has not expired: use it directly")
    if now > info.not_after + MAX_EXPIRED_AGE:
        raise ProofError(f"the certificate expired on {info.not_after:%Y-%m-%d}, too long ago: join the cluster again")
    uid = agents.uid_of(groups)
    _check(token, certificate, now)
    return name, (agents.RETURNING, agents.uid_group(uid))


def _check(token: str, certificate: x509.Certificate, now: dt.datetime) -> None:
    key = certificate.public_key()
    if not isinstance(key, ec.EllipticCurvePublicKey):
        raise ProofError("the certificate's key is not an elliptic curve key")
    try:
        # Times are checked below against the given clock.
        claims = jwt.decode(
            token,
            key,
            algorithms=["ES256"],
            audience=AUDIENCE,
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


def _is_signed_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except (InvalidSignature, ValueError, TypeError):
        return False
    return True
