"""The provider for existing machines (`--provider static`), which creates and removes nothing."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from inventory.model import HostSpec
from provisioner.machines.base import MachineState, Report
from provisioner.machines.programs import require_ssh


class ExistingMachines:
    """The hosts of an inventory file. The Connect phase checks whether they are reachable."""

    def observe(self, hosts: Sequence[HostSpec]) -> dict[str, MachineState]:
        return {host.name: MachineState.RUNNING for host in hosts}

    @property
    def shared_releases(self) -> Path | None:
        return None

    @property
    def provider_ids(self) -> Mapping[str, str]:
        return {}

    async def create(self, hosts: Sequence[HostSpec], report: Report) -> None:
        """Create nothing; only check that an SSH client is installed."""
        require_ssh()

    async def remove(self, hosts: Sequence[HostSpec], report: Report) -> None:
        """Keep the machines. phases.clean_hosts has already removed Hanse's files."""

    async def destroy(self, report: Report) -> None:
        """Keep the machines. phases.clean_hosts has already removed Hanse's files."""
