"""Find the lists of addresses that are useless behind a load balancer that connects with its own private address."""

from collections.abc import Collection, Iterator
from ipaddress import ip_network

from cluster.ingress.options import Options
from cluster.machinery.objects import Object

_PRIVATE = tuple(map(ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")))


def hides_clients(service: Object | None) -> bool:
    """Return whether the Service has such a load balancer, with a public address."""
    balancers = (((service or {}).get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    return any(entry.get("ipMode") == "Proxy" and not _has_private(entry["ip"]) for entry in balancers)


def unenforceable_lists(options: Options, names: Collection[str]) -> Iterator[str]:
    """Yield the annotations among `names` whose list every request from such a load balancer may pass."""
    if options.denied:
        yield "denylist-source-range"
    if "0.0.0.0/0" not in options.allowed and any(map(_has_private, options.allowed)):
        yield from (name for name in ("allowlist-source-range", "whitelist-source-range") if name in names)


def _has_private(text: str) -> bool:
    network = ip_network(text)
    return any(network.version == private.version and network.overlaps(private) for private in _PRIVATE)
