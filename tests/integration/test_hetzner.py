"""The cloud provisioning tests for Hetzner, against a fake of its API."""

import asyncio
import dataclasses
import os
import pathlib
import sys
from collections.abc import Callable, Iterator
from urllib.parse import urlsplit

import pytest

from inventory.model import Provider
from provisioner.actions.cluster.cloud import ensure_endpoints
from provisioner.actions.describe import (
    ClusterOptions,
    DescribedCluster,
    describe_options,
    describe_record,
    machine_provider,
)
from provisioner.actions.etcd.restore_on_new_hosts import (
    leave_old_hosts,
    planned_move,
    with_endpoints,
)
from provisioner.cli.frame import ConnectionOptions, new_run
from provisioner.errors import InventoryError
from provisioner.machines.base import MachineState
from provisioner.machines.cloud.driver import CapacityError
from provisioner.machines.cloud.machines import CloudMachines
from provisioner.machines.cloud.options import CloudOptions
from provisioner.progress import PlainProgress
from provisioner.state import FEDERATION, ClusterHome, ClusterRecord
from tests.hetzner_server import SCARCE, Project, hetzner_server
from tests.killed_runs import Reach, kill_everywhere
from tests.long_runs import LONG

pytest.importorskip("hcloud")
pytestmark = pytest.mark.timeout(1800 if LONG else 300)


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
    given = ClusterOptions(nodes=nodes, masters=min(nodes, 3), provider=Provider.HETZNER, cloud=cloud)
    return describe_options(home, given).record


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


def test_destroy_deletes_everything(project: Project, tmp_path: pathlib.Path, dialled: set[str]) -> None:
    Cluster(tmp_path, "neighbour", 1).create()
    before = project.made()
    tried = Cluster(tmp_path, "tried")
    assert "EUR per month" in tried.machines().monthly_cost(tried.spec.hosts)
    tried.create()
    assert {name: len(found) for name, found in project.made().items()} == {
        "ssh_keys": 2, "networks": 2, "firewalls": 2, "primary_ips": 4, "load_balancers": 1, "servers": 5,
    }  # fmt: skip
    servers = {one["name"]: one for one in project.of("servers").values()}
    assert {host.name: host.address for host in tried.spec.hosts} == {
        host.name: servers[host.name]["private_net"][0]["ip"] for host in tried.spec.hosts
    }
    changes = len(project.calls)
    tried.create()
    assert len(project.calls) == changes, "a second run changes nothing"
    assert set(tried.machines().observe(tried.spec.hosts).values()) == {MachineState.RUNNING}
    tried.destroy()
    assert project.made() == before
    assert dialled == {urlsplit(os.environ["HCLOUD_ENDPOINT"]).netloc}


def test_killed_run_resumes_without_duplicating_resources(project: Project, tmp_path: pathlib.Path) -> None:
    """Interrupt the runs that add a worker and destroy the cluster."""
    Cluster(tmp_path, "neighbour", 1).create()
    tried = Cluster(tmp_path, "tried")

    def grow(reach: Reach) -> None:
        grown = dataclasses.replace(tried.record, nodes=5)
        machines = tried.machines(reach, grown)
        asyncio.run(machines.create([describe_record(tried.home, grown).hosts[-1]], lambda _: None))

    acts = {"create": tried.create, "grow": grow, "destroy": tried.destroy}
    kills = kill_everywhere(acts, project.made, paces=(2, 3) if LONG else (3,), apart=range(1, 40) if LONG else ())

    assert min(kills.values()) >= 1, "each of them was killed"


def test_federation_hosts_expose_dns_publicly_and_other_ports_to_admins(
    project: Project, tmp_path: pathlib.Path
) -> None:
    home = ClusterHome(tmp_path, "fed", kind=FEDERATION)
    cloud = CloudOptions(admin_cidrs=("192.0.2.0/24",))
    options = ClusterOptions(nodes=3, provider=Provider.HETZNER, cloud=cloud, dns_zone="fed.example.com")
    described = describe_options(home, options)
    home.make()

    ready = asyncio.run(ensure_endpoints(home, described, PlainProgress(sys.stderr)))

    addresses = [one["ip"] for one in project.of("primary_ips").values()]
    assert sorted(ready.spec.name_servers) == sorted(addresses)
    [firewall] = project.of("firewalls").values()
    assert {rule["port"] for rule in firewall["rules"] if "0.0.0.0/0" in rule["source_ips"]} == {"53"}
    assert not project.of("load_balancers"), "no firewall may be deleted before the servers"
    assert sorted(ready.spec.api_urls) == sorted(f"https://{address}:6443" for address in addresses)
    assert asyncio.run(ensure_endpoints(home, ready, PlainProgress(sys.stderr))) is ready


def test_admin_cidrs_can_be_changed(project: Project, tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "moved")

    def given(*networks: str) -> ClusterOptions:
        return ClusterOptions(nodes=2, provider=Provider.HETZNER, cloud=CloudOptions(admin_cidrs=networks))

    def open_to() -> dict[str, list[str]]:
        [firewall] = project.of("firewalls").values()
        return {rule["port"]: rule["source_ips"] for rule in firewall["rules"]}

    for networks in (["192.0.2.7/32"], ["192.0.2.8/32", "198.51.100.0/24"]):
        described = asyncio.run(
            ensure_endpoints(home, describe_options(home, given(*networks)), PlainProgress(sys.stderr))
        )
        assert open_to() == {"22": networks, "6443": networks}
        changes = len(project.calls)
        asyncio.run(ensure_endpoints(home, describe_options(home, given()), PlainProgress(sys.stderr)))
        assert len(project.calls) == changes, "omitting the option must keep the current values"
    assert described.record.cloud is not None
    with pytest.raises(InventoryError, match="not a valid IPv4 network"):
        describe_options(home, given("home"))


def test_lost_hosts_are_recreated_behind_the_same_load_balancer(project: Project, tmp_path: pathlib.Path) -> None:
    home, progress = ClusterHome(tmp_path, "lost"), PlainProgress(sys.stderr)
    options = ClusterOptions(nodes=3, masters=3, provider=Provider.HETZNER, cloud=CloudOptions(ssh_via="private"))
    described = asyncio.run(ensure_endpoints(home, describe_options(home, options), progress))
    asyncio.run(machine_provider(home, described.record).create(described.spec.hosts, progress.line))
    balancers, before = project.of("load_balancers").copy(), {*project.of("servers")}
    project.of("servers").clear()

    move = planned_move(home, described.record, None, pathlib.Path("newest"))
    for _ in range(2):  # the second run resumes the first
        old = new_run(
            home, DescribedCluster(describe_record(home, move.before), move.before), progress, ConnectionOptions()
        )
        asyncio.run(leave_old_hosts(old, move, None))
        after = asyncio.run(with_endpoints(home, move, progress)).after
        spec = describe_record(home, after)
        asyncio.run(machine_provider(home, after).create(spec.hosts, progress.line))
        move = planned_move(home, after, None, pathlib.Path("newest"))
        assert move.begun

    # The servers are requested concurrently.
    assert sorted(one["name"] for one in project.of("servers").values()) == ["lost-1", "lost-2", "lost-3"]
    assert before.isdisjoint(project.of("servers"))
    assert project.of("load_balancers") == balancers
    assert spec.api_endpoint == described.spec.api_endpoint


def test_taken_names_and_unavailable_types_are_rejected(project: Project, tmp_path: pathlib.Path) -> None:
    first = Cluster(tmp_path / "one", "shared", 1)
    first.create()
    with pytest.raises(Exception, match="is already used"):
        Cluster(tmp_path / "other", "shared", 1).create()

    crowded = Cluster(tmp_path, "crowded", 1)
    crowded.record = described(crowded.home, 1, instance_types=(SCARCE,))
    crowded.spec = describe_record(crowded.home, crowded.record)
    with pytest.raises(CapacityError) as failure:
        crowded.create()
    assert failure.value.machines == ("crowded-1",)
