"""
Build the DNS records of a ServiceImport and its EndpointSlices. No I/O.

    <service>.<namespace>.svc.clusterset.local                      A, AAAA of the import's IPs, or of ready endpoints
    _<port>._<protocol>.<service>.<namespace>.svc.clusterset.local  SRV
    <host>.<cluster>.<service>.<namespace>.svc.clusterset.local     A, AAAA of one endpoint of a headless Service

Names that include a cluster exist only for headless Services. A ServiceImport without IPs, as in a
ClusterSet without a shared network, resolves to the addresses at which the other clusters are reachable.
Source: Multi-Cluster Services API, DNS specification 1.0.0.
"""

from collections.abc import Iterable

from cluster.dns.names import encode_name
from cluster.dns.records import (
    Records,
    add_address,
    add_srv,
    dashed,
    has_srv_records,
    ports_of,
    ready_addresses as ready_addresses,
    without_duplicates,
)
from cluster.machinery.objects import Object

CLUSTERSET_DOMAIN = "clusterset.local"
CLUSTERSET_VERSION = "1.0.0"
SERVICE_LABEL = "multicluster.kubernetes.io/service-name"
CLUSTER_LABEL = "multicluster.kubernetes.io/source-cluster"


def served_version(definition: Object) -> Object:
    """Return the entry of a CRD's `versions` to use. All versions of this API have the same fields."""
    versions: list[Object] = definition["spec"]["versions"]
    return max(versions, key=lambda version: (version["served"], version["storage"]))


def import_records(service_import: Object, slices: Iterable[Object], domain: str = CLUSTERSET_DOMAIN) -> Records:
    """Return all records of one ServiceImport. The name exists even if it has no addresses."""
    metadata, spec = service_import["metadata"], service_import.get("spec") or {}
    base = f"{metadata['name']}.{metadata['namespace']}.svc.{domain}"
    records: Records = {encode_name(base): {}}
    if spec.get("type") == "Headless":
        slices = list(slices)
        with_ports = has_srv_records(base, slices)
        for headless_slice in slices:
            _headless(records, base, headless_slice, with_ports)
        return without_duplicates(records)
    addresses = spec.get("ips") or [
        address for endpoint_slice in slices for _, address in ready_addresses(endpoint_slice)
    ]
    for address in addresses:
        add_address(records, base, address)
    if records[encode_name(base)]:
        for port in ports_of(spec.get("ports")):
            add_srv(records, base, port, base)
    return without_duplicates(records)


def _headless(records: Records, base: str, endpoint_slice: Object, with_ports: bool) -> None:
    labels = endpoint_slice["metadata"].get("labels") or {}
    cluster, ports = labels.get(CLUSTER_LABEL) or "", ports_of(endpoint_slice.get("ports")) if with_ports else []
    for hostname, address in ready_addresses(endpoint_slice):
        host = hostname or dashed(address)
        name = f"{host}.{cluster}.{base}" if cluster else base
        add_address(records, base, address)
        add_address(records, name, address)
        for port in ports:
            add_srv(records, base, port, name)
