"""
Which certificates hosts show, as they last told it, where these are not the ones that were sent there last.

Hosts renew most of theirs by themselves, and a run that was cut off leaves old ones in use. So whoever asks what is due
asks for the certificate in use. Keys stay on hosts; `pki/hosts/NAME/shown.json` holds certificates alone.
"""

import json
from collections.abc import Mapping
from pathlib import Path

from cluster.settings import PKI_DIR
from cluster.stored_formats import SHOWN_CERTIFICATES, migrate_to_current
from provisioner.state_files import known_format, write_stored


def remember_shown(pki: Path, host: str, told: Mapping[str, str]) -> None:
    """
    Keep what a host tells in place of what it told before.

    Args:
        pki: The cluster's folder.
        host: Its name.
        told: Path on the host -> PEM, empty for a pair that is damaged. Nothing of a host that is new or unknown.
    """
    folder = pki / "hosts" / host
    found = {}
    for path, pem in told.items():
        name = str(Path(path).relative_to(PKI_DIR))
        sent = folder / name
        if sent.exists() and sent.read_bytes() != pem.encode():
            found[name] = pem
    _write(folder, found)


def forget_shown(pki: Path, host: str, name: str) -> None:
    """Another certificate will be sent: `name` is its path below the host's folder."""
    folder = pki / "hosts" / host
    _write(folder, {path: pem for path, pem in _read(folder).items() if path != name})


def in_use(certificate: Path, folder: Path) -> bytes:
    """The certificate that the host of that folder shows: what it renewed, else what was sent. Raises OSError."""
    renewed = _read(folder).get(str(certificate.relative_to(folder)))
    return certificate.read_bytes() if renewed is None else renewed.encode()


def _read(folder: Path) -> dict[str, str]:
    """A file that is damaged says nothing; hosts are asked again."""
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
