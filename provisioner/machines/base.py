"""The MachineProvider interface, which creates and deletes the machines of a cluster's hosts."""

from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from pathlib import Path
from typing import Protocol

from inventory.model import HostSpec

Report = Callable[[str], None]
"""A callback that receives progress messages."""


class MachineState(StrEnum):
    ABSENT = "absent"
    STOPPED = "stopped"
    RUNNING = "running"


class MachineProvider(Protocol):
    """Creates, starts and removes machines. Every method is idempotent."""

    def observe(self, hosts: Sequence[HostSpec]) -> dict[str, MachineState]:
        """Return each host's machine state by name. Read-only; may block briefly."""

    @property
    def shared_releases(self) -> Path | None:
        """
        A local directory that the machines mount read-only as their releases, or None if releases must be uploaded.
        """

    @property
    def provider_ids(self) -> Mapping[str, str]:
        """Host name -> `spec.providerID` of its Node, for observed machines. Empty outside a cloud."""

    async def create(self, hosts: Sequence[HostSpec], report: Report) -> None:
        """Create absent machines and start stopped ones. Raises ProvisionError or HostUnfitError."""

    async def remove(self, hosts: Sequence[HostSpec], report: Report) -> None:
        """Remove these machines, if they exist, and keep the others."""

    async def destroy(self, report: Report) -> None:
        """Remove everything this provider created for the cluster, including what a killed run left behind."""
