"""
Restore the host's end of each Pod's interface: its state, its gateway address and the route to the Pod.

The CNI plugin sets these up once, and gives the interface a random name. kube-proxy learns that name from the route.
"""

from collections.abc import Iterable
from ipaddress import ip_network

from cluster.kube_proxy.network_policy.pods import address_of
from cluster.kube_proxy.pod_network import links
from cluster.kube_proxy.pod_network.cni_configuration import is_allocated
from cluster.kube_proxy.pod_network.plan import Changes
from cluster.machinery.objects import Object, key_of
from cluster.net.families import IPV6, Family


class PodLinks:
    """The interfaces of this node's Pods, in one IP family."""

    def __init__(self, family: Family) -> None:
        self._family = family
        self._interfaces: dict[str, str] = {}
        """By the Pod's address."""

    def reconcile(self, pod_cidr: str, pods: Iterable[Object]) -> bool:
        """Return whether anything was missing. Raises PodNetworkError, also if a Pod's interface was deleted."""
        routes, present = links.pod_routes(pod_cidr), links.veth_interfaces()
        self._interfaces |= {address: name for address, name in routes.items() if name in present}
        gateway, is_ipv6 = str(ip_network(pod_cidr)[1]), self._family is IPV6
        commands, lost = [], set()
        for address, name in list(self._interfaces.items()):
            if name not in present:
                if is_allocated(address):  # when a Pod ends, the plugin releases its address first
                    lost.add(address)
                else:
                    del self._interfaces[address]
                continue
            is_up, addresses = present[name]
            if not is_up:
                commands.append(f"link set {name} up")
            if gateway not in addresses:
                commands.append(f"address replace {gateway} dev {name}{' nodad' if is_ipv6 else ''}")
            if routes.get(address) != name:
                commands.append(f"route replace {address} dev {name}{'' if is_ipv6 else ' scope host'}")
        links.apply(Changes((), tuple(commands)))
        if names := sorted(str(key_of(pod)) for pod in pods if address_of(pod, self._family) in lost):
            raise links.PodNetworkError(
                f"another program has deleted the interfaces of these Pods, so delete them: {', '.join(names)}"
            )
        return bool(commands)
