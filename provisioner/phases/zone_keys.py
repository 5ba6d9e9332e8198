"""
The keys of a federation's DNS zone, for updates at an external provider and for zone transfers.

They are read from the operator's files, stored with the certificates, and sent to the hosts in the same way.
"""

from collections.abc import Mapping
from pathlib import Path

from provisioner.errors import InventoryError
from provisioner.phases.operator_files import file_changes, keep_files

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
    return [f"{verb} {name}" for verb, name in file_changes(keys, kept_zone_keys(pki))]


def keep_zone_keys(keys: Mapping[str, bytes] | None, pki: Path) -> None:
    keep_files(keys, kept_zone_keys(pki), pki)


def kept_zone_keys(pki: Path) -> dict[str, Path]:
    """Return path under /etc/kubernetes/pki -> local file."""
    return {name: pki / name for name in ZONE_KEYS if (pki / name).exists()}
