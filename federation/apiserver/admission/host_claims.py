"""
Admission plugin that records when an object began to list each DNS host, and reports hosts that are taken.

The DNS controller decides ownership from these records (federation.dns.host_claims).
"""

from collections.abc import Iterator

from cluster.api import resources
from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse
from cluster.clock import utc_now
from cluster.machinery.objects import Object, labels_of
from federation.api import resources as own
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.apiserver.admission.annotations import set_annotation
from federation.dns.host_claims import (
    CERTIFIED,
    NAME_SERVER,
    SINCE,
    claimant_of,
    covers,
    generated_for,
    is_numbered_server,
    listed_hosts,
    updated_record,
)

_POLICIES = (own.DNS_POLICIES, own.CLUSTER_DNS_POLICIES)
_INGRESSES = resources.named("ingresses.networking.k8s.io")


class HostClaimTimes(Plugin):
    name = "HostClaimTimes"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset(
        {*(resource.qualified for resource in (*_POLICIES, _INGRESSES)), "httproutes.gateway.networking.k8s.io"}
    )
    federation = ""
    name_servers: tuple[str, ...] | None = None
    """None if they are not known."""

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.obj is None:
            return
        record = updated_record(request.obj, request.old, utc_now().strftime("%Y-%m-%dT%H:%M:%S.%fZ"))
        if record is not None:
            set_annotation(request.obj, SINCE, record)

    async def validate(self, request: AdmissionRequest) -> None:
        known = listed_hosts(request.old)
        added = [host for host in listed_hosts(request.obj) if host not in known]
        others = list(self._hosts_of_others(request.namespace)) if added else []
        relative = request.resource.kind.endswith("DNSPolicy")
        for host in added:
            if any(
                host == server or (relative and server.partition(".")[0] == host) for server in self.name_servers or ()
            ):
                raise refuse(request, f"the host {host} cannot be used: {NAME_SERVER}")
            if self.name_servers is None and is_numbered_server(host):
                why = "ns1, ns2 and so on are reserved for the name servers, if the federation serves the zone"
            elif request.namespace and generated_for(host, self.federation) - {request.namespace}:
                why = "it is reserved for the Services of another namespace"
            elif any(_is_same(host, relative, other, short) for other, short in others):
                why = "an object outside this namespace listed it first"
            elif request.namespace and (other := self._overlapping(host, request.namespace)):
                why = f"it overlaps {other}, which another namespace listed first"
            else:
                continue
            request.warnings.append(f"the federation's DNS will not publish the host {host} for this object: {why}")

    def _overlapping(self, host: str, namespace: str) -> str:
        """Return a host of another namespace that covers this one or is covered by it, or an empty string."""
        claimants = (*self.reader.list(own.DNS_POLICIES), *self.reader.list(_INGRESSES), *self._certified())
        hosts = (other for obj in claimants if claimant_of(obj) != namespace for other in listed_hosts(obj))
        return next((other for other in hosts if covers(host, other) or covers(other, host)), "")

    def _hosts_of_others(self, namespace: str) -> Iterator[tuple[str, bool]]:
        """Yield each host of other namespaces, and whether it may be relative to the zone."""
        for resource in (*_POLICIES, _INGRESSES):
            for obj in self.reader.list(resource):
                if claimant_of(obj) != namespace:
                    yield from ((host, resource in _POLICIES) for host in listed_hosts(obj))
        for obj in self._certified():
            yield from ((host, False) for host in listed_hosts(obj) if claimant_of(obj) != namespace)

    def _certified(self) -> list[Object]:
        return [obj for obj in self.reader.list(resources.CONFIG_MAPS, SYSTEM_NAMESPACE) if CERTIFIED in labels_of(obj)]


def claim_times_plugin(name: str, servers: tuple[str, ...] | None = None) -> type[Plugin]:
    """Return the plugin for the federation with this name."""

    class Named(HostClaimTimes):
        federation = name
        name_servers = servers

    return Named


def _is_same(host: str, one_relative: bool, other: str, other_relative: bool) -> bool:
    """Return whether two hosts may be the same name. This server does not know the zone."""
    return (
        host == other
        or (one_relative and other.startswith(f"{host}."))
        or (other_relative and host.startswith(f"{other}."))
    )
