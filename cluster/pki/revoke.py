"""
Create and read certificate revocation lists (CRLs).

etcd reads its CRL at every handshake (--client-crl-file, --peer-crl-file) and compares serial numbers.
"""

import datetime as dt
from collections.abc import Iterable

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization

from cluster.pki.authority import Authority, PkiError
from cluster.pki.validity import BACKDATE


def revoked_serials(crl_pem: bytes) -> frozenset[int]:
    """Return the serial numbers in a CRL. Raises PkiError if the CRL is invalid."""
    return frozenset(entry.serial_number for entry in _load_crl(crl_pem))


def make_revocations(authority: Authority, serials: Iterable[int], *, now: dt.datetime) -> bytes:
    """
    Return a complete PEM CRL that revokes `serials`. `now` is timezone-aware.

    The CRL is valid as long as the CA, because it is reissued on every change rather than periodically.
    """
    builder = (
        x509.CertificateRevocationListBuilder()
        .issuer_name(authority.certificate.subject)
        .last_update(now - BACKDATE)
        .next_update(authority.certificate.not_valid_after_utc)
    )
    for serial in sorted(set(serials)):
        entry = x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(now - BACKDATE).build()
        builder = builder.add_revoked_certificate(entry)
    return builder.sign(authority.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def is_signed_by(crl_pem: bytes, ca_pem: bytes) -> bool:
    """Return whether this CA signed the CRL. Raises PkiError if the CRL is invalid."""
    key = x509.load_pem_x509_certificate(ca_pem).public_key()
    try:
        return _load_crl(crl_pem).is_signature_valid(key)  # type: ignore[arg-type]  # CA keys are signing keys
    except (InvalidSignature, TypeError):
        return False


def _load_crl(crl_pem: bytes) -> x509.CertificateRevocationList:
    try:
        return x509.load_pem_x509_crl(crl_pem)
    except ValueError as error:
        raise PkiError(f"cannot read the certificate revocation list: {error}; remove it to have it recreated") from (
            error
        )
