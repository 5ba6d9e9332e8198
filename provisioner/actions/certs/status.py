"""`provision certs status`: list certificates with their expiry, and find those that are not valid."""

import dataclasses
import datetime as dt
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509

from cluster.pki import catalogue
from cluster.pki.authority import PkiError
from cluster.pki.catalogue import AuthorityEntry
from cluster.pki.inspect import CertificateInfo, inspect_certificate
from cluster.pki.issue import LEAF_LIFETIME
from cluster.wording import format_columns
from inventory.model import ClusterSpec
from provisioner.errors import ProvisionError
from provisioner.phases.issue_certificates import leaf_files, signer_pem
from provisioner.phases.served_certificates import in_use
from provisioner.state import ClusterHome

SOON = 14.0  # days; certificates that expire sooner get a warning
SOON_EXIT_CODE = 5
"""Exit code of `certs status` if a certificate expires within SOON days. An invalid one gives 1."""
NOT_YET_VALID = "not yet valid"


@dataclass(frozen=True, slots=True)
class CertificateStatus:
    """The status of one certificate. For a host, this is the last certificate it reported as in use."""

    name: str
    host: str
    """Empty for CAs and the operator's certificates."""
    days_left: float | None
    """None if the certificate is missing or unreadable."""
    due: bool
    """
    It is invalid or has less than a third of its lifetime left, so the next run renews it. For a CA: it is invalid or
    expires before a new leaf would.
    """
    why: str = ""
    renewal: str = ""
    """How it is renewed: `host`, `request` (the node submits a CSR) or `operator`. Empty for CAs."""

    @property
    def is_invalid(self) -> bool:
        """Whether the certificate is expired, not yet valid, missing or corrupt."""
        return self.days_left is None or self.days_left < 0 or self.why == NOT_YET_VALID

    @property
    def expires_soon(self) -> bool:
        return self.days_left is not None and 0 <= self.days_left < SOON


def read_certificates(spec: ClusterSpec, pki: Path, now: dt.datetime) -> list[CertificateStatus]:
    """Return the status of the CAs, then the operator's certificates, then each host's."""
    statuses = [status for entry in catalogue.AUTHORITIES for status in _authority(entry, pki, now)]
    for entry, host, path in sorted(leaf_files(spec, pki), key=lambda leaf: leaf[1]):
        shown = _status(entry.name, host, path, now, folder=pki / "hosts" / host if host else pki)
        renewal = entry.renewed_by(has_all_keys=spec.renews_all_certificates)
        statuses.append(dataclasses.replace(shown, renewal=renewal.value))
    return statuses


def _authority(entry: AuthorityEntry, pki: Path, now: dt.datetime) -> list[CertificateStatus]:
    """Return the status of the signing CA, followed by the other trusted CA during a rotation."""
    path = pki / f"{entry.path}.crt"
    try:
        bundle = x509.load_pem_x509_certificates(path.read_bytes())
        signer = inspect_certificate(signer_pem(pki, entry)).serial
    except (OSError, ValueError, ProvisionError):
        return [_status(entry.name, "", path, now, folder=pki, least=LEAF_LIFETIME.days)]
    statuses = []
    for certificate in sorted(bundle, key=lambda candidate: candidate.serial_number != signer):
        signs = certificate.serial_number == signer
        left = (certificate.not_valid_after_utc - now).total_seconds() / 86400
        why = NOT_YET_VALID if now < certificate.not_valid_before_utc else ""
        due = signs and (left < LEAF_LIFETIME.days or bool(why))
        statuses.append(CertificateStatus(entry.name if signs else f"{entry.name}, trusted too", "", left, due, why))
    return statuses


def _status(
    name: str, host: str, path: Path, now: dt.datetime, *, folder: Path, least: float = 0.0
) -> CertificateStatus:
    try:
        info = inspect_certificate(in_use(path, folder))
    except FileNotFoundError:
        return CertificateStatus(name, host, None, True, "missing")
    except (PkiError, OSError) as error:
        return CertificateStatus(name, host, None, True, str(error))
    left = info.days_left(now)
    if now < info.not_before:
        return CertificateStatus(name, host, left, True, NOT_YET_VALID)
    return CertificateStatus(name, host, left, left < (least or _renewal_days(info)))


def _renewal_days(info: CertificateInfo) -> float:
    return (info.not_after - info.validity.due_at).total_seconds() / 86400


def invalid_authorities(pki: Path, now: dt.datetime) -> list[CertificateStatus]:
    """Return the existing CAs that cannot sign a usable certificate."""
    signers = (
        _authority(entry, pki, now)[0] for entry in catalogue.AUTHORITIES if (pki / f"{entry.path}.crt").exists()
    )
    return [status for status in signers if status.is_invalid]


def require_valid_authorities(home: ClusterHome, now: dt.datetime) -> None:
    """Raise ProvisionError if a CA has expired or is not yet valid."""
    if invalid := invalid_authorities(home.pki, now):
        problem = "is not yet valid" if invalid[0].why == NOT_YET_VALID else "has expired"
        raise ProvisionError(
            "no certificate can be issued",
            why=f"CA {', '.join(status.name for status in invalid)} {problem}",
            next_step=f"Replace the CAs with `{home.command('certs rotate-ca')}`; this requires only SSH, not the API.",
        )


def advice(statuses: list[CertificateStatus], home: ClusterHome) -> str:
    """Return advice for certificates that have expired or expire soon, or "" if there are none. Pure."""
    if not any(status.is_invalid or status.expires_soon or status.due for status in statuses):
        return ""
    authorities = {entry.name for entry in catalogue.AUTHORITIES}
    clock = "Check this machine's clock first. " if any(status.why == NOT_YET_VALID for status in statuses) else ""
    if any(status.name in authorities and status.due for status in statuses):
        return f"{clock}Replace the CAs with `{home.command('certs rotate-ca')}`; this requires only SSH, not the API."
    return f"{clock}Renew them with `{home.command('certs rotate --due')}`; this requires only SSH, not the API."


def lines(statuses: list[CertificateStatus]) -> list[str]:
    """Format the certificates as a table. Pure."""
    rows = [("CERTIFICATE", "HOST", "DAYS LEFT", "")]
    for status in statuses:
        left = f"{status.days_left:.0f}" if status.days_left is not None else "-"
        remark = status.why or (
            "expired" if status.is_invalid else "expires soon" if status.expires_soon else "due" if status.due else ""
        )
        rows.append((status.name, status.host or "-", left, remark))
    return format_columns(rows)
