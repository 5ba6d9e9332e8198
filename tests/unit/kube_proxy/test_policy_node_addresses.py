"""An ipBlock with a node's IP admits that node, whose packets come from its address in the pod network."""

from cluster.kube_proxy.network_policy.rules import PolicyRules
from cluster.kube_proxy.pod_network.plan import tunnel_addresses
from cluster.machinery.objects import Key, Object
from cluster.net.families import IPV4


def node(number: int) -> Object:
    addresses = [{"type": "InternalIP", "address": f"192.0.2.{number}"}]
    return {"spec": {"podCIDR": f"10.244.{number}.0/24"}, "status": {"addresses": addresses}}


def test_ip_block_admits_its_nodes_but_not_their_pods() -> None:
    rules = PolicyRules("n", "10.244.1.0/24")
    rules.tunnels = tunnel_addresses(map(node, (1, 2, 3, 200)), IPV4)
    block = {"ipBlock": {"cidr": "192.0.2.0/25", "except": ["192.0.2.3/32"]}}
    metadata = {"namespace": "shop", "name": "web"}
    rules.put_policy(Key("shop", "web"), {"metadata": metadata, "spec": {"ingress": [{"from": [block]}]}})
    status = {"podIP": "10.244.1.5", "podIPs": [{"ip": "10.244.1.5"}]}
    rules.put_pod(Key("shop", "web"), {"metadata": metadata, "spec": {"nodeName": "n"}, "status": status})
    rules.compile()
    sources = ("192.0.2.2", "10.244.2.0", "10.244.2.7", "10.244.3.0", "10.244.200.0")
    assert [source for source in sources if rules.permits(source, "10.244.1.5", "tcp", 80)] == list(sources[:2])
    assert "10.244.2.0/32" in rules.table.transaction()
