"""
Reserve each Ingress host for the namespace that used it first. No I/O.

The age of an Ingress does not show when it began to use a host, so the leader records reservations in a ConfigMap. Age
decides only among hosts that are not recorded yet.
"""

from collections.abc import Iterable, Mapping, Sequence

from cluster.ingress.routes import ANY_HOST, Host, Labels
from cluster.shares.tables import fair_part

MAX_RECORD_BYTES = 900_000
"""Below the size limit of a ConfigMap."""

Claim = tuple[str, Iterable[Host]]
"""The namespace and the hosts of one Ingress."""


def reserve(claims: Sequence[Claim], recorded: Mapping[str, str]) -> dict[Host, str]:
    """Return the namespace of each host. `claims` are ordered from oldest to newest; `recorded` is from `record_of`."""
    held = {host: namespace for namespace, hosts in claims for host in hosts if recorded.get(_key(host)) == namespace}
    for namespace, hosts in claims:
        for host in hosts:
            if holder_of(held, host) in (None, namespace):
                held[host] = namespace
    return held


def holder_of(held: Mapping[Host, str], host: Host) -> str | None:
    """Return the namespace that holds the host or a wildcard that matches it."""
    return held.get(host) or held.get(host.parent)


def record_of(held: Mapping[Host, str]) -> dict[str, str]:
    """Return the ConfigMap data. If it is too large, the namespaces with the most hosts are cut short."""
    entries = sorted((_key(host), namespace) for host, namespace in held.items())
    return dict(
        fair_part(((entry[1], entry) for entry in entries), MAX_RECORD_BYTES, lambda entry: sum(map(len, entry)))
    )


def _key(host: Host) -> str:
    """Return the ConfigMap key, in which `_` replaces `*`."""
    if host == ANY_HOST:
        return "_"
    return host.name if host.wildcard is Labels.NONE else f"_.{host.name}"
