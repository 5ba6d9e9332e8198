"""An ipBlock or a node peer admits a node, whose packets come from its address in the pod network."""

from cluster.kube_proxy.network_policy.node_peers import node_groups
from cluster.kube_proxy.network_policy.rules import PolicyRules
from cluster.kube_proxy.pod_network.plan import tunnel_addresses
from cluster.machinery.objects import Key, Object
from cluster.net.families import IPV4
from cluster.settings import CONTROL_PLANE_LABEL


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


def test_node_peers_follow_the_nodes_of_their_group() -> None:
    def allowed(peer: Object, *numbers: int) -> tuple[list[str], list[str]]:
        labels = {1: {CONTROL_PLANE_LABEL: ""}, 4: {CONTROL_PLANE_LABEL: ""}}
        nodes = [{**node(number), "metadata": {"labels": labels.get(number)}} for number in numbers]
        rules.tunnels, rules.nodes = tunnel_addresses(nodes, IPV4), node_groups(nodes, IPV4)
        spec = {"ingress": [{"from": [peer]}], "egress": [{"to": [peer]}]}
        rules.put_policy(Key("shop", "web"), {"metadata": metadata, "spec": spec})
        rules.compile()
        others = ("192.0.2.1", "10.244.1.0", "192.0.2.3", "10.244.3.0", "10.244.4.0", "10.244.3.7", "192.0.2.9")
        return (
            [other for other in others if rules.permits(other, "10.244.2.5", "tcp", 80)],
            [other for other in others if rules.permits("10.244.2.5", other, "tcp", 80)],
        )

    def peer(group: str) -> Object:
        return {"namespaceSelector": {"matchLabels": {"hanse.io/nodes": group}}}

    rules, metadata = PolicyRules("n", "10.244.2.0/24"), {"namespace": "shop", "name": "web"}
    rules.put_pod(
        Key("shop", "web"), {"metadata": metadata, "spec": {"nodeName": "n"}, "status": {"podIP": "10.244.2.5"}}
    )
    rules.put_namespace("team", {"hanse.io/nodes": "all"})  # the label gives a namespace nothing
    rules.put_pod(Key("team", "a"), {"metadata": {"namespace": "team", "name": "a"}, "status": {"podIP": "10.244.3.7"}})
    first = ["192.0.2.1", "10.244.1.0"]
    assert allowed(peer("all"), 1, 2) == (first, ["192.0.2.1"])
    assert allowed(peer("all"), 1, 2, 3) == ([*first, "192.0.2.3", "10.244.3.0"], ["192.0.2.1", "192.0.2.3"])
    assert allowed(peer("control-plane"), 1, 2, 3, 4) == ([*first, "10.244.4.0"], ["192.0.2.1"])
    assert allowed(peer("control-plane"), 2, 3) == ([], [])
    assert allowed({**peer("all"), "podSelector": {"matchLabels": {"app": "a"}}}, 1, 2) == ([], [])
