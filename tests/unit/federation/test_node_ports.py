"""Services that run with ports of their members' choice keep them."""

from types import SimpleNamespace

import pytest

from cluster.machinery.objects import copy_object
from federation.apiserver.admission.node_ports import SharedNodePorts
from federation.membership.ownership.mark import RESTORED
from federation.migration.templates import template_of
from federation.placement.rendering.node_ports import CHOSEN_RANGE, NoFreePortError, drop_unused, free_port


def service(service_type="NodePort", **port):
    spec = {"type": service_type, "ports": [{"port": 80, "protocol": "TCP", **port}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec}


async def admitted_port(obj, old=None, clusters=()):
    plugin = SharedNodePorts(SimpleNamespace(reader=SimpleNamespace(list=lambda _: clusters)))
    request = SimpleNamespace(obj=copy_object(obj), old=old, subresource="", namespace="a", dry_run=False, warnings=[])
    await plugin.mutate(request)
    return request.obj["spec"]["ports"][0].get("nodePort")


async def test_only_a_service_without_running_node_ports_gets_one():
    assert await admitted_port(service()) in CHOSEN_RANGE
    assert await admitted_port(service(), service("ClusterIP")) in CHOSEN_RANGE
    assert await admitted_port(service("LoadBalancer"), service()) is None
    assert await admitted_port(template_of(service(nodePort=31_000))) is None
    assert await admitted_port(service(), clusters=[{"status": {"syncSequence": RESTORED}}]) is None


def test_search_for_a_free_port_covers_the_range():
    assert free_port("web", set(CHOSEN_RANGE[1:])) == CHOSEN_RANGE[0]
    with pytest.raises(NoFreePortError):
        free_port("web", CHOSEN_RANGE)


def test_override_to_cluster_ip_drops_the_node_port():
    overridden = service("ClusterIP", nodePort=31_000)
    drop_unused(overridden)
    assert overridden == service("ClusterIP")
