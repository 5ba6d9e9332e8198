"""
Revoke the etcd certificates of removed hosts. Members read the revocation list on every handshake.

The list is stored next to the CA, and Ansible installs it on the members like the certificates.
"""

import datetime as dt
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from cluster.pki import catalogue
from cluster.pki.authority import load_authority
from cluster.pki.revoke import is_signed_by, make_revocations, revoked_serials
from cluster.process.atomic_file import write_atomically

LIST = "etcd/ca.crl"
"""Relative to `pki/`, and to /etc/kubernetes/pki on members."""
_AUTHORITY = catalogue.authority_named("etcd-ca")


def revocations_pending(pki: Path) -> bool:
    """Return whether the list is missing or signed by a CA that is no longer trusted."""
    path, authority = pki / LIST, pki / f"{_AUTHORITY.path}.crt"
    if not path.exists() or not authority.exists():
        return True
    # There are two CAs during a rotation. Members read the serial numbers regardless of which signed the list.
    trusted = x509.load_pem_x509_certificates(authority.read_bytes())
    pems = (certificate.public_bytes(serialization.Encoding.PEM) for certificate in trusted)
    return not any(is_signed_by(path.read_bytes(), pem) for pem in pems)


def ensure_revocations(pki: Path, now: dt.datetime) -> None:
    """Write the list if needed, keeping all earlier revocations."""
    if revocations_pending(pki):
        _write(pki, _read_revoked_serials(pki), now)


def revoke_host(pki: Path, host: str, now: dt.datetime) -> int:
    """Revoke all of the host's stored certificates from the etcd CA, and return how many were newly revoked."""
    known = _read_revoked_serials(pki)
    serials = _serials(pki / "hosts" / host, (pki / f"{_AUTHORITY.path}.crt").read_bytes())
    if serials - known or revocations_pending(pki):
        _write(pki, known | serials, now)
    return len(serials - known)


def is_revoked(pki: Path, host: str) -> bool:
    """Return whether all of the host's etcd certificates are revoked."""
    return _serials(pki / "hosts" / host, (pki / f"{_AUTHORITY.path}.crt").read_bytes()) <= _read_revoked_serials(pki)


def _read_revoked_serials(pki: Path) -> frozenset[int]:
    path = pki / LIST
    return revoked_serials(path.read_bytes()) if path.exists() else frozenset()


def _serials(folder: Path, authority_pem: bytes) -> frozenset[int]:
    issuer = x509.load_pem_x509_certificate(authority_pem).subject
    certificates = [x509.load_pem_x509_certificate(path.read_bytes()) for path in sorted(folder.rglob("*.crt"))]
    return frozenset(certificate.serial_number for certificate in certificates if certificate.issuer == issuer)


def _write(pki: Path, serials: frozenset[int], now: dt.datetime) -> None:
    authority = load_authority(
        (pki / f"{_AUTHORITY.path}.crt").read_bytes(), (pki / f"{_AUTHORITY.path}.key").read_bytes()
    )
    write_atomically(pki / LIST, make_revocations(authority, serials, now=now), mode=0o644)
