"""Decides which exports the Service gateways carry between which members, and on which ports. Pure."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from cluster.machinery.names import dns_label
from cluster.machinery.objects import Key, Object, annotations_of, key_of, labels_of, name_of
from cluster.shares.limits import GATEWAY_IMPORTS, REASON
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.abilities import is_upstream_member
from federation.multicluster.gateway.settings import Link
from federation.multicluster.kinds import ALLOW, ALWAYS, DISABLED, FORBID, GATEWAY, NETWORK, UNENCRYPTED, UPGRADING
from federation.multicluster.merge import Export, is_tcp, tcp_ports
from federation.multicluster.pod_networks import PodNetworks
from federation.multicluster.port_limits import MAX_PORTS
from federation.placement.rendering.node_ports import free_port
from federation.placement.tenancy.allowed_clusters import may_use

CLIENT_NAMESPACES = "federation.hanse.io/client-namespaces"
"""ServiceExport annotation: the namespaces, separated by commas, whose Pods may connect through a gateway."""
LINK_PORTS = range(10_000, 30_000)
# These limits keep a gateway's Secret writable, so that no export can block a renewal or the removal of a member.
MAX_LINKS = 1500
MAX_CLIENTS_LENGTH = 253
_REFUSALS = ("ClusterNotAllowed", "TooManyPorts", REASON)
"""The obstacles that are decisions. The others are things that a gateway cannot do."""
_NOT_ENCRYPTED = f"no other path is encrypted; to accept that, annotate the ServiceExport with {UNENCRYPTED}={ALLOW}"


class Obstacle(NamedTuple):
    """Why a gateway does not carry a Service."""

    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class Topology:
    clusters: Mapping[str, Object]
    """The Clusters that are not leaving, by name."""
    pods: PodNetworks
    namespace: Callable[[Key], Object | None]
    """Looks up a Namespace of the federation."""

    def needs_gateways(self, export: Export, importer: str) -> bool:
        """Return whether the export's path is through gateways. On a shared network, it is only if it must be."""
        if export.cluster == importer or not {export.cluster, importer} <= self.clusters.keys():
            return False
        return self.choice(export) == FORBID or not self.pods.is_routed(export.cluster, importer)

    def connects(self, export: Export, importer: str) -> bool:
        """Return whether the export needs gateways, and both members have one."""
        names = (export.cluster, importer)
        return self.needs_gateways(export, importer) and all(has_gateway(self.clusters[name]) for name in names)

    def missing_gateways(self, export: Export, importer: str) -> list[str]:
        """Return the members that must start a gateway, if the gateways would then carry a port of the export."""
        names = (export.cluster, importer)
        is_known = all(name in self.pods.by_cluster for name in names)
        if not (is_known and self.needs_gateways(export, importer) and tcp_ports(export.service)):
            return []
        missing = [name for name in names if not has_gateway(self.clusters[name])]
        return missing if missing and self.obstacle(export, importer) is None else []

    def choice(self, export: Export) -> str:
        """Return what the user has chosen for unencrypted paths: FORBID, ALLOW or an empty string."""
        owners = (self.namespace(Key("", SYSTEM_NAMESPACE)) or {}, export.export)
        values = {annotations_of(owner).get(UNENCRYPTED) for owner in owners}
        return FORBID if FORBID in values else ALLOW if values & {ALLOW, ALWAYS, UPGRADING} else ""

    def lacks_consent(self, export: Export, importer: str) -> bool:
        """Return whether the members are in different networks, and the user has made no choice for that."""
        is_near = bool(export.network) and export.network == labels_of(self.clusters.get(importer) or {}).get(NETWORK)
        return export.cluster != importer and not is_near and not self.choice(export)

    def allows(self, namespace: str, *clusters: str) -> bool:
        """Return whether a namespace may use all of these clusters."""
        return all(may_use(self.namespace(Key("", namespace)), self.clusters[name]) for name in clusters)

    def why_only_gateways(self, export: Export, importer: str) -> str:
        """Return why the export must not take an unencrypted path to another member, or an empty string."""
        if export.cluster == importer:
            return ""
        if self.choice(export) == FORBID:
            return f"the annotation {UNENCRYPTED} forbids unencrypted imports"
        if why := why_clients_need_gateways(export.export, self.pods.is_routed(export.cluster, importer)):
            return why
        obstacle = self.obstacle(export, importer) if self.connects(export, importer) else None
        if obstacle and obstacle.reason in _REFUSALS:
            return obstacle.message
        return _NOT_ENCRYPTED if self.lacks_consent(export, importer) else ""

    def obstacle(self, export: Export, importer: str) -> Obstacle | None:
        """Return why gateways carry no port of an export that needs them, even after they have started."""
        if not self.allows(export.export["metadata"]["namespace"], export.cluster, importer):
            return Obstacle("ClusterNotAllowed", "the annotations of the namespace do not allow both clusters")
        spec = self.clusters[export.cluster]["spec"].get("serviceGateway") or {}
        if spec.get("serviceType") == "ClusterIP" and not spec.get("addresses"):
            return Obstacle("ImportOnly", f"the gateway of cluster {export.cluster} has no external address")
        if len(tcp_ports(export.service)) > MAX_PORTS:
            return Obstacle("TooManyPorts", f"the Service has more than {MAX_PORTS} TCP ports")
        if export.gateway_refusal:
            return Obstacle(REASON, export.gateway_refusal)
        if export.is_headless:
            return Obstacle("HeadlessService", "a headless Service needs a shared Pod network")
        if export.service and export.service["spec"].get("internalTrafficPolicy") == "Local":
            return Obstacle("LocalTrafficPolicy", "the Service has internalTrafficPolicy: Local")
        if not _are_valid(_client_namespaces(export.export)):
            message = (
                f"annotation {CLIENT_NAMESPACES} must be a comma-separated list of namespaces, "
                f"of at most {MAX_CLIENTS_LENGTH} characters"
            )
            return Obstacle("InvalidClientNamespaces", message)
        if annotations_of(export.export).get(UNENCRYPTED) == ALWAYS and self.choice(export) != FORBID:
            return Obstacle("AlwaysUnencrypted", f"the export has the annotation {UNENCRYPTED}={ALWAYS}")
        return why_no_gateway(self.clusters[export.cluster]) or why_no_gateway(self.clusters[importer])

    def carries(self, export: Export, importer: str) -> bool:
        return self.connects(export, importer) and self.obstacle(export, importer) is None


def has_gateway(cluster: Object) -> bool:
    return "serviceGateway" in cluster["spec"]


def why_no_gateway(cluster: Object) -> Obstacle | None:
    """Return why the member has no gateway, and starts none by itself."""
    if has_gateway(cluster):
        return None
    command = f"federate service-gateway {(name := name_of(cluster))}"
    if is_upstream_member(cluster):
        why = f"cluster {name} was not created by Hanse, so its gateway needs the agent's image"
        return Obstacle("NoGatewayImage", f"{why}; run `{command} --image IMAGE`")
    if annotations_of(cluster).get(GATEWAY) == DISABLED:
        return Obstacle("GatewayDisabled", f"the gateway of cluster {name} is disabled; run `{command}`")
    return None


def unsupported_ports(export: Export) -> Obstacle | None:
    ports = export.service["spec"].get("ports") or () if export.service else ()
    others = ", ".join(f"{port['port']}/{port['protocol']}" for port in ports if not is_tcp(port))
    return Obstacle("UnsupportedProtocol", f"the gateways carry only TCP, not {others}") if others else None


def why_clients_need_gateways(service_export: Object, is_routed: bool) -> str:
    """On a shared network, the exporter's NetworkPolicies see the clients' own addresses instead."""
    clients = _client_namespaces(service_export)
    is_refused = clients and not (is_routed and _are_valid(clients))
    return f"only gateways enforce the annotation {CLIENT_NAMESPACES}" if is_refused else ""


def _are_valid(clients: Sequence[str]) -> bool:
    return not any(map(dns_label, clients)) and len(",".join(clients)) <= MAX_CLIENTS_LENGTH


def _client_namespaces(service_export: Object) -> tuple[str, ...]:
    text = annotations_of(service_export).get(CLIENT_NAMESPACES)
    return () if text is None else tuple(sorted({name.strip() for name in text.split(",")}))


def gateway_full(links: int, of_namespace: int) -> str:
    """Return why a gateway with this many links accepts no further one of a namespace, or an empty string."""
    if refusal := GATEWAY_IMPORTS.refusal(of_namespace + 1):
        return refusal
    return f"a gateway imports at most {MAX_LINKS} ports" if links >= MAX_LINKS else ""


def links_to(exports: Iterable[Export], before: Iterable[Link], taken: dict[int, str]) -> list[Link]:
    """
    Return a link for each TCP port of one peer's exports. Links in `before` keep their port.

    New ports are added to `taken`, with their namespace. Links for which `gateway_full` has a reason are omitted.
    """
    known = {(link.service, link.port): link.listen for link in before}
    links, used = [], Counter(taken.values())
    for export in exports:
        key = key_of(export.export)
        for port in tcp_ports(export.service):
            number = port["port"]
            listen = known.get((key, number))
            if listen is None and not gateway_full(len(taken), used[key.namespace]):
                listen = free_port(f"{export.cluster}/{key}:{number}", taken, LINK_PORTS)
                taken[listen] = key.namespace
                used[key.namespace] += 1
            if listen is not None:
                links.append(Link(key.namespace, key.name, number, listen, _client_namespaces(export.export)))
    return links
