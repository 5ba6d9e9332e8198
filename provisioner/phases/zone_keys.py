"""
The keys of a federation's DNS zone, for updates at an external provider and for zone transfers.

They are read from the operator's files, stored with the certificates, and sent to the hosts in the same way.
"""

from collections.abc import Mapping
from pathlib import Path

from cluster.process.atomic_file import write_atomically
from provisioner.errors import InventoryError

UPDATE_KEY, TRANSFER_KEY, CREDENTIALS = "zone-update.key", "zone-transfer.key", "zone-credentials"
"""TSIG keys for RFC 2136 updates and zone transfers, and an AWS shared credentials file."""
ZONE_KEYS = (UPDATE_KEY, TRANSFER_KEY, CREDENTIALS)


def read_zone_keys(files: Mapping[str, Path]) -> dict[str, bytes]:
    """Read the key files. Raises InventoryError."""
    keys = {}
    for name, path in files.items():
        try:
            keys[name] = path.read_bytes()
        except OSError as error:
            raise InventoryError(
                f"cannot read {path}", why=str(error.strerror), next_step="Check the path and its mode, then run again."
            ) from error
    return keys


def pending_zone_keys(keys: Mapping[str, bytes] | None, pki: Path) -> list[str]:
    """Describe each file that `keep_zone_keys` would write or remove. None means no changes."""
    if keys is None:
        return []
    changed = [f"store {name}" for name, content in keys.items() if _read_stored_key(pki / name) != content]
    return changed + [f"remove {name}" for name in ZONE_KEYS if name not in keys and (pki / name).exists()]


def keep_zone_keys(keys: Mapping[str, bytes] | None, pki: Path) -> None:
    if keys is None:
        return
    for name in ZONE_KEYS:
        if name not in keys:
            (pki / name).unlink(missing_ok=True)
        elif _read_stored_key(pki / name) != keys[name]:
            write_atomically(pki / name, keys[name], mode=0o600)


def kept_zone_keys(pki: Path) -> dict[str, Path]:
    """Return path under /etc/kubernetes/pki -> local file."""
    return {name: pki / name for name in ZONE_KEYS if (pki / name).exists()}


def _read_stored_key(path: Path) -> bytes | None:
    return path.read_bytes() if path.exists() else None
