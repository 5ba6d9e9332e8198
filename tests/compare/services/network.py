"""
The hosts and Pods of the comparison, in network namespaces. Only n1 runs a service proxy.

    outside ── switch ── n1 ── Pods `local`, `spare` and `client`
                  └───── n2 ── Pod `remote`
"""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import ip_address

from tests.integration.network.namespaces import Namespace, add_pod, attach, namespaces

PORT = 8080
BACKENDS = ("local", "spare", "remote")
NODE_OF = {"local": "n1", "spare": "n1", "client": "n1", "remote": "n2"}


@dataclass(frozen=True)
class Plan:
    """The addresses of one IP family."""

    hosts: str
    pods: tuple[str, str]
    """The first addresses of the ranges of n1 and n2."""
    bits: tuple[int, int]
    """The prefix lengths of the hosts' network and of a node's range."""
    cluster_cidr: str
    service_cidr: str
    external: str
    """The first of the external IPs, the load balancer IPs and the further addresses of `outside`."""

    def address(self, name: str) -> str:
        start, offset = {
            "n1": (self.hosts, 1), "n2": (self.hosts, 2), "outside": (self.hosts, 9), "n1-second": (self.external, 1),
            "n1-gateway": (self.pods[0], 1), "local": (self.pods[0], 11), "spare": (self.pods[0], 12),
            "client": (self.pods[0], 13), "n2-gateway": (self.pods[1], 1), "remote": (self.pods[1], 11),
        }[name]  # fmt: skip
        return str(ip_address(start) + offset)

    def further_address(self, client: str, number: int) -> str:
        """`client` and `outside` have 128 more addresses each, which session affinity takes for other clients."""
        return str(ip_address(self.pods[0] if client == "client" else self.external) + 128 + number)

    def external_address(self, number: int) -> str:
        return str(ip_address(self.external) + 256 + number)


PLANS = {
    "IPv4": Plan("192.0.2.0", ("10.244.1.0", "10.244.2.0"), (24, 24), "10.244.0.0/16", "10.96.0.0/16", "198.18.0.0"),
    "IPv6": Plan("fd00:1::", ("fd00:2:0:1::", "fd00:2:0:2::"), (64, 64), "fd00:2::/56", "fd00:3::/112", "fd00:4::"),
}
NAMES = {
    plan.address(name): name
    for plan in PLANS.values()
    for name in ("n1", "n2", "outside", "n1-second", "n1-gateway", "client", *BACKENDS)
}
_SETTINGS = (
    "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1", "net.ipv6.conf.default.accept_dad=0",
    "net.ipv4.conf.all.send_redirects=0", "net.ipv4.conf.default.send_redirects=0", "net.ipv6.ip_nonlocal_bind=1",
    "net.ipv4.conf.all.rp_filter=0", "net.ipv4.conf.default.rp_filter=0",
    # Every refusal must arrive.
    "net.ipv4.icmp_ratemask=0", "net.ipv6.icmp.ratemask=255",
)  # fmt: skip


@contextlib.contextmanager
def network() -> Iterator[dict[str, Namespace]]:
    names = ("switch", "outside", "n1", "n2", *NODE_OF)
    with namespaces(*names) as created:
        spaces = dict(zip(names, created, strict=True))
        for space in created:
            space.run("sysctl", "-qw", *_SETTINGS)
        for host in ("outside", "n1", "n2"):
            addresses = (f"{plan.address(host)}/{plan.bits[0]}" for plan in PLANS.values())
            attach(spaces["switch"], host, spaces[host], *addresses)
        ipv4, ipv6 = PLANS.values()
        for pod, node in NODE_OF.items():
            link = add_pod(spaces[node], spaces[pod], ipv4.address(pod), ipv4.address(f"{node}-gateway"))
            gateway = ipv6.address(f"{node}-gateway")
            spaces[node].ip(f"address add {gateway}/128 dev {link} nodad")
            spaces[node].ip(f"route add {ipv6.address(pod)} dev {link}")
            spaces[pod].ip(f"address add {ipv6.address(pod)}/128 dev eth0 nodad")
            spaces[pod].ip(f"route add default via {gateway} dev eth0 onlink")
            if pod == "client":
                for plan in PLANS.values():
                    _add_routes(spaces, plan, link)
        yield spaces


def _add_routes(spaces: dict[str, Namespace], plan: Plan, client_link: str) -> None:
    n1, n2 = spaces["n1"], spaces["n2"]
    n1.ip(f"address add {plan.address('n1-second')} dev lo")
    n1.ip(f"route add {plan.pods[1]}/{plan.bits[1]} via {plan.address('n2')}")
    n1.ip(f"route add default via {plan.address('outside')}")
    n2.ip(f"route add default via {plan.address('n1')}")
    spaces["outside"].ip(f"route add default via {plan.address('n1')}")
    for client, link in (("client", client_link), ("outside", "eth0")):
        further = f"{plan.further_address(client, 0)}/{121 if ':' in plan.hosts else 25}"
        spaces[client].ip(f"route add local {further} dev lo")
        n1.ip(f"route add {further} via {plan.address(client)} dev {link}")
