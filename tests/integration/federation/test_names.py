"""DNS failover with two real clusters in a real federation, as endpoints and clusters fail."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.testing import ControlPlane, control_plane
from tests.integration.federation.operated import cluster, federate
from tests.integration.federation.processes import NEEDS_KUBECTL, Endpoint
from tests.integration.federation.published_services import (
    ZONE,
    World,
    balance,
    serve,
    template,
)
from tests.ports import free_ports
from tests.waiting import eventually


def as_endpoint(home: Path, plane: ControlPlane) -> Endpoint:
    return Endpoint(home, plane.url, plane.kubeconfig)


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    home = tmp_path_factory.mktemp("home")
    api, port = free_ports(2)
    with contextlib.ExitStack() as running:
        planes = {name: running.enter_context(control_plane(hollow_nodes=1)) for name in ("one", "two")}
        ports = (f"--secure-port={api}", f"--dns-port={port}")
        federate(home, "init", "world", f"--dns-zone={ZONE}", *ports)
        running.callback(federate, home, "destroy", "world")
        host = Endpoint(home, f"https://127.0.0.1:{api}", home / "federations" / "world" / "kubeconfig")
        for name, plane in planes.items():
            federate(home, "join", name, f"--kubeconfig={plane.kubeconfig}")
            eventually(lambda name=name: cluster(home, name).get("phase") == "Ready", f"{name} is ready")  # type: ignore[misc]
        yield World(host, port, {name: as_endpoint(home, plane) for name, plane in planes.items()})


@NEEDS_KUBECTL
def test_service_resolves_to_both_clusters_until_its_endpoints_are_removed(world: World) -> None:
    template(world, "web", "LoadBalancer")
    for member, address in (("one", "192.0.2.1"), ("two", "192.0.2.2")):
        balance(world, member, "web", address)
        serve(world, member, "web")
    world.answers(["192.0.2.1", "192.0.2.2"])
    assert federate(world.host.home, "dns", "plan") == {"steps": []}
    serve(world, "one", "web", ready=False)
    world.answers(["192.0.2.2"])
    serve(world, "two", "web", ready=False)
    world.answers(["NXDOMAIN"])
    serve(world, "two", "web")
    world.answers(["192.0.2.2"])
    world.host.did("delete", "service", "web", "-n", "shop")
    world.answers(["NXDOMAIN"])


@NEEDS_KUBECTL
def test_node_addresses_are_used_without_a_load_balancer(world: World) -> None:
    for member, address in (("one", "198.51.100.1"), ("two", "198.51.100.2")):
        status = {"status": {"addresses": [{"type": "InternalIP", "address": address}]}}
        world.members[member].did(
            "patch", "node", "node-1", "--subresource=status", "--type=merge", "-p", json.dumps(status)
        )
    for kind in ("NodePort", "LoadBalancer"):
        name = f"by-{kind.lower()}"
        template(world, name, kind)
        for member in world.members:
            serve(world, member, name)
        world.answers(["198.51.100.1", "198.51.100.2"], f"{name}.shop.world.svc.{ZONE}")
    # A load balancer that appears later takes precedence over the nodes.
    balance(world, "one", "by-loadbalancer", "192.0.2.7")
    world.answers(["192.0.2.7", "198.51.100.2"], f"by-loadbalancer.shop.world.svc.{ZONE}")
