"""
Compile Services into nftables rules: one table per IP family, with verdict maps and shared chains. No I/O.

Each frontend is one element of a verdict map (`service-ips` or `service-nodeports`). It jumps to a chain named after
the behaviour and the number of backends, such as `cluster-ip-tcp-3`. The chain picks a random index and looks up the
backend in a map such as `endpoints-ip-tcp`. A Service change therefore touches only a few elements, regardless of
cluster size. Only frontends with session affinity have their own chains.

Under a Local policy, the backends for traffic from pods and the node are stored from index INSIDE_OFFSET.

cluster.kube_proxy.table computes the difference and cluster.kube_proxy.nftables applies it.
"""

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass, field

from cluster.kube_proxy.boundary import Boundary, declarations, to_node_address
from cluster.kube_proxy.pod_address import address_in
from cluster.kube_proxy.pod_network import overlay_filter
from cluster.kube_proxy.services import Backend, Frontend, Origin, ProxiedService
from cluster.kube_proxy.table import Rules, Table
from cluster.machinery.objects import Key, Object
from cluster.net.families import IPV4, Family, family_of

TABLE = "hanse-proxy"
MASQUERADE_MARK = 0x4000
"""Upstream kube-proxy's mark bit. It is set during NAT and cleared in postrouting."""
INSIDE_OFFSET = 65_536
PROTOCOLS = ("tcp", "udp", "sctp")
LOCALHOST = "127.0.0.1"
"""The one loopback address that has host ports. Resolvers listen on others, and IPv6 cannot route from ::1."""
OWN_LOOPBACK_PORTS = "2379, 2381, 6443, 8181, 9101, 9153, 9154, 10248-10259"
"""The TCP ports at which the node's services reach each other. A host port must not take over their connections."""


@dataclass(frozen=True, slots=True)
class ProxySettings:
    """The settings that the static part of the table depends on."""

    cluster_cidr: str
    service_cidr: str
    node_port_addresses: tuple[str, ...]
    """CIDRs whose local addresses serve node ports, such as 10.0.0.5/32."""
    masquerade_pods: bool
    """Whether pod traffic that leaves the cluster network is masqueraded."""
    boundary: Boundary = field(default_factory=Boundary)

    @property
    def family(self) -> Family:
        """The IP family of all these settings."""
        return family_of(self.cluster_cidr)


def proxy_table(settings: ProxySettings) -> Table:
    return Table(TABLE, base_table(settings), settings.family)


def base_table(settings: ProxySettings) -> str:
    """Return the static contents of `table ip hanse-proxy { … }`."""
    pods = settings.cluster_cidr
    node_ports = ", ".join(settings.node_port_addresses)
    node_ports = f"elements = {{ {node_ports} }}" if node_ports else ""
    own, groups = ("127.0.0.0/8", "224.0.0.0/4") if settings.family is IPV4 else ("::1", "ff00::/8")
    leaving = (
        f"    ip saddr {pods} ip daddr != {{ {pods}, {groups} }} masquerade fully-random\n"
        if settings.masquerade_pods
        else ""
    )
    localhost = (
        f"    tcp dport {{ {OWN_LOOPBACK_PORTS} }} return\n    ip daddr {LOCALHOST} goto host-ports\n"
        if settings.family is IPV4
        else ""
    )
    as_node = to_node_address(settings.boundary, pods)
    endpoints = "\n".join(_endpoint_maps(protocol) for protocol in PROTOCOLS)
    # One set per protocol: in interval sets nft 1.0.6 byte-swaps the protocol, which newer kernels reject.
    admitted = "\n".join(
        f"  set admitted-{protocol} {{ type ipv4_addr . inet_service . ipv4_addr; flags interval; }}"
        for protocol in PROTOCOLS
    )
    admission = "\n".join(
        f"    ip daddr . {protocol} dport . ip saddr @admitted-{protocol} return" for protocol in PROTOCOLS
    )
    # Reject TCP with a reset, because the kernel sends at most one ICMP error per second.
    return f"""
  map service-ips {{
    type ipv4_addr . inet_proto . inet_service : verdict
  }}
  map service-nodeports {{
    type inet_proto . inet_service : verdict
  }}
  map host-ports {{
    type inet_proto . inet_service : ipv4_addr . inet_service
  }}
  map host-ports-by-ip {{
    type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service
  }}
{endpoints}
  map unserved-ips {{
    type ipv4_addr . inet_proto . inet_service : verdict
  }}
  map unserved-nodeports {{
    type inet_proto . inet_service : verdict
  }}
  set cluster-ips {{
    type ipv4_addr
  }}
  set balanced-ips {{
    type ipv4_addr
  }}
  set hairpins {{
    type ipv4_addr . ipv4_addr
  }}
  set firewalled {{
    type ipv4_addr . inet_proto . inet_service
  }}
{admitted}
  set nodeport-ips {{
    type ipv4_addr
    flags interval
    {node_ports}
  }}
{overlay_filter.DECLARATIONS}
{declarations(settings.boundary, pods, settings.service_cidr)}
  chain mark-for-masquerade {{
    meta mark set meta mark or {MASQUERADE_MARK:#x}
  }}
  chain refuse {{
    meta l4proto tcp reject with tcp reset
    reject
  }}
  chain discard {{
    drop
  }}

  chain services {{
    ip daddr . meta l4proto . th dport vmap @service-ips
    fib daddr type local goto node-services
  }}
  chain node-services {{
    ip daddr @balanced-ips return
    ip daddr {settings.service_cidr} return
    ip daddr @nodeport-ips meta l4proto . th dport vmap @service-nodeports
    ip daddr != {own} goto host-ports
  }}
  chain host-ports {{
    dnat ip to ip daddr . meta l4proto . th dport map @host-ports-by-ip
    dnat ip to meta l4proto . th dport map @host-ports
  }}
  chain localhost {{
{localhost}  }}
  chain unserved {{
    ct status dnat return
    ip daddr . meta l4proto . th dport vmap @unserved-ips
    fib daddr type local ip daddr @nodeport-ips meta l4proto . th dport vmap @unserved-nodeports
    ip daddr @balanced-ips meta l4proto {{ tcp, udp, sctp }} goto refuse
    fib daddr type local return
    ip daddr @cluster-ips goto refuse
    ip daddr {settings.service_cidr} goto discard
  }}

  chain admission {{
{admission}
    drop
  }}
  chain firewall {{
    type filter hook prerouting priority -110; policy accept;
    ct state new ip daddr . meta l4proto . th dport @firewalled goto admission
  }}
  chain prerouting {{
    type nat hook prerouting priority -100; policy accept;
    jump services
  }}
  chain output {{
    type nat hook output priority -100; policy accept;
    jump services
    ip daddr {own} goto localhost
  }}
  chain filter-input {{
    type filter hook input priority 0; policy accept;
    udp dport {overlay_filter.PORT} jump overlay-input
    ct state new jump unserved
  }}
  chain filter-forward {{
    type filter hook forward priority 0; policy accept;
    udp dport {overlay_filter.PORT} jump overlay-forward
    ct state new jump unserved
  }}
  chain filter-output {{
    type filter hook output priority 0; policy accept;
    oifname != "lo" ct state new jump unserved
  }}
  chain postrouting {{
    type nat hook postrouting priority 100; policy accept;
    meta mark and {MASQUERADE_MARK:#x} != 0 goto masquerade-marked
    ct status dnat ip saddr . ip daddr @hairpins masquerade fully-random
    ct status dnat ip saddr {own} ip daddr != {own} masquerade fully-random
    {as_node and f"ip saddr != {settings.boundary.node_address} fib saddr type local {as_node}"}
{leaving}  }}
  chain masquerade-marked {{
    meta mark set meta mark and {0xFFFFFFFF ^ MASQUERADE_MARK:#x}
    {as_node}
    masquerade fully-random
  }}
"""


def _endpoint_maps(protocol: str) -> str:
    """
    Return the endpoint maps of one protocol.

    A `numgen` key can only be declared with `typeof`, which binds the map to a protocol. With `th dport`, nft 1.0.6
    creates the map but rejects any rule added later.
    """
    number = f"numgen random mod {2 * INSIDE_OFFSET}"
    return f"""\
  map endpoints-ip-{protocol} {{
    typeof ip daddr . {protocol} dport . {number} : ip daddr . {protocol} dport
  }}
  map endpoints-nodeport-{protocol} {{
    typeof {protocol} dport . {number} : ip daddr . {protocol} dport
  }}"""


def compile_service(key: Key, service: ProxiedService, cluster_cidr: str) -> Rules:
    """The rules of one Service."""
    rules = Rules()
    for address in service.cluster_ips:
        rules.put("cluster-ips", address)
    for frontend in service.frontends:
        _compile_frontend(rules, key, frontend, cluster_cidr)
    return rules


def _compile_frontend(rules: Rules, key: Key, frontend: Frontend, cluster_cidr: str) -> None:
    element_key = _match_key(frontend)
    nodeport = frontend.origin is Origin.NODE_PORT
    if frontend.source_ranges is not None:
        rules.put("firewalled", element_key)
        for network in frontend.source_ranges:
            rules.put(f"admitted-{frontend.protocol}", f"{frontend.address} . {frontend.port} . {network}")
    if not frontend.backends:
        verdict = "goto discard" if frontend.exists_elsewhere else "goto refuse"
        rules.put("unserved-nodeports" if nodeport else "unserved-ips", element_key, verdict)
    if not frontend.backends and not frontend.inside_backends:
        return
    for backend in {*frontend.backends, *frontend.inside_backends}:
        rules.put("hairpins", f"{backend.address} . {backend.address}")
    if frontend.affinity_seconds:
        chain = _affinity_chain(rules, key, frontend, cluster_cidr)
    else:
        chain = _shared_chain(rules, frontend, cluster_cidr)
        _put_endpoints(rules, frontend)
    rules.put("service-nodeports" if nodeport else "service-ips", element_key, f"goto {chain}")


def _match_key(frontend: Frontend) -> str:
    key = f"{frontend.protocol} . {frontend.port}"
    return f"{frontend.address} . {key}" if frontend.address else key


def _needs_inside_list(frontend: Frontend) -> bool:
    return frontend.local and frontend.origin is not Origin.CLUSTER_IP


def _put_endpoints(rules: Rules, frontend: Frontend) -> None:
    target = _endpoints_map(frontend)
    element_key = f"{frontend.address} . {frontend.port}" if frontend.address else str(frontend.port)
    for index, backend in enumerate(frontend.backends):
        rules.put(target, f"{element_key} . {index}", f"{backend.address} . {backend.port}")
    if _needs_inside_list(frontend):
        for index, backend in enumerate(frontend.inside_backends):
            rules.put(target, f"{element_key} . {INSIDE_OFFSET + index}", f"{backend.address} . {backend.port}")


def _endpoints_map(frontend: Frontend) -> str:
    return f"endpoints-{'ip' if frontend.address else 'nodeport'}-{frontend.protocol}"


def _shared_chain(rules: Rules, frontend: Frontend, cluster_cidr: str) -> str:
    """Add the shared chain for the frontend's behaviour and backend counts, and return its name."""
    count, inside = len(frontend.backends), len(frontend.inside_backends)
    kind = f"{frontend.origin}-{frontend.protocol}"
    if _needs_inside_list(frontend):
        name = f"{kind}-local-{count}-of-{inside}"
        lines = _local_policy(cluster_cidr, [_pick_random(frontend, inside, INSIDE_OFFSET)])
        lines += [_pick_random(frontend, count, 0)] if count else []
    elif frontend.origin is Origin.CLUSTER_IP:
        name = f"cluster-ip-{frontend.protocol}-{count}"
        lines = [f"ip saddr != {cluster_cidr} jump mark-for-masquerade", _pick_random(frontend, count, 0)]
    else:
        name = f"{kind}-{count}"
        lines = ["jump mark-for-masquerade", _pick_random(frontend, count, 0)]
    rules.shared_chains[name] = tuple(lines)
    return name


def _local_policy(cluster_cidr: str, inside: Iterable[str]) -> list[str]:
    """
    Return rules that exempt local pods and the node itself from externalTrafficPolicy: Local.

    The node's packets are masqueraded, because the backend may be remote and the reply must return to this node.
    """
    lines = ["fib saddr type local jump mark-for-masquerade"]
    for line in inside:
        lines += [f"ip saddr {cluster_cidr} {line}", f"fib saddr type local {line}"]
    return lines


def _pick_random(frontend: Frontend, count: int, offset: int) -> str:
    number = f"numgen random mod {count}" + (f" offset {offset}" if offset else "")
    address = "ip daddr . " if frontend.address else ""
    return f"dnat ip to {address}{frontend.protocol} dport . {number} map @{_endpoints_map(frontend)}"


def _affinity_chain(rules: Rules, key: Key, frontend: Frontend, cluster_cidr: str) -> str:
    """Add a chain that sends known clients to their endpoint and others to a random one. Return its name."""
    name = f"affinity-{_digest(str(key), frontend.protocol, _match_key(frontend))}"
    inside_list = _needs_inside_list(frontend)
    if frontend.origin is Origin.CLUSTER_IP:
        lines = [f"ip saddr != {cluster_cidr} jump mark-for-masquerade"]
    elif inside_list:
        inner = f"{name}-inside"
        rules.own_chains[inner] = tuple(_affinity_rules(rules, key, frontend, frontend.inside_backends))
        lines = _local_policy(cluster_cidr, [f"goto {inner}"])
    else:
        lines = ["jump mark-for-masquerade"]
    rules.own_chains[name] = (*lines, *_affinity_rules(rules, key, frontend, frontend.backends))
    return name


def _affinity_rules(rules: Rules, key: Key, frontend: Frontend, backends: tuple[Backend, ...]) -> list[str]:
    if not backends:
        return []
    chains = []
    lines = []
    for backend in backends:
        target = _format_backend(backend)
        digest = _digest(str(key), frontend.protocol, str(frontend.affinity_seconds), target)
        clients, chain = f"clients-{digest}", f"endpoint-{digest}"
        rules.sets[clients] = _clients_set(frontend.affinity_seconds)
        rules.own_chains[chain] = (
            f"update @{clients} {{ ip saddr }}",
            f"meta l4proto {frontend.protocol} dnat ip to {target}",
        )
        lines.append(f"ip saddr @{clients} goto {chain}")
        chains.append(chain)
    drawn = ", ".join(f"{index} : goto {chain}" for index, chain in enumerate(chains))
    return [*lines, f"numgen random mod {len(chains)} vmap {{ {drawn} }}"]


def _format_backend(backend: Backend) -> str:
    address = f"[{backend.address}]" if ":" in backend.address else backend.address
    return f"{address}:{backend.port}"


def _clients_set(seconds: int) -> str:
    """Return the declaration of a client set whose entries expire after the affinity timeout."""
    return f"{{ type ipv4_addr; flags dynamic,timeout; timeout {seconds}s; size 65535; }}"


def _digest(*parts: str) -> str:
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:16]


def compile_host_ports(pods: Iterable[Object], family: Family = IPV4) -> Rules:
    """Compile the hostPort rules of this node's pods that have their own IP."""
    rules = Rules()
    for pod in sorted(pods, key=lambda p: str((p.get("metadata") or {}).get("creationTimestamp") or "")):
        spec, status = pod.get("spec") or {}, pod.get("status") or {}
        address = address_in(status, family)
        if spec.get("hostNetwork") or not address or status.get("phase") in ("Succeeded", "Failed"):
            continue
        for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
            for port in container.get("ports") or ():
                if port.get("hostPort"):
                    _put_host_port(rules, address, port, family)
    return rules


def pods_on_localhost(host_ports: Rules) -> set[str]:
    """Return the addresses of the Pods that have a host port on localhost."""
    by_ip = host_ports.elements.get("host-ports-by-ip", {})
    targets = [*host_ports.elements.get("host-ports", {}).values()]
    targets += [target for key, target in by_ip.items() if key.startswith(f"{LOCALHOST} ")]
    return {target.partition(" ")[0] for target in targets}


def _put_host_port(rules: Rules, address: str, port: Object, family: Family) -> None:
    key = f"{(port.get('protocol') or 'TCP').lower()} . {port['hostPort']}"
    target = f"{address} . {port['containerPort']}"
    host_ip = port.get("hostIP") or ""
    rules.put("hairpins", f"{address} . {address}")
    any_address = "0.0.0.0" if family is IPV4 else "::"  # noqa: S104  (what pods write for "every address")
    if host_ip in ("", any_address):
        rules.put("host-ports", key, target)
    elif canonical := family.address(host_ip):
        rules.put("host-ports-by-ip", f"{canonical} . {key}", target)
