"""`provision machines kill` and `start`: power local machines off and on to test a cluster's resilience."""

from inventory.model import ClusterSpec, HostSpec
from provisioner.errors import InventoryError
from provisioner.machines.base import MachineState
from provisioner.machines.nspawn import NspawnMachines
from provisioner.state import ClusterHome, ClusterRecord


def kill_machine(home: ClusterHome, record: ClusterRecord, spec: ClusterSpec, name: str) -> bool:
    """Power off the machine immediately. Returns False if it was not running. Raises InventoryError."""
    machines, host = _local_machine(home, record, spec, name)
    state = machines.observe([host])[host.name]
    machines.kill(host.name)
    return state is MachineState.RUNNING


def start_machine(home: ClusterHome, record: ClusterRecord, spec: ClusterSpec, name: str) -> bool:
    """
    Boot the machine with its disks. Returns False if it was already running. Raises InventoryError, HostUnfitError.
    """
    machines, host = _local_machine(home, record, spec, name)
    state = machines.observe([host])[host.name]
    if state is MachineState.ABSENT:
        raise InventoryError(
            f"machine {name} has not been created",
            why=f"`provision cluster {home.name}` stopped before creating it",
            next_step=f"Run `provision cluster {home.name}`.",
        )
    if state is MachineState.STOPPED:
        machines.start(host.name)
    return state is MachineState.STOPPED


def _local_machine(
    home: ClusterHome, record: ClusterRecord, spec: ClusterSpec, name: str
) -> tuple[NspawnMachines, HostSpec]:
    if not spec.provider.is_local:
        raise InventoryError(
            f"cluster {home.name} has no local machines",
            why=f"its provider is {record.provider}",
            next_step="Use the host's power switch, console or hypervisor.",
        )
    host = next((host for host in spec.hosts if host.name == name), None)
    if host is None:
        raise InventoryError(
            f"cluster {home.name} has no machine {name}",
            why=f"it has {', '.join(h.name for h in spec.hosts)}",
            next_step="Specify one of these.",
        )
    return NspawnMachines(home, record.subnet), host
