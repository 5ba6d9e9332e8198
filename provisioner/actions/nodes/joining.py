"""
The record of workers that are being added.

They are in the cluster record from the first change, so `provision cluster` can also finish them. This file lets a
repeated `nodes add` resume instead of adding more hosts.
"""

from collections.abc import Sequence
from pathlib import Path

from cluster.stored_formats import JOINING
from inventory.model import ClusterSpec, HostSpec
from provisioner.errors import ProvisionError
from provisioner.state import ClusterHome
from provisioner.state_files import read_stored, write_stored


def begin_joining(home: ClusterHome, command: Sequence[str], names: Sequence[str]) -> None:
    """Record the command line and the names of the hosts being added."""
    write_stored(_path(home), JOINING, {"command": " ".join(command), "coming": list(names)})


def end_joining(home: ClusterHome) -> None:
    """Delete the record once all hosts have joined."""
    _path(home).unlink(missing_ok=True)


def unfinished_joining(home: ClusterHome) -> tuple[str, set[str]] | None:
    """Return the command and host names of an unfinished addition, if any."""
    return read_stored(
        _path(home),
        JOINING,
        lambda reported: (str(reported["command"]), set(reported["coming"])),
        next_step=f"Run `provision cluster {home.name}`, which finishes adding the hosts.",
    )


def joining(home: ClusterHome, spec: ClusterSpec, command: Sequence[str]) -> list[HostSpec]:
    """
    Return the hosts that an earlier run of this command started to add, if any.

    Args:
        spec: The recorded cluster. Hosts that are not in it were never started.
    """
    begun = unfinished_joining(home)
    if begun is None:
        return []
    earlier, names = begun
    joining_hosts = [host for host in spec.hosts if host.name in names]
    if joining_hosts and earlier != " ".join(command):
        raise ProvisionError(
            f"{', '.join(host.name for host in joining_hosts)} did not finish joining {home.name}",
            why="an earlier run that added them was interrupted",
            next_step=f"Run `{earlier}` again, or `provision cluster {home.name}`; either one finishes it.",
        )
    return joining_hosts


def _path(home: ClusterHome) -> Path:
    return home.path / "joining.json"
