"""
Record the certificates that hosts last reported as in use, where they differ from those last sent.

Hosts renew most certificates themselves, and an interrupted run leaves old ones in use, so expiry checks use this
record. Keys stay on the hosts; `pki/hosts/NAME/shown.json` contains only certificates.
"""

import json
from collections.abc import Mapping
from pathlib import Path

from cluster.settings import PKI_DIR
from cluster.stored_formats import SHOWN_CERTIFICATES, migrate_to_current
from provisioner.state_files import known_format, write_stored


def record_served_certificates(pki: Path, host: str, reported: Mapping[str, str]) -> None:
    """
    Replace the record of a host's certificates.

    Args:
        pki: The cluster's PKI directory.
        host: The host name.
        told: Path on the host -> PEM, or "" for a corrupt pair. Empty for a new or unknown host.
    """
    folder = pki / "hosts" / host
    pems = {}
    for path, pem in reported.items():
        name = str(Path(path).relative_to(PKI_DIR))
        sent = folder / name
        if sent.exists() and sent.read_bytes() != pem.encode():
            pems[name] = pem
    _write(folder, pems)


def forget_served_certificate(pki: Path, host: str, name: str) -> None:
    """Drop one certificate from the record because it will be replaced. `name` is relative to the host's directory."""
    folder = pki / "hosts" / host
    _write(folder, {path: pem for path, pem in _read(folder).items() if path != name})


def in_use(certificate: Path, folder: Path) -> bytes:
    """Return the certificate in use on a host: the one it renewed, or else the one sent. Raises OSError."""
    renewed = _read(folder).get(str(certificate.relative_to(folder)))
    return certificate.read_bytes() if renewed is None else renewed.encode()


def _read(folder: Path) -> dict[str, str]:
    """Read the record. A corrupt file counts as empty, and the hosts are queried again."""
    path = folder / "shown.json"
    try:
        with known_format():
            return dict(migrate_to_current(SHOWN_CERTIFICATES, json.loads(path.read_bytes()), str(path))["renewed"])
    except (FileNotFoundError, ValueError, TypeError, KeyError):
        return {}


def _write(folder: Path, renewed: Mapping[str, str]) -> None:
    path = folder / "shown.json"
    if renewed == _read(folder):
        return
    if renewed:
        write_stored(path, SHOWN_CERTIFICATES, {"renewed": renewed}, mode=0o644)
    else:
        path.unlink(missing_ok=True)
