"""A cloud controller that rewrites a Node's addresses does not affect the Pod network."""

import asyncio

import pytest

from cluster.api import resources
from cluster.kube_proxy.pod_network.plan import node_address
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node.registration import NodeRegistration
from cluster.kubelet.node.status import MachineFacts
from cluster.net.families import IPV6
from cluster.net.node_addresses import PROVIDED_IPS, internal_ips, node_ips
from cluster.net.node_prober import addresses_of_others
from tests.fakes import virtual_time
from tests.fakes.fake_runtime import FakeRuntime
from tests.fakes.memory_api import MemoryApi, MemoryClient

SETTINGS = KubeletSettings(node_name="a", node_ips=("10.0.0.1", "fd00::1"))


@pytest.mark.parametrize("kind", ["ExternalIP", "InternalIP"])
@pytest.mark.parametrize("is_registered", [False, True])
def test_rewritten_addresses_are_ignored_and_restored(kind, is_registered):
    async def play():
        client = MemoryClient(MemoryApi())
        if is_registered:
            await client.create(resources.NODES, {"metadata": {"name": "a"}})
        registration = NodeRegistration(SETTINGS, MachineFacts(2, 2**32, 2**36), client, FakeRuntime())
        running = asyncio.create_task(registration.run())
        await asyncio.sleep(1)

        patch = {"status": {"addresses": [{"type": kind, "address": "192.0.2.1"}]}}
        node = await client.patch(resources.NODES, "a", patch, subresource="status")
        assert (node_address(node), node_address(node, IPV6)) == SETTINGS.node_ips
        assert addresses_of_others([node], "b") == {"a": "10.0.0.1"}

        await asyncio.sleep(SETTINGS.status_interval)
        assert internal_ips((await client.get(resources.NODES, "a"))["status"]) == [*SETTINGS.node_ips]
        running.cancel()

    virtual_time.run(play())


def test_an_invalid_annotation_is_ignored():
    status = {"addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]}

    assert node_ips({"metadata": {"annotations": {PROVIDED_IPS: "example.com,"}}, "status": status}) == ["10.0.0.1"]
