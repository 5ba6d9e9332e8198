"""
The built-in objects that the apiserver does not create itself: the cluster DNS Service, and RBAC for DNS and the Pod
network. In a federation, RBAC for its name servers.
"""

import base64
import contextlib
from collections.abc import Mapping
from typing import Any

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.cli_support.grafana.login import QUERY_RULES
from cluster.client.rest import ApiClient, get_or_none
from cluster.client.service_accounts import bound_role
from cluster.machinery.json_values import contains
from cluster.machinery.status_errors import NotFound
from cluster.net.cluster_proxy import FOR_SYSTEM, FOR_TENANTS, SECRET
from cluster.pki import returning_nodes
from inventory.model import ClusterSpec
from inventory.settings.proxy import service_variables, tenant_variables
from inventory.settings_model import Proxy
from provisioner.phases import maintenance_window

_MONITORING = "hanse:prometheus"
_MONITORING_VIEW = "hanse:prometheus-view"

_NO_ADDRESSES = {"addresses": ""}
"""An empty pool is written only to replace a non-empty one."""
_REQUEST_RULES = [
    {"apiGroups": ["certificates.k8s.io"], "resources": ["certificatesigningrequests"], "verbs": ["create", "get"]}
]


def addons(spec: ClusterSpec) -> list[tuple[Resource, Mapping[str, Any]]]:
    """Return the desired objects. Pure."""
    return _federation_addons() if spec.federation else _cluster_addons(spec)


def _federation_addons() -> list[tuple[Resource, Mapping[str, Any]]]:
    """Return RBAC for the name servers and the virtual IP holder. The controller manager bypasses RBAC."""
    records = [
        {"apiGroups": ["federation.hanse.io"], "resources": ["dnsrecordsets"], "verbs": ["get", "list", "watch"]},
        # Zone serials count from this namespace's creation, which is when the federation was created.
        {"apiGroups": [""], "resources": ["namespaces"], "resourceNames": ["kube-system"], "verbs": ["get"]},
    ]
    turns = [
        {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["create"]},
        {
            "apiGroups": ["coordination.k8s.io"],
            "resources": ["leases"],
            "resourceNames": ["api-virtual-address"],
            "verbs": ["get", "update", "patch"],
        },
    ]
    return [
        *_role_and_binding("hanse:federation-dns", "federation-dns", records),
        *_role_and_binding("hanse:api-address", "hanse:api-address", turns),
    ]


def _cluster_addons(spec: ClusterSpec) -> list[tuple[Resource, Mapping[str, Any]]]:
    read = ["get", "list", "watch"]
    # kube-proxy is also the Pod network agent and holds the API's virtual IP.
    proxy_rules = [
        {"apiGroups": [""], "resources": ["nodes", "services", "pods"], "verbs": read},
        {"apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": read},
        {"apiGroups": ["networking.k8s.io"], "resources": ["networkpolicies"], "verbs": read},
        {"apiGroups": [""], "resources": ["namespaces"], "verbs": read},
        {
            "apiGroups": ["coordination.k8s.io"],
            "resources": ["leases"],
            "verbs": ["get", "create", "update", "patch", "list", "watch"],
        },
    ]
    # See cluster/controller_manager/certificates/renewals.py for which requests are approved automatically.
    signers = ["kubernetes.io/kube-apiserver-client", "kubernetes.io/kubelet-serving"]
    approve = [
        {"apiGroups": ["certificates.k8s.io"], "resources": ["signers"], "resourceNames": signers, "verbs": ["approve"]}
    ]
    return [
        (resources.SERVICES, _dns_service(spec)),
        (resources.CONFIG_MAPS, _address_pool(spec)),
        *_role_and_binding("hanse:pod-network", "system:kube-proxy", proxy_rules),
        *_role_and_binding("hanse:renewal-kube-proxy", "system:kube-proxy", _REQUEST_RULES),
        *_role_and_binding("hanse:renewal-cluster-dns", "system:cluster-dns", _REQUEST_RULES),
        *_role_and_binding(
            "hanse:renewal-approval", "system:serviceaccount:kube-system:certificate-controller", approve
        ),
        *(_returning_nodes() if spec.renews_all_certificates else ()),
        *(_monitoring() if spec.monitoring else ()),
        *(_proxy(spec, spec.settings.proxy) if spec.settings.proxy else ()),
        *(_maintenance_window(spec) if spec.settings.maintenance_window else ()),
    ]


def _maintenance_window(spec: ClusterSpec) -> list[tuple[Resource, Mapping[str, Any]]]:
    return [(resources.CONFIG_MAPS, maintenance_window.config_map(spec.settings.maintenance_window))]


def _proxy(spec: ClusterSpec, proxy: Proxy) -> list[tuple[Resource, Mapping[str, Any]]]:
    """Return the Secrets from which a federation's agent and backups learn the proxy."""

    def secret(namespace: str, variables: Mapping[str, str]) -> tuple[Resource, Mapping[str, Any]]:
        data = {name: base64.b64encode(value.encode()).decode() for name, value in variables.items()}
        metadata = {"name": SECRET, "namespace": namespace}
        return resources.SECRETS, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}

    rules = [{"apiGroups": [""], "resources": ["secrets"], "resourceNames": [SECRET], "verbs": ["get"]}]
    return [
        secret(FOR_SYSTEM, service_variables(spec, proxy)),
        secret(FOR_TENANTS, tenant_variables(spec, proxy)),
        *_role_and_binding(SECRET, "system:authenticated", rules, kind="Group", namespace=FOR_TENANTS),
    ]


def _returning_nodes() -> list[tuple[Resource, Mapping[str, Any]]]:
    return _role_and_binding(returning_nodes.GROUP, returning_nodes.GROUP, _REQUEST_RULES, kind="Group")


def _monitoring() -> list[tuple[Resource, Mapping[str, Any]]]:
    """
    Return RBAC for what Prometheus scrapes beyond system:monitoring, and a role for querying it.

    That role reveals the Pods of all namespaces.
    """
    pages = ["/metrics/nodes", "/metrics/objects", "/metrics/pods", "/prometheus/metrics"]
    own = [{"nonResourceURLs": pages, "verbs": ["get"]}]
    view, _ = _role_and_binding(_MONITORING_VIEW, "", QUERY_RULES)
    return [*_role_and_binding(_MONITORING, "hanse:prometheus", own), view]


def _disabled_objects(spec: ClusterSpec) -> list[tuple[Resource, Mapping[str, Any]]]:
    """Return the objects of disabled features, which are deleted."""
    if spec.federation:
        return []
    return [
        *(() if spec.monitoring else _monitoring()),
        *(() if spec.renews_all_certificates else _returning_nodes()),
        *(() if spec.settings.proxy else _proxy(spec, Proxy(url=""))),
        *(() if spec.settings.maintenance_window else _maintenance_window(spec)),
    ]


def _dns_service(spec: ClusterSpec) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": "kube-dns",
            "namespace": "kube-system",
            "labels": {
                "k8s-app": "kube-dns",
                "kubernetes.io/name": "CoreDNS",
                # Each node's DNS server listens on this address itself, so kube-proxy must ignore it.
                "service.kubernetes.io/service-proxy-name": "cluster-dns",
            },
        },
        "spec": {
            "clusterIP": spec.network.dns_address,
            "ports": [
                {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 53},
                {"name": "dns-tcp", "port": 53, "protocol": "TCP", "targetPort": 53},
            ],
        },
    }


def _address_pool(spec: ClusterSpec) -> dict[str, Any]:
    """Return the ConfigMap that cluster/controller_manager/endpoints/address_pools.py reads."""
    metadata = {"name": "load-balancer-addresses", "namespace": "kube-system", "labels": {"hanse.io/address-pool": ""}}
    data = {"addresses": ", ".join(spec.network.load_balancer_addresses)}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}


def _role_and_binding(
    name: str, subject: str, rules: list[dict[str, Any]], *, kind: str = "User", namespace: str = ""
) -> list[tuple[Resource, Mapping[str, Any]]]:
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return [*bound_role(metadata, rules, {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": subject})]


async def pending_addons(client: ApiClient, spec: ClusterSpec) -> list[str]:
    """Describe each pending change to the objects. Read-only."""
    return [f"{verb} {wanted['kind']} {_name(wanted)}" for verb, _, wanted in await _differences(client, spec)]


async def apply_addons(client: ApiClient, spec: ClusterSpec) -> list[str]:
    """Apply the pending changes and return a summary of each."""
    done = []
    for verb, resource, wanted in await _differences(client, spec):
        namespace = wanted["metadata"].get("namespace", "")
        if verb == "delete":
            await client.delete(resource, wanted["metadata"]["name"], namespace=namespace)
        elif verb == "create":
            await client.create(resource, dict(wanted), namespace=namespace)
        else:
            name = wanted["metadata"]["name"]
            await client.patch(resource, name, dict(wanted), namespace=namespace, patch_type="merge")
        done.append(f"{verb} {wanted['kind']} {_name(wanted)}")
    return done


async def _differences(client: ApiClient, spec: ClusterSpec) -> list[tuple[str, Resource, Mapping[str, Any]]]:
    differences = []
    for resource, wanted in addons(spec):
        metadata = wanted["metadata"]
        actual = await get_or_none(client, resource, metadata["name"], metadata.get("namespace", ""))
        if actual is None:
            if wanted.get("data") != _NO_ADDRESSES:
                differences.append(("create", resource, wanted))
            continue
        if not contains(actual, wanted):
            differences.append(("update", resource, wanted))
    for resource, unwanted in _disabled_objects(spec):
        with contextlib.suppress(NotFound):
            metadata = unwanted["metadata"]
            await client.get(resource, metadata["name"], namespace=metadata.get("namespace", ""))
            differences.append(("delete", resource, unwanted))
    return differences


def _name(wanted: Mapping[str, Any]) -> str:
    metadata = wanted["metadata"]
    return f"{metadata['namespace']}/{metadata['name']}" if "namespace" in metadata else str(metadata["name"])
