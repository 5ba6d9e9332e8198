"""The first SSH host keys of cloud machines, and their pins in the cluster's known_hosts."""

from collections.abc import Container, Sequence
from pathlib import Path

from inventory.model import HostSpec
from provisioner.machines.ssh_keys import ensure_key, read_pins, store_pins
from provisioner.state import ClusterHome
from provisioner.transports.host_keys import pins_by_host, pins_of, with_pins, without_pin


def first_identities(home: ClusterHome, hosts: Sequence[HostSpec], *, new: Container[str]) -> dict[str, str]:
    """
    Generate and pin host keys before the machines boot, so that the first connections are verified.

    Returns the private keys by host name. `new` has the names of the hosts without a machine. An existing machine keeps
    its pin and is left out, because its key is replaced after the first login.
    """
    known = read_pins(home)
    pinned = pins_by_host(known)
    public, private = {}, {}
    for host in hosts:
        path = _key_file(home, host)
        has_moved = path.exists() and host.reached_at not in pinned
        if host.name in new or has_moved:
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            public[host.reached_at] = " ".join(ensure_key(path).split()[:2])
            private[host.name] = path.read_text()
    if public:
        store_pins(home, with_pins(known, public))
    return private


def move_pins(home: ClusterHome, old: str, new: str) -> None:
    """Trust a host's keys at its new public address."""
    if pins := pins_of(known := read_pins(home), old):
        store_pins(
            home, without_pin(without_pin(known, old), new) + "".join(f"{new} {' '.join(pin)}\n" for pin in pins)
        )


def forget_identity(home: ClusterHome, host: HostSpec) -> None:
    """Delete the host's key and its pin, because its address may be reused."""
    if known := read_pins(home):
        store_pins(home, without_pin(known, host.reached_at))
    _key_file(home, host).unlink(missing_ok=True)


def _key_file(home: ClusterHome, host: HostSpec) -> Path:
    return home.machines / host.name / "ssh_host_ed25519_key"
