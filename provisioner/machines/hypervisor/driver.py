"""The part of a driver that all hypervisors share."""

from collections.abc import Collection, Mapping, Sequence

from provisioner.machines.cloud.driver import CloudDriver, CloudResource, ExistingResource, Volume


class HypervisorDriver(CloudDriver):
    """A driver without a firewall, prices, quotas or disks for claims."""

    def admits(self, networks: Collection[str], existing: Mapping[str, ExistingResource]) -> bool:
        return not networks

    def admit(self, networks: Collection[str], existing: Mapping[str, ExistingResource]) -> None:
        raise ValueError("a hypervisor has no admin networks")

    def monthly_cost(self, cloud_resources: Sequence[CloudResource]) -> str:
        return ""

    def volumes(self, known: Collection[str]) -> Sequence[Volume]:
        return ()

    def delete_volume(self, volume: str) -> None:
        raise ValueError("a hypervisor has no disks for claims")
