"""The first SSH host keys of cloud machines, and their pins in the cluster's known_hosts."""

from pathlib import Path

from cluster.process.atomic_file import write_atomically
from inventory.model import HostSpec
from provisioner.machines.ssh_keys import ensure_key
from provisioner.state import ClusterHome
from provisioner.transports.host_keys import pins_of, with_pin, without_pin


def first_identity(home: ClusterHome, host: HostSpec, *, is_new: bool) -> str:
    """
    Generate and pin the host key before the machine boots, so the first connection is verified, and return it.

    An existing machine keeps its pin, because its key is replaced after the first login, and "" is returned.
    """
    path, known = _key_file(home, host), _known(home)
    has_moved = path.exists() and not pins_of(known, host.reached_at)
    if not is_new and not has_moved:
        return ""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    kind, _, key = ensure_key(path).partition(" ")
    _store(home, with_pin(known, host.reached_at, kind, key.split()[0]))
    return path.read_text()


def move_pins(home: ClusterHome, old: str, new: str) -> None:
    """Trust a host's keys at its new public address."""
    if pins := pins_of(known := _known(home), old):
        _store(home, without_pin(without_pin(known, old), new) + "".join(f"{new} {' '.join(pin)}\n" for pin in pins))


def forget_identity(home: ClusterHome, host: HostSpec) -> None:
    """Delete the host's key and its pin, because its address may be reused."""
    if known := _known(home):
        _store(home, without_pin(known, host.reached_at))
    _key_file(home, host).unlink(missing_ok=True)


def _key_file(home: ClusterHome, host: HostSpec) -> Path:
    return home.machines / host.name / "ssh_host_ed25519_key"


def _known(home: ClusterHome) -> str:
    return home.known_hosts.read_text() if home.known_hosts.exists() else ""


def _store(home: ClusterHome, known: str) -> None:
    write_atomically(home.known_hosts, known.encode(), mode=0o600)
