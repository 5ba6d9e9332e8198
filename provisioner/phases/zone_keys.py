"""
The keys of a federation's DNS zone, for updates at an external provider and for zone transfers.

They are read from the operator's files, stored with the certificates, and sent to the hosts in the same way.
"""

from collections.abc import Mapping
from pathlib import Path

from provisioner.phases.operator_files import file_changes, keep_files
from provisioner.phases.settings.files import read_bytes

UPDATE_KEY, TRANSFER_KEY, CREDENTIALS = "zone-update.key", "zone-transfer.key", "zone-credentials"
"""TSIG keys for RFC 2136 updates and zone transfers, and an AWS shared credentials file."""
ZONE_KEYS = (UPDATE_KEY, TRANSFER_KEY, CREDENTIALS)


def read_zone_keys(files: Mapping[str, Path]) -> dict[str, bytes]:
    """Read the key files. Raises InventoryError."""
    return {name: read_bytes(path) for name, path in files.items()}


def pending_zone_keys(keys: Mapping[str, bytes] | None, pki: Path) -> list[str]:
    """Describe each file that `keep_zone_keys` would write or remove. None means no changes."""
    return [f"{verb} {name}" for verb, name in file_changes(keys, kept_zone_keys(pki))]


def keep_zone_keys(keys: Mapping[str, bytes] | None, pki: Path) -> None:
    keep_files(keys, kept_zone_keys(pki), pki)


def kept_zone_keys(pki: Path) -> dict[str, Path]:
    """Return path under /etc/kubernetes/pki -> local file."""
    return {name: pki / name for name in ZONE_KEYS if (pki / name).exists()}
