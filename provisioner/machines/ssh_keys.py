"""SSH keys of the machines that Hanse creates: the operator's login key and the pinned host keys."""

from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from cluster.process.atomic_file import write_atomically
from provisioner.state import ClusterHome


def ensure_operator_key(path: Path) -> str:
    """Create the login key if needed, and return its public key."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.parent.chmod(0o700)
    return ensure_key(path)


def login_keys(path: Path) -> list[str]:
    """Return the public keys that new machines accept: that of the login key at `path`, and those beside it."""
    ensure_operator_key(path)
    return [public.read_text().strip() for public in sorted(path.parent.glob("*.pub"))]


def read_pins(home: ClusterHome) -> str:
    """Return the content of the cluster's known_hosts."""
    return home.known_hosts.read_text() if home.known_hosts.exists() else ""


def store_pins(home: ClusterHome, known: str) -> None:
    write_atomically(home.known_hosts, known.encode(), mode=0o600)


def ensure_key(path: Path) -> str:
    """Create an Ed25519 key pair in OpenSSH format if needed, and return the public key."""
    public = path.with_name(f"{path.name}.pub")
    if not path.exists() or not public.exists():
        key = ed25519.Ed25519PrivateKey.generate()
        private_bytes = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
        )
        public_bytes = key.public_key().public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
        write_atomically(path, private_bytes, mode=0o600)
        write_atomically(public, public_bytes + b"\n", mode=0o644)
    return public.read_text().strip()
