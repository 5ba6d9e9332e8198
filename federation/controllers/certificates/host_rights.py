"""Decides for which names in the zone a namespace may have a certificate. Pure."""

import json
from collections.abc import Collection, Iterable

from cluster.acme.requests import wildcard_for
from cluster.machinery.objects import Object, key_of
from federation.dns.host_claims import SINCE, HostClaims, claimant_of, covers, generated_for, routed_hosts
from federation.dns.ownership import owner_name
from federation.dns.recordsets import CHALLENGE_PREFIX

TRUST_HINT = "an administrator can add this namespace to spec.dns.trustedNamespaces of the CertificateIssuer"
_MAX_HOST = 253 - len(owner_name(CHALLENGE_PREFIX))
_NEWEST = "9999-12"


class HostRights:
    """`claimants` are all DNS policies, Ingresses, HTTPRoutes and records of certified hosts."""

    def __init__(
        self, federation: str, zone: str, name_servers: Collection[str] | None, claimants: Iterable[Object]
    ) -> None:
        self._federation, self._zone = federation, zone
        self._claims = HostClaims(federation, zone, name_servers)
        self._listed: set[str] = set()
        self._of_administrator: set[str] = set()
        for obj in claimants:
            self._claims.put(obj["kind"], claimant_of(obj), key_of(obj).name, obj)
            hosts = routed_hosts(obj)
            if obj["kind"].endswith("DNSPolicy"):
                hosts = [host if self._is_in_zone(host) else f"{host}.{zone}" for host in hosts]
            self._listed.update(hosts)
            if not key_of(obj).namespace:
                self._of_administrator.update(hosts)

    def _is_in_zone(self, host: str) -> bool:
        return f".{host}".endswith(f".{self._zone}")

    def obstacle(self, host: str) -> str:
        """Return why no challenge can be published for the host, or an empty string."""
        name = host.removeprefix("*.")
        if not self._is_in_zone(name):
            return f"{host} is not in the federation's DNS zone {self._zone}"
        if len(name) > _MAX_HOST or any(len(label) > 63 for label in name.split(".")):
            return f"{host} is too long for a DNS challenge"
        if name in self._listed or generated_for(name, self._federation):
            return ""
        # A record below a name makes that name exist, so that no wildcard applies to it (RFC 4592).
        wildcard = max((listed for listed in self._listed if covers(listed, name)), key=len, default="")
        if wildcard and not any(listed.endswith(f".{name}") for listed in self._listed):
            return (
                f"a challenge for {host} would hide it from the DNS record {wildcard}; "
                f"list {host} in a rule or an HTTPRoute, or request {wildcard} instead"
            )
        return ""

    def since(self, host: str, namespace: str) -> str | None:
        return self._claims.since(host, namespace)

    def refusal(self, host: str, namespace: str) -> str:
        """Return why the host is not the namespace's own, or an empty string. A free name is treated as a new claim."""
        since = json.dumps({host.removeprefix("*"): _NEWEST})
        self._claims.put("", namespace, "", {"metadata": {"annotations": {SINCE: since}}, "spec": {"hosts": [host]}})
        reason = self._claims.refused([host], namespace).get(host, "")
        self._claims.put("", namespace, "", None)
        # In DNS the specific name wins, but a wildcard certificate is valid for it too.
        covered = min((name for name in self._of_administrator if wildcard_for(name) == host), default="")
        if not reason and covered:
            return f"{host} includes {covered}, which belongs to a ClusterDNSPolicy"
        return reason or (f"{host} includes every other namespace's future hosts" if host == f"*.{self._zone}" else "")
