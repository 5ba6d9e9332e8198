"""The provider for existing machines (`--provider static`), which creates and removes nothing."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from inventory.model import ClusterSpec, HostSpec, Provider
from inventory.pools.model import MachineSettings
from provisioner.errors import InventoryError
from provisioner.machines.base import MachineState, Report
from provisioner.machines.descriptor import ProviderDescriptor
from provisioner.machines.programs import require_ssh
from provisioner.state import ClusterHome, ClusterRecord


class ExistingMachines:
    """The hosts of an inventory file. The Connect phase checks whether they are reachable."""

    shared_releases: Path | None = None
    provider_ids: Mapping[str, str] = {}

    def observe(self, hosts: Sequence[HostSpec]) -> dict[str, MachineState]:
        return {host.name: MachineState.RUNNING for host in hosts}

    async def create(self, hosts: Sequence[HostSpec], report: Report) -> None:
        """Create nothing; only check that an SSH client is installed."""
        require_ssh()

    async def remove(self, hosts: Sequence[HostSpec], report: Report) -> None:
        """Keep the machines. phases.clean_hosts has already removed Hanse's files."""

    async def destroy(self, report: Report) -> None:
        """Keep the machines. phases.clean_hosts has already removed Hanse's files."""


class StaticDescriptor(ProviderDescriptor):
    provider = Provider.STATIC
    title = "existing hosts"

    def machines(self, home: ClusterHome, record: ClusterRecord, spec: ClusterSpec) -> ExistingMachines:
        return ExistingMachines()

    def resolve_pool(self, record: ClusterRecord, requested: MachineSettings) -> MachineSettings:
        raise InventoryError(
            "a cluster on existing hosts cannot have pools",
            why="pools are only for local or cloud machines",
            next_step="List the hosts in the inventory.",
        )
