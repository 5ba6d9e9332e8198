"""
The rules that accept VXLAN packets only from other nodes. No I/O.

VXLAN has no authentication, so any host that reaches its port could use any Pod's address. The rules are part
of the Service table: a release without them replaces that table, and so leaves no outdated list of nodes behind.
"""

from collections.abc import Iterable, Sequence
from ipaddress import collapse_addresses, ip_network

from cluster.kube_proxy.pod_network.plan import PORT as PORT
from cluster.kube_proxy.table import Rules
from cluster.machinery.objects import Object
from cluster.net.families import family_of
from cluster.net.node_addresses import node_ips

ANY, NODES = "any", "nodes"
_NO_LINK_LAYER = 0xFFFE  # ARPHRD_NONE, the type of WireGuard and TUN interfaces

DECLARATIONS = f"""\
  set overlay-ports {{ type inet_service; }}
  set overlay-nodes {{ type ipv4_addr; }}
  set overlay-own {{ type ipv4_addr; }}
  set overlay-tunnelled {{ type ipv4_addr; }}
  set overlay-networks {{ type ipv4_addr; flags interval; }}
  chain pod-sources {{
    type filter hook prerouting priority -300; policy accept;
    iifname "veth*" fib saddr . iif oif missing drop
  }}
  chain overlay-input {{
    udp dport != @overlay-ports return
    ip daddr != @overlay-own drop
    ip daddr @overlay-tunnelled meta iiftype != {_NO_LINK_LAYER} drop
    ip saddr != @overlay-nodes ip saddr != @overlay-networks drop
  }}
  chain overlay-forward {{
    ip daddr @overlay-nodes drop
  }}
"""
"""
Empty sets turn the filter off. A Pod could otherwise pass it in two ways: with a forged source on its own node, and
with the masqueraded address of its node on any other.

`pod-sources` always applies. Containers have NET_RAW, and a forged source would also pass the NetworkPolicies of both
ends. Older kernels allow its lookup only in prerouting.
"""


def read_sources(text: str) -> tuple[str, ...] | None:
    """Parse `nodes,CIDR,…` into the networks that may send besides the nodes, or None for `any`. Raises ValueError."""
    words = text.split(",")
    return None if ANY in words else tuple(str(ip_network(word)) for word in words if word != NODES)


def addresses_of(node: Object) -> list[str]:
    """Return all addresses of a Node. A host with several interfaces may translate its packets to any of them."""
    reported = (node.get("status") or {}).get("addresses") or ()
    return [*node_ips(node), *(entry["address"] for entry in reported if entry.get("type", "").endswith("IP"))]


def compile_filter(nodes: Iterable[Object], own_address: str, networks: Sequence[str], *, is_tunnelled: bool) -> Rules:
    """If `is_tunnelled`, the node's address is on a VPN interface, and packets from other interfaces are forged."""
    family, rules = family_of(own_address), Rules()
    rules.put("overlay-ports", str(PORT))
    rules.put("overlay-own", family.address(own_address))
    if is_tunnelled:
        rules.put("overlay-tunnelled", family.address(own_address))
    for node in nodes:
        for address in filter(None, map(family.address, addresses_of(node))):
            rules.put("overlay-nodes", address)
    same_family = [ip_network(network) for network in networks if family_of(network) is family]
    for network in collapse_addresses(same_family):  # type: ignore[type-var]  # nft rejects overlapping intervals
        rules.put("overlay-networks", str(network))
    return rules
