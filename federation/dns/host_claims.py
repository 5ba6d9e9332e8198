"""
Decides which namespace owns a DNS name. Pure.

A generated Service name belongs to the namespace that it contains. Any other name belongs to the namespace with the
oldest DNSPolicy, Ingress or HTTPRoute that lists it, whether or not that currently has addresses.
"""

import json
from collections.abc import Iterable

from cluster.machinery.objects import Object

SINCE = "federation.hanse.io/hosts-since"
"""Annotation that the API server maintains: a JSON object with the time at which each host was added."""


def listed_hosts(obj: Object | None) -> list[str]:
    """Return the hosts of a DNSPolicy, Ingress or HTTPRoute, in lower case. The object need not be valid."""
    spec = (obj or {}).get("spec")
    if not isinstance(spec, dict):
        return []
    lists = [listed if isinstance(listed := spec.get(field), list) else [] for field in ("hosts", "hostnames", "rules")]
    names = (*lists[0], *lists[1], *(rule.get("host") for rule in lists[2] if isinstance(rule, dict)))
    return list(dict.fromkeys(name.rstrip(".").lower() for name in names if name and isinstance(name, str)))


def claim_times(obj: Object | None) -> dict[str, str]:
    """Return when each host was added, as RFC 3339. Without a record, that is when the object was created."""
    metadata = (obj or {}).get("metadata") or {}
    try:
        recorded = dict(json.loads((metadata.get("annotations") or {}).get(SINCE) or "{}"))
    except (ValueError, TypeError, RecursionError):
        recorded = {}
    return {host: str(recorded.get(host) or metadata.get("creationTimestamp") or "") for host in listed_hosts(obj)}


def generated_for(name: str, federation: str) -> set[str]:
    """Return the namespaces for whose Services the federation would generate this name."""
    before = f"{name}.".split(f".{federation.lower()}.svc.")[:-1]
    return {part.rpartition(".")[2] for part in before}


class HostClaims:
    """The claims on the names in one zone. Cluster-scoped policies claim names for the namespace ""."""

    def __init__(self, federation: str, domain: str) -> None:
        self._federation, self._domain = federation, domain
        self._by_object: dict[tuple[str, str, str], dict[str, str]] = {}
        self._by_name: dict[str, dict[tuple[str, str, str], str]] = {}

    def put(self, kind: str, namespace: str, name: str, obj: Object | None) -> bool:
        """Record an object's claims, or remove them if it is None. Return whether a name changed owners."""
        key, claims = (namespace, kind, name), dict[str, str]()
        for host, since in claim_times(obj).items():
            full = host if f".{host}".endswith(f".{self._domain}") else f"{host}.{self._domain}"
            if full == host or kind.endswith("DNSPolicy"):
                claims[full] = min(since, claims.get(full, since))
        old = self._by_object.pop(key, {})
        before = {hostname: self._owner(hostname) for hostname in (*old, *claims)}
        for claimed in old:
            del self._by_name[claimed][key]
            if not self._by_name[claimed]:
                del self._by_name[claimed]
        if claims:
            self._by_object[key] = claims
        for claimed, since in claims.items():
            self._by_name.setdefault(claimed, {})[key] = since
        return any(
            None not in (previous, now := self._owner(hostname)) and previous != now
            for hostname, previous in before.items()
        )

    def refused(self, names: Iterable[str], namespace: str, *, by_administrator: bool = False) -> dict[str, str]:
        """
        Return the reason for each name that the namespace may not use.

        `by_administrator` indicates that the names come from a cluster-scoped policy.
        """
        reasons = {}
        for name in names:
            if generated := generated_for(name, self._federation):
                if generated != {namespace}:
                    reasons[name] = f"the name {name} is reserved for the Services of another namespace"
            elif (owner := self._owner(name)) not in (None, namespace) and not (by_administrator and owner == ""):
                reasons[name] = f"the name {name} belongs to {f'namespace {owner}' if owner else 'a ClusterDNSPolicy'}"
        return reasons

    def _owner(self, name: str) -> str | None:
        claims = self._by_name.get(name)
        return min(claims, key=lambda key: (claims[key].removesuffix("Z"), key))[0] if claims else None
