"""
Let the pinned SSH key of a host follow it to a new address.

The keys are pinned by address. A key is first added to the new address with a mark, and replaces the keys there once
the cluster's record has that address. Both steps can be repeated, also if hosts have swapped their addresses.
"""

from collections.abc import Collection, Iterable, Mapping

from inventory.model import HostSpec
from provisioner.machines.ssh_keys import read_pins, store_pins
from provisioner.state import ClusterHome
from provisioner.transports.host_keys import pins_of, without_pin

_MARK = " hanse-moving="


def pinned_as(host: HostSpec) -> str:
    """Return the host's name in known_hosts."""
    return host.reached_at if host.ssh.port == 22 else f"[{host.reached_at}]:{host.ssh.port}"


def with_carried_pins(known: str, moves: Iterable[tuple[HostSpec, HostSpec]], *, accepts_new: bool = False) -> str:
    """
    Return the content `known` with the keys of each host also accepted at its new address. Pure.

    With `accepts_new`, an address without a key stays so, because the host may have generated another one.
    """
    added = [
        f"{pinned_as(new)} {key_type} {key}{_MARK}{new.name}"
        for old, new in moves
        if pinned_as(old) != pinned_as(new) and (pins_of(known, pinned_as(new)) or not accepts_new)
        for key_type, key, *_ in pins_of(known, pinned_as(old))
    ]
    return _joined([*known.splitlines(), *added]) if added else known


def with_settled_pins(known: str, recorded: Mapping[str, str], vacated: Collection[str] = ()) -> str:
    """
    Return the content `known` without marks. Pure.

    Args:
        recorded: Host name -> its name in known_hosts, according to the record. Keys of other moves are dropped.
        vacated: The names in known_hosts that hosts have left. Their keys are dropped unless another host is there.
    """
    lines = [line.partition(_MARK) for line in known.splitlines()]
    arrived = [pin for pin, mark, host in lines if mark and recorded.get(host) == pin.partition(" ")[0]]
    settled = _joined(pin for pin, mark, _ in lines if not mark)
    for hostname in {pin.partition(" ")[0] for pin in arrived} | ({*vacated} - {*recorded.values()}):
        settled = without_pin(settled, hostname)
    return settled + _joined(arrived)


def settle_pins(home: ClusterHome, recorded: Iterable[HostSpec], earlier: Iterable[HostSpec] = ()) -> None:
    """Finish or undo the moves. `recorded` are the hosts of the stored record, and `earlier` those before it."""
    known, names = read_pins(home), {host.name: pinned_as(host) for host in recorded}
    if known and (settled := with_settled_pins(known, names, [*map(pinned_as, earlier)])) != known:
        store_pins(home, settled)


def _joined(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in lines)
