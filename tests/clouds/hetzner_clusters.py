"""Clusters in a simulated Hetzner project, whose servers are never contacted."""

import asyncio
import pathlib
from collections.abc import Callable, Iterator

import pytest

from inventory.model import Provider
from provisioner.actions.describe import (
    ClusterOptions,
    describe_options,
    describe_record,
    machine_provider,
)
from provisioner.machines.cloud.machines import CloudMachines
from provisioner.machines.cloud.options import CloudOptions
from provisioner.state import ClusterHome, ClusterRecord
from tests.hetzner_server import Project, hetzner_server


@pytest.fixture
def project(monkeypatch: pytest.MonkeyPatch) -> Iterator[Project]:
    with hetzner_server() as (endpoint, project):
        monkeypatch.setenv("HCLOUD_ENDPOINT", endpoint)
        monkeypatch.setenv("HCLOUD_TOKEN", "made-up")
        # The fake is immediately consistent.
        monkeypatch.setitem(CloudMachines.__init__.__kwdefaults__, "visibility_timeout", 0.0)
        monkeypatch.setitem(CloudMachines.__init__.__kwdefaults__, "poll_interval", 0.01)
        yield project


def described(home: ClusterHome, nodes: int, **options: object) -> ClusterRecord:
    """Return a cluster that is open to all addresses and therefore has a load balancer."""
    cloud = CloudOptions(admin_cidrs=("0.0.0.0/0",), **options)  # type: ignore[arg-type]
    cluster_options = ClusterOptions(nodes=nodes, masters=min(nodes, 3), provider=Provider.HETZNER, cloud=cloud)
    return describe_options(home, cluster_options).record


class Cluster:
    def __init__(self, folder: pathlib.Path, name: str, nodes: int = 4) -> None:
        self.home = ClusterHome(folder, name)
        self.record = described(self.home, nodes)
        self.spec = describe_record(self.home, self.record)
        self.home.make()

    def machines(
        self, reach: Callable[[str], None] = lambda _: None, record: ClusterRecord | None = None
    ) -> CloudMachines:
        machines = machine_provider(self.home, record or self.record)
        assert isinstance(machines, CloudMachines)
        machines._reach = reach
        return machines

    def create(self, reach: Callable[[str], None] = lambda _: None) -> None:
        asyncio.run(self.machines(reach).create(self.spec.hosts, lambda _: None))

    def destroy(self, reach: Callable[[str], None] = lambda _: None) -> None:
        asyncio.run(self.machines(reach).destroy(lambda _: None))
