"""The cluster's snapshot encryption keys. etcd hosts have the public key; only this machine has the private key."""

from pathlib import Path

from cluster.process.atomic_file import write_atomically
from cluster.snapshots.seal import make_key, public_key
from provisioner.errors import InventoryError

PRIVATE_FILE = "snapshot.key"
PUBLIC_FILE = "etcd/snapshot-public.key"
"""Relative to the cluster's `pki/`, and to /etc/kubernetes/pki on hosts."""


def keys_pending(pki: Path) -> bool:
    return not all((pki / name).exists() for name in (PRIVATE_FILE, PUBLIC_FILE))


def ensure_keys(pki: Path) -> bytes:
    """Create the key pair if needed, and return the public key."""
    private, public = pki / PRIVATE_FILE, pki / PUBLIC_FILE
    if not private.exists():
        write_atomically(private, make_key(), mode=0o600)
    wanted = public_key(private.read_bytes())
    if not public.exists() or public.read_bytes() != wanted:
        write_atomically(public, wanted, mode=0o600)
    return wanted


def private_key(pki: Path) -> bytes:
    """Return the decryption key. Raises InventoryError if it is missing."""
    file = pki / PRIVATE_FILE
    if not file.exists():
        raise InventoryError(
            "cannot decrypt snapshots",
            why=f"there is no {file}",
            next_step="Restore that key file from a backup; it was stored with the cluster's CAs.",
        )
    return file.read_bytes()
