"""
CA pins: short public key hashes that let a client verify the CA that a server presents.

The format is kubeadm's: `sha256:` and the hexadecimal SHA-256 of the certificate's DER SubjectPublicKeyInfo.
"""

import hashlib
import hmac
import re
from collections.abc import Collection

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from cluster.pki.authority import PkiError
from cluster.pki.inspect import is_signed_by_one_of

SIGNER = "signing-ca"
"""The key of a federation's ConfigMap cluster-info with the pin of the CA that issues the agents' certificates."""
_PIN = re.compile(r"sha256:[0-9a-f]{64}")


def pin_of(certificate: x509.Certificate) -> str:
    key = certificate.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return f"sha256:{hashlib.sha256(key).hexdigest()}"


def pins_of(bundle_pem: bytes) -> tuple[str, ...]:
    """Return the pin of every certificate in a bundle. Raises PkiError."""
    return tuple(pin_of(certificate) for certificate in _load(bundle_pem))


def issuer_pin(certificate_pem: bytes, bundle_pem: bytes) -> str:
    """Return the pin of the bundle's CA that issued the certificate, or an empty string. Raises PkiError."""
    certificate = _load(certificate_pem)[0]
    return next((pin_of(each) for each in _load(bundle_pem) if is_signed_by_one_of(certificate, [each])), "")


def check_pin(text: str) -> str:
    """Validate a pin and return it in lowercase. Raises PkiError."""
    pin = text.strip().lower()
    if not _PIN.fullmatch(pin):
        raise PkiError(f"{text!r} is not a valid CA pin; expected sha256: and 64 hexadecimal digits")
    return pin


def pinned(bundle_pem: bytes, pins: Collection[str]) -> bytes:
    """The certificates of a bundle that are pinned, as PEM. Raises PkiError when none is."""
    good = [
        certificate
        for certificate in _load(bundle_pem)
        if any(hmac.compare_digest(pin_of(certificate), pin) for pin in pins)
    ]
    if not good:
        raise PkiError(f"none of the presented CAs matches a pin; expected {', '.join(sorted(pins))}")
    return b"".join(certificate.public_bytes(serialization.Encoding.PEM) for certificate in good)


def _load(pem: bytes) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError as error:
        raise PkiError(f"the presented CA is not valid PEM ({len(pem)} bytes)") from error
