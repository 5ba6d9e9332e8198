"""
The name server of a drill, which answers production's names with the records of the drill's Services.

Hanse's cluster DNS does that at the address of a Service. Where CoreDNS runs in Pods, the drill starts another one with
the same image behind that Service, which rewrites the names and forwards them. The cluster's own stays untouched.
"""

import contextlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address

from cluster.api.drill_dns import SERVICE, view_service
from cluster.api.resources import PODS, REPLICA_SETS, SERVICES
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.backups.isolation.names import ResolvConf
from cluster.data.backups.isolation.objects import own_container, own_pod_spec
from cluster.data.backups.isolation.policies import dns_ports
from cluster.data.kinds import GROUP
from cluster.machinery.objects import Object, key_of, labels_of

_PORT, _COREFILE, _LABELS = 1053, f"{GROUP}/corefile", {f"{GROUP}/resolver": "true"}


@dataclass(frozen=True, slots=True)
class ClusterDns:
    addresses: Sequence[str]
    """Those that Pods ask."""
    services: Sequence[Object]
    coredns: Object | None
    """The container of one of their Pods, if that runs CoreDNS."""


async def find_cluster_dns(client: ApiClient, defaults: ResolvConf) -> ClusterDns:
    """
    Follow the addresses that a Pod asks to their Services and Pods, whatever those are called. Raises ApiError.

    A cache on each node has a link-local address and no Service. Any other address is not the cluster's.
    """
    on_nodes = [address for address in defaults.nameservers if _is_link_local(address)]
    services: list[Object] = []
    for namespace in ("kube-system", ""):
        services = [
            service
            for service in await list_all(client, SERVICES, namespace)
            if dns_ports(service)
            if service["spec"].get("clusterIP") in defaults.nameservers
            or (on_nodes and namespace and labels_of(service).get("k8s-app") == "kube-dns")
        ]
        if services:
            break
    containers = []
    for service in services:
        if selector := ",".join(map("=".join, (service["spec"].get("selector") or {}).items())):
            pods = await list_all(client, PODS, key_of(service).namespace, selector)
            containers += [container for pod in pods for container in pod["spec"]["containers"]]
    coredns = next(
        (each for each in containers if "coredns" in " ".join([each["image"], *each.get("command", ())])), None
    )
    return ClusterDns([*on_nodes, *(service["spec"]["clusterIP"] for service in services)], services, coredns)


def usual_cluster_dns(defaults: ResolvConf) -> ClusterDns:
    """Return the addresses that a Pod asks, and the Service that most distributions have behind them."""
    spec = {"selector": {"k8s-app": "kube-dns"}, "ports": [{"port": 53, "protocol": each} for each in ("UDP", "TCP")]}
    return ClusterDns(
        defaults.nameservers, [{"metadata": {"name": "kube-dns", "namespace": "kube-system"}, "spec": spec}], None
    )


def _is_link_local(address: str) -> bool:
    with contextlib.suppress(ValueError):
        return ip_address(address).is_link_local
    return False


def resolver_objects(namespaces: Mapping[str, str], domain: str, dns: ClusterDns) -> list[Object]:
    """Return the resolver's Service, and then its workload if it needs one. They are in the first namespace."""
    namespace = next(iter(namespaces.values()))
    service = view_service(namespace, namespaces)
    if dns.coredns is None:
        return [service]
    metadata = service["metadata"] = {"name": SERVICE, "namespace": namespace}
    service["spec"] = {
        "selector": _LABELS,
        "ports": [{**port, "targetPort": _PORT} for port in service["spec"]["ports"]],
    }
    command = [word for word in dns.coredns.get("command", ())[:1] if word.endswith("coredns")]
    container = own_container("coredns", dns.coredns["image"], command)
    container["args"] = ["-conf", "/etc/coredns/Corefile"]
    container["volumeMounts"] = [{"name": "corefile", "mountPath": "/etc/coredns"}]
    container["securityContext"]["capabilities"]["add"] = [
        "NET_BIND_SERVICE"
    ]  # its file has it, so it needs it to start
    item = {"path": "Corefile", "fieldRef": {"fieldPath": f"metadata.annotations['{_COREFILE}']"}}
    template = {
        "metadata": {"labels": _LABELS, "annotations": {_COREFILE: corefile(namespaces, domain, dns.addresses)}},
        "spec": {**own_pod_spec(container), "volumes": [{"name": "corefile", "downwardAPI": {"items": [item]}}]},
    }
    spec = {"replicas": 1, "selector": {"matchLabels": _LABELS}, "template": template}
    return [
        service,
        {"apiVersion": REPLICA_SETS.api_version, "kind": REPLICA_SETS.kind, "metadata": metadata, "spec": spec},
    ]


def corefile(namespaces: Mapping[str, str], domain: str, upstreams: Sequence[str]) -> str:
    """Return the configuration with which CoreDNS 1.8.4 or later answers as cluster/dns/views.py does."""

    def replacing(old: str, new: str) -> str:
        return rf"(?i)^(.*\.)?{re.escape(old)}\.$ {{1}}{new}."

    def in_answers(shown_domain: str, *parts: str) -> str:
        return " ".join(
            f"answer {part} {replacing(f'{temporary}.svc.{domain}', f'{source}.svc.{shown_domain}')}"
            for source, temporary in namespaces.items()
            for part in parts
        )

    rules = [
        f"{replacing(f'{source}.svc.{asked}', f'{temporary}.svc.{domain}')} {in_answers(asked, 'name', 'value')}"
        for source, temporary in namespaces.items()
        for asked in (domain, "clusterset.local")
    ]
    rules.append(rf"^(.*\.arpa\.)$ {{1}} {in_answers(domain, 'value')}")
    lines = [*(f"rewrite stop name regex {rule}" for rule in rules), f"forward . {' '.join(upstreams)}", "errors"]
    return "\n".join([f".:{_PORT} {{", *(f"  {line}" for line in lines), "}\n"])
