"""
The credentials of a single-process control plane: CA, serving certificate, ServiceAccount keys, and tokens for the
administrator and the components. They are created in the data directory on first start and reused afterwards.
"""

import csv
import datetime as dt
import io
import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from cluster.clock import utc_now
from cluster.pki.authority import Authority, load_authority, make_authority
from cluster.pki.catalogue import CERTIFICATES, ClusterFacts, HostFacts
from cluster.pki.inspect import needs_renewal
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from cluster.pki.service_account_key import make_service_account_key
from cluster.process.atomic_file import write_atomically

SERVING_LIFETIME = dt.timedelta(days=365)
"""Renewed in the last third of its lifetime: at startup, or by a federation's supervisor."""

ADMIN, CONTROLLER_MANAGER, SCHEDULER, NODES = (
    "admin",
    "system:kube-controller-manager",
    "system:kube-scheduler",
    "nodes",
)
_GROUPS = {ADMIN: "system:masters", CONTROLLER_MANAGER: "", SCHEDULER: "", NODES: "system:masters"}


@dataclass(frozen=True, slots=True)
class Identity:
    """Paths of PEM files and of the token file; tokens by user."""

    ca: Path
    ca_key: Path
    certificate: Path
    key: Path
    service_account_key: Path
    service_account_public: Path
    token_file: Path
    tokens: dict[str, str]

    def __repr__(self) -> str:
        return f"Identity(ca={self.ca})"


def ensure_identity(
    directory: Path,
    *,
    addresses: tuple[str, ...],
    service_address: str,
    users: Mapping[str, str] = _GROUPS,
    temporary: bool = False,
) -> Identity:
    """
    Create missing credentials under `directory`, and reissue the serving certificate if it is outdated.

    Args:
        addresses: The API server's addresses and host names, in addition to loopback.
        service_address: The address of the Service default/kubernetes.
        users: The users that get a token, each with its group.
        temporary: Whether the directory is discarded on exit.

    Raises:
        OSError: The directory is not writable.
        PkiError: An existing file is not valid key material.
    """
    pki = directory / "pki"
    pki.mkdir(mode=0o700, parents=True, exist_ok=True)
    identity = Identity(
        pki / "ca.crt",
        pki / "ca.key",
        pki / "apiserver.crt",
        pki / "apiserver.key",
        pki / "sa.key",
        pki / "sa.pub",
        directory / "tokens.csv",
        _tokens(directory / "tokens.csv", users),
    )
    authority = _authority("kubernetes", identity.ca, identity.ca_key)
    _certificate(identity.certificate, identity.key, authority, _content(addresses, service_address))
    if not (identity.service_account_key.exists() and identity.service_account_public.exists()):
        private, public = make_service_account_key(temporary=temporary)
        write_atomically(identity.service_account_public, public)
        write_atomically(identity.service_account_key, private)
    return identity


def ensure_front_proxy(directory: Path) -> list[str]:
    """Create the credentials with which the API server calls aggregated servers, and return its flags for them."""
    pki, name = directory / "pki", "front-proxy-client"
    ca, certificate, key = pki / "front-proxy-ca.crt", pki / f"{name}.crt", pki / f"{name}.key"
    authority = _authority("front-proxy-ca", ca, ca.with_suffix(".key"))
    _certificate(certificate, key, authority, CertificateContent(name, usages=(Usage.CLIENT,)))
    return [
        f"--requestheader-client-ca-file={ca}", f"--requestheader-allowed-names={name}",
        "--requestheader-username-headers=X-Remote-User", "--requestheader-group-headers=X-Remote-Group",
        "--requestheader-extra-headers-prefix=X-Remote-Extra-",
        f"--proxy-client-cert-file={certificate}", f"--proxy-client-key-file={key}",
    ]  # fmt: skip


def _authority(name: str, certificate: Path, key: Path) -> Authority:
    if certificate.exists() and key.exists():
        return load_authority(certificate.read_bytes(), key.read_bytes())
    authority = make_authority(name, now=utc_now())
    write_atomically(key, authority.key_pem)
    # Write the certificate last, so that an incomplete pair is regenerated.
    write_atomically(certificate, authority.certificate_pem)
    return authority


def _content(addresses: tuple[str, ...], service_address: str) -> CertificateContent:
    (entry,) = [entry for entry in CERTIFICATES if entry.name == "apiserver"]
    return entry.content(HostFacts("localhost", addresses), ClusterFacts(service_address=service_address))


def _certificate(certificate: Path, key: Path, authority: Authority, wanted: CertificateContent) -> None:
    now = utc_now()
    if certificate.exists() and key.exists():
        existing = certificate.read_bytes()
        if not needs_renewal(existing, wanted, authority.certificate_pem, now=now):
            return
    pair = issue_key_pair(authority, wanted, now=now, lifetime=SERVING_LIFETIME)
    certificate.unlink(missing_ok=True)
    write_atomically(key, pair.key_pem)
    write_atomically(certificate, pair.certificate_pem)


def _tokens(path: Path, users: Mapping[str, str]) -> dict[str, str]:
    """Return a token for each user, creating missing ones. Other users in the file are left unchanged."""
    text = path.read_text() if path.exists() else ""
    known = {row[1]: row[0] for row in csv.reader(io.StringIO(text)) if len(row) > 1}
    missing = [user for user in users if user not in known]
    if missing:
        out = io.StringIO(text if not text or text.endswith("\n") else text + "\n")
        out.seek(0, io.SEEK_END)
        writer = csv.writer(out, lineterminator="\n")
        for user in missing:
            known[user] = secrets.token_urlsafe(32)
            writer.writerow([known[user], user, user, users[user]])
        write_atomically(path, out.getvalue().encode())
    return {user: known[user] for user in users}
