"""
Reserve each Ingress host for the namespace that used it first. No I/O.

The age of an Ingress does not show when it began to use a host, so the leader records reservations in a ConfigMap. Age
decides only among hosts that are not recorded yet.
"""

from collections.abc import Iterable, Mapping, Sequence

from cluster.api.ingress_names import reservation_key, reserved_for
from cluster.ingress.routes import ANY_HOST, Host
from cluster.shares.tables import fair_part

MAX_RECORD_BYTES = 900_000
"""Below the size limit of a ConfigMap."""

Claim = tuple[str, Iterable[Host]]
"""The namespace and the hosts of one Ingress."""


def reserve(claims: Sequence[Claim], recorded: Mapping[str, str]) -> dict[str, str]:
    """Return the namespace of each host's key. `claims` are from oldest to newest; `recorded` is from `record_of`."""
    keys = ((reservation_key(_text(host)), namespace) for namespace, hosts in claims for host in hosts)
    held = {key: namespace for key, namespace in keys if recorded.get(key) == namespace}
    for namespace, hosts in claims:
        for host in hosts:
            if holder_of(held, host) in (None, namespace):
                held[reservation_key(_text(host))] = namespace
    return held


def holder_of(held: Mapping[str, str], host: Host) -> str | None:
    return reserved_for(held, _text(host))


def record_of(held: Mapping[str, str]) -> dict[str, str]:
    """Return the ConfigMap data. If it is too large, the namespaces with the most hosts are cut short."""
    entries = ((entry[1], entry) for entry in sorted(held.items()))
    return dict(fair_part(entries, MAX_RECORD_BYTES, lambda entry: sum(map(len, entry))))


def _text(host: Host) -> str:
    return "*" if host == ANY_HOST else str(host)
