"""Every federation server can reach a pull-mode member, and losing one server does not affect the others."""

import functools
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.api import resources
from cluster.machinery.kubeconfig.client_config import servers_extension
from cluster.testing import ControlPlane
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership import agents
from tests.integration.conftest import etcd_program
from tests.integration.federation.agents import Federation, Server, agent, federation_of_servers
from tests.integration.federation.processes import Endpoint
from tests.integration.federation.working_member import LINES, working_member
from tests.kubectl import needs_kubectl
from tests.long_runs import long_run
from tests.ports import free_ports
from tests.waiting import eventually

pytestmark = [needs_kubectl, pytest.mark.timeout(300)]

LEASES = resources.named("leases.coordination.k8s.io")
PROXY = "/apis/federation/v1beta1/clusters/edge/proxy"


@pytest.fixture
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with working_member(tmp_path_factory.mktemp("member")) as plane:
        yield plane


@pytest.fixture
def empty_etcd(etcd_url: str) -> str:
    """The module's etcd, without the federation of an earlier test."""
    etcdctl = Path(etcd_program()).with_name("etcdctl")
    subprocess.run([etcdctl, f"--endpoints={etcd_url}", "del", "--prefix", "/"], check=True, capture_output=True)
    return etcd_url


def kubectl(world: Federation, server: Server, *arguments: str) -> "subprocess.CompletedProcess[str]":
    """Run kubectl against this server only."""
    return Endpoint(world.home, server.url, world.kubeconfig).kubectl(f"--server={server.url}", *arguments)


def shows(world: Federation, server: Server) -> bool:
    listed = kubectl(world, server, "get", "pods")
    return "web" in listed.stdout and "Warning" not in listed.stderr


def last_heartbeat(world: Federation) -> str:
    """Return the time of the member's last heartbeat."""
    lease = world.call(lambda it: it.get(LEASES, agents.lease_name("edge"), namespace=SYSTEM_NAMESPACE))
    return str(lease["spec"]["renewTime"])


@pytest.mark.parametrize("count", [2, pytest.param(3, marks=long_run)])
def test_every_server_reaches_the_member_and_survives_the_loss_of_other_servers(
    empty_etcd: str, member: ControlPlane, tmp_path: Path, count: int
) -> None:
    with federation_of_servers(tmp_path, empty_etcd, count) as (world, servers):
        invited = world.federate("join", "edge", "--pull")
        with agent(tmp_path / "agent.log", member.kubeconfig, invited["arguments"]):
            eventually(lambda: world.cluster("edge").get("phase") == "Ready", "the member is ready")
            for server in servers:
                eventually(functools.partial(shows, world, server), f"its Pods are seen at {server.url}")
                assert kubectl(world, server, "logs", "web").stdout.encode() == LINES
                whole = kubectl(world, server, "get", "--raw", f"{PROXY}/version")
                assert json.loads(whole.stdout)["major"] == "1", whole.stderr
            # the agent joined through the first
            for number, lost in enumerate(servers[:-1], 1):
                lost.process.kill()
                for server in servers[number:]:
                    eventually(functools.partial(shows, world, server), f"they are still seen at {server.url}")
            # Heartbeats continue too. If the member became Suspect while it switched servers, it recovers quickly.
            before = last_heartbeat(world)
            eventually(lambda: last_heartbeat(world) != before, "it is heard")
            eventually(lambda: world.cluster("edge")["phase"] == "Ready", "the member is Ready again")
        log = (tmp_path / "agent.log").read_text()
        assert "Traceback" not in log, log


def test_an_agent_in_the_network_of_a_server_behind_nat_uses_its_private_address(empty_etcd, member, tmp_path):
    with federation_of_servers(tmp_path, empty_etcd, 2) as (world, (first, behind_nat)):
        config, public = json.loads(world.kubeconfig.read_text()), f"https://127.0.0.1:{free_ports(1)[0]}"
        extension = servers_extension([first.url, public], [(public, behind_nat.url)])
        config["clusters"][0]["cluster"]["extensions"] = [extension]
        world.kubeconfig.write_text(json.dumps(config))

        invited = world.federate("join", "edge", "--pull")

        with agent(tmp_path / "agent.log", member.kubeconfig, invited["arguments"]):
            eventually(lambda: shows(world, behind_nat), "the server behind NAT sees the member's Pods")
