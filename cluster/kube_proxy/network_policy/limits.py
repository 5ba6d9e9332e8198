"""Limit the nftables rules of one NetworkPolicy, which grow with the product of each rule's peers and ports. No I/O."""

from cluster.machinery.objects import Object

MAX_SETS = 1_000
MAX_RULES = 10_000
MAX_ENTRIES = 50_000


def excess_of(spec: Object) -> str:
    """Return which limit a NetworkPolicy exceeds, or an empty string."""
    sets: set[str] = set()
    rules = entries = 0
    for direction, field in (("ingress", "from"), ("egress", "to")):
        for rule in spec.get(direction) or ():
            peers, ports = rule.get(field) or (), rule.get("ports") or ()
            selectors = [repr(peer) for peer in peers if not peer.get("ipBlock")]
            networks = sum(_most_networks(peer["ipBlock"]) for peer in peers if peer.get("ipBlock"))
            named = [repr(port) for port in ports if isinstance(port.get("port"), str)]
            sets.update(selectors, named)
            rules += max(len(selectors) + bool(networks), 1) * max(len(named) + (len(ports) > len(named)), 1)
            entries += max(len(selectors) + networks, 1) * max(len(ports), 1)
    for count, limit, noun in (
        (len(sets), MAX_SETS, "different selectors and named ports"),
        (rules, MAX_RULES, "combinations of selector and named port"),
        (entries, MAX_ENTRIES, "combinations of peer and port"),
    ):
        if count > limit:
            return f"it has {count} {noun}, and the limit is {limit}"
    return ""


def _most_networks(block: Object) -> int:
    """Return an upper bound of the CIDRs that remain of an ipBlock: an exception splits it once per prefix bit."""
    length = _prefix_length(block["cidr"])
    return 1 + sum(max(_prefix_length(text) - length, 1) for text in block.get("except") or ())


def _prefix_length(cidr: str) -> int:
    return int(cidr.partition("/")[2] or 0)
