"""
Decides which namespace owns a DNS name. Pure.

A generated Service name belongs to the namespace that it contains. Any other name belongs to the namespace with the
oldest DNSPolicy, Ingress or HTTPRoute that lists it, whether or not that currently has addresses. A wildcard claims
every name below it, unless a cluster-scoped policy lists it. A certificate keeps a claim until it expires.
"""

import json
import re
from collections.abc import Collection, Iterable
from typing import Any

from cluster.machinery.objects import Object, key_of, labels_of
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.dns.ownership import PREFIX as OWNER_PREFIX
from federation.dns.recordsets import CHALLENGE_PREFIX

SINCE = "federation.hanse.io/hosts-since"
"""Annotation that the API server maintains: a JSON object with the time at which each host was added."""
CERTIFIED = "federation.hanse.io/certified-for"
"""Label of a ConfigMap in the system namespace: the namespace that has a valid certificate for the host in it."""
NAME_SERVER = "it is the name of one of the zone's name servers"
MAX_NAME = 253
_UNDATED = "9999"
"""The time of a wildcard or TLS host without a record. It claimed nothing when it was stored, so it takes nothing."""
_RECORD = "ConfigMap"
_NUMBERED_SERVER = re.compile(r"ns[1-9][0-9]*")


def routed_hosts(obj: Object | None) -> list[str]:
    """Return the hosts that a DNSPolicy, Ingress or HTTPRoute wants published. The object need not be valid."""
    rules = (rule.get("host") for rule in _entries(obj, "rules") if isinstance(rule, dict))
    return _normalized((*_entries(obj, "hosts"), *_entries(obj, "hostnames"), *rules))


def listed_hosts(obj: Object | None) -> list[str]:
    """Return the hosts that an object claims. As in a member's ingress, an Ingress also claims its TLS hosts."""
    if obj is not None and CERTIFIED in labels_of(obj) and key_of(obj).namespace == SYSTEM_NAMESPACE:
        return _normalized([(obj.get("data") or {}).get("host")])
    secured = (host for entry in _entries(obj, "tls") for host in _entries({"spec": entry}, "hosts"))
    return _normalized((*routed_hosts(obj), *secured))


def claimant_of(obj: Object) -> str:
    """Return the namespace for which an object claims hosts."""
    namespace = key_of(obj).namespace
    return labels_of(obj).get(CERTIFIED, namespace) if namespace == SYSTEM_NAMESPACE else namespace


def _entries(obj: Object | None, field: str) -> list[Any]:
    spec = (obj or {}).get("spec")
    return listed if isinstance(spec, dict) and isinstance(listed := spec.get(field), list) else []


def _normalized(names: Iterable[object]) -> list[str]:
    return list(dict.fromkeys(name.rstrip(".").lower() for name in names if name and isinstance(name, str)))


def claim_times(obj: Object | None) -> dict[str, str]:
    """Return when each host was added, as RFC 3339. Without a record, that is when the object was created."""
    metadata = (obj or {}).get("metadata") or {}
    try:
        recorded = dict(json.loads((metadata.get("annotations") or {}).get(SINCE) or "{}"))
    except (ValueError, TypeError, RecursionError):
        recorded = {}
    created, routed = metadata.get("creationTimestamp") or "", set(routed_hosts(obj))
    return {
        host: str(recorded.get(record_key(host)) or (_UNDATED if is_wildcard(host) or host not in routed else created))
        for host in listed_hosts(obj)
    }


def updated_record(obj: Object, old: Object | None, now: str) -> str | None:
    """Return the value of SINCE for a written object, or None if its claims are those that `old` records."""
    before = claim_times(old)
    times = {host: now if (since := before.get(host, now)) == _UNDATED else since for host in listed_hosts(obj)}
    if times == before and _record_of(obj) == _record_of(old):
        return None
    return json.dumps({record_key(host): at for host, at in times.items()}, separators=(",", ":"), sort_keys=True)


def _record_of(obj: Object | None) -> object:
    return (((obj or {}).get("metadata") or {}).get("annotations") or {}).get(SINCE)


def record_key(host: str) -> str:
    """Return `.example.com` for `*.example.com`. An entry with the asterisk is not a claim on the names below it."""
    return host.removeprefix("*")


def is_wildcard(host: str) -> bool:
    return host.startswith("*.")


def covers(wildcard: str, name: str) -> bool:
    return is_wildcard(wildcard) and name.endswith(wildcard[1:])


def why_invalid(name: str) -> str:
    """Return why DNS cannot have a name, or an empty string. Kubernetes does not limit the labels of a host."""
    if len(name) > MAX_NAME:
        return f"it has more than {MAX_NAME} characters"
    return "" if all(0 < len(label) <= 63 for label in name.split(".")) else "each label must have 1 to 63 characters"


def is_numbered_server(host: str) -> bool:
    """Return whether the host starts like the name servers on dedicated hosts: ns1, ns2 and so on."""
    return _NUMBERED_SERVER.fullmatch(host.partition(".")[0]) is not None


def generated_for(name: str, federation: str) -> set[str]:
    """Return the namespaces for whose Services the federation would generate this name."""
    before = f"{name}.".split(f".{federation.lower()}.svc.")[:-1]
    return {part.rpartition(".")[2] for part in before}


class HostClaims:
    """
    The claims on the names in one zone. Cluster-scoped policies claim names for the namespace "".

    `name_servers` are reserved. None reserves ns1, ns2 and so on.
    """

    def __init__(self, federation: str, domain: str, name_servers: Collection[str] | None = ()) -> None:
        self._federation, self._domain, self._name_servers = federation, domain, name_servers
        self._by_object: dict[tuple[str, str, str], dict[str, str]] = {}
        self._by_name: dict[str, dict[tuple[str, str, str], str]] = {}

    def put(self, kind: str, namespace: str, name: str, obj: Object | None) -> bool:
        """Record an object's claims, or remove them if it is None. Return whether a name may have changed owners."""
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
        if old != claims and any(self._may_overlap(hostname, namespace) for hostname in before):
            return True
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
            if why := why_invalid(name):
                reasons[name] = f"the name {name} is invalid: {why}"
            elif self._is_name_server(name):
                reasons[name] = f"the name {name} is reserved: {NAME_SERVER}"
            elif name.startswith((CHALLENGE_PREFIX, OWNER_PREFIX)):
                reasons[name] = f"the name {name} is reserved for the federation's TXT records"
            elif generated := generated_for(name, self._federation):
                if generated != {namespace}:
                    reasons[name] = f"the name {name} is reserved for the Services of another namespace"
            elif (owner := self._owner(name)) not in (None, namespace) and not (by_administrator and owner == ""):
                reasons[name] = f"the name {name} belongs to {self._title_of_owner(name)}"
            elif owner and (older := self._older_overlap(name, owner)):
                reasons[name] = f"the name {name} overlaps {older}, which belongs to {self._title_of_owner(older)}"
        return reasons

    def claimants(self, name: str, namespace: str) -> list[tuple[str, str]]:
        """Return the kind and the name of the namespace's objects that claim a name."""
        return [key[1:] for key in self._by_name.get(name, ()) if key[0] == namespace]

    def since(self, name: str, namespace: str) -> str | None:
        """Return the time of the namespace's oldest claim on the name."""
        times = (time for key, time in self._by_name.get(name, {}).items() if key[0] == namespace and time != _UNDATED)
        return min(times, key=lambda time: time.removesuffix("Z"), default=None)

    def _title_of_owner(self, name: str) -> str:
        if not (owner := self._owner(name)):
            return "a ClusterDNSPolicy"
        is_listed = any(key[0] == owner and key[1] != _RECORD for key in self._by_name[name])
        return f"namespace {owner}" + ("" if is_listed else ", whose certificate for it has not expired")

    def _is_name_server(self, name: str) -> bool:
        if self._name_servers is None:
            return is_numbered_server(name) and name.partition(".")[2] == self._domain
        return name in self._name_servers

    def _may_overlap(self, name: str, namespace: str) -> bool:
        return is_wildcard(name) or any(self._owner(above) != namespace for above in self._wildcards_above(name))

    def _wildcards_above(self, name: str) -> list[str]:
        labels = name.split(".")
        candidates = (".".join(("*", *labels[index:])) for index in range(1, len(labels)))
        return [wildcard for wildcard in candidates if wildcard in self._by_name]

    def _older_overlap(self, name: str, namespace: str) -> str:
        """Return an older name of another namespace that covers this one or is covered by it, or an empty string."""
        older = self._older_rivals(name, namespace)
        # A wildcard that is itself refused takes nothing away from later claims.
        return next((other for other in older if not self._is_blocked_wildcard(other)), "")

    def _is_blocked_wildcard(self, name: str) -> bool:
        return is_wildcard(name) and bool(self._older_rivals(name, self._owner(name)))

    def _older_rivals(self, name: str, namespace: str | None) -> list[str]:
        below = [other for other in self._by_name if covers(name, other)] if is_wildcard(name) else []
        return [
            other
            for other in (*self._wildcards_above(name), *sorted(below))
            if self._owner(other) not in ("", namespace)
            and not generated_for(other, self._federation)
            and self._oldest(other) < self._oldest(name)
        ]

    def _oldest(self, name: str) -> tuple[str, tuple[str, str, str]]:
        """Return the time and the object of the oldest claim."""
        return min((since.removesuffix("Z"), key) for key, since in self._by_name[name].items())

    def _owner(self, name: str) -> str | None:
        return self._oldest(name)[1][0] if name in self._by_name else None
