"""
Build the DNS records of a Service and its EndpointSlices. No I/O.

    <service>.<namespace>.svc.<domain>                       A, AAAA of the cluster IPs, or of endpoints (headless)
    <hostname|dashed-ip>.<service>.<namespace>.svc.<domain>  A, AAAA of one ready endpoint
    _<port>._<protocol>.<service>.<namespace>.svc.<domain>   SRV
    <d.c.b.a>.in-addr.arpa, <…>.ip6.arpa                     PTR back to the name
    ExternalName                                             CNAME

Names derived from a pod's IP need no API object and are resolved in zone.py.
Source: Kubernetes DNS-Based Service Discovery, schema version 1.1.0.
"""

import contextlib
import logging
from collections.abc import Iterable, Sequence
from ipaddress import ip_address
from typing import NamedTuple

from cluster.dns.names import encode_name, reverse_name
from cluster.dns.wire import Type, srv_rdata
from cluster.machinery.objects import Object
from cluster.process.flag_values import HIGHEST_PORT

log = logging.getLogger(__name__)

SCHEMA_VERSION = "1.1.0"
MAX_SRV_RECORDS = 50_000
"""The limit for ports times endpoints of a headless Service. Above it, the Service has no SRV records."""

Records = dict[bytes, dict[int, list[bytes]]]
"""Owner name -> record type -> rdata of each record."""


class Port(NamedTuple):
    name: str
    protocol: str
    """Lower case, as in an SRV name."""
    number: int


def service_records(service: Object, slices: Iterable[Object], domain: str) -> Records:
    """
    Every record of one Service.

    Args:
        slices: its EndpointSlices.
        domain: `cluster.local`.
    """
    metadata = service["metadata"]
    spec = service.get("spec") or {}
    base = f"{metadata['name']}.{metadata['namespace']}.svc.{domain}"
    records: Records = {}
    if spec.get("type") == "ExternalName":
        _external_name(records, base, spec.get("externalName") or "")
    elif spec.get("clusterIP") == "None":
        _headless(records, base, list(slices))
    else:
        _cluster_ip(records, base, spec)
        for endpoint_slice in slices:
            for name, address in _endpoint_names(base, endpoint_slice):
                _endpoint(records, name, address)
    return without_duplicates(records)


def without_duplicates(records: Records) -> Records:
    return {name: {kind: list(dict.fromkeys(data)) for kind, data in kinds.items()} for name, kinds in records.items()}


def has_srv_records(base: str, slices: Sequence[Object]) -> bool:
    """Return whether a headless Service is small enough for an SRV record per port and endpoint."""
    count = sum(
        len(endpoint_slice.get("ports") or ())
        * sum(len(endpoint.get("addresses") or ()) for endpoint in endpoint_slice.get("endpoints") or ())
        for endpoint_slice in slices
    )
    if count > MAX_SRV_RECORDS:
        log.warning("%s has no SRV records: it needs %d, and the limit is %d", base, count, MAX_SRV_RECORDS)
    return count <= MAX_SRV_RECORDS


def _external_name(records: Records, base: str, target: str) -> None:
    if _is_address(target):
        add_address(records, base, target)
        return
    if target:
        try:
            add(records, base, Type.CNAME, encode_name(target))
        except ValueError:
            return  # the apiserver validates this; an invalid name has no records


def _cluster_ip(records: Records, base: str, spec: Object) -> None:
    addresses = [a for a in (spec.get("clusterIPs") or [spec.get("clusterIP") or ""]) if _is_address(a)]
    for address in addresses:
        add_address(records, base, address)
        _add_raw(records, reverse_name(address), Type.PTR, encode_name(base))
    for port in ports_of(spec.get("ports")) if addresses else ():
        add_srv(records, base, port, base)


def _headless(records: Records, base: str, slices: Sequence[Object]) -> None:
    with_ports = has_srv_records(base, slices)
    for endpoint_slice in slices:
        ports = ports_of(endpoint_slice.get("ports")) if with_ports else []
        for name, address in _endpoint_names(base, endpoint_slice):
            add_address(records, base, address)
            _endpoint(records, name, address)
            for port in ports:
                add_srv(records, base, port, name)


def _endpoint_names(base: str, endpoint_slice: Object) -> Iterable[tuple[str, str]]:
    for hostname, address in ready_addresses(endpoint_slice) if endpoint_slice.get("addressType") != "FQDN" else ():
        if _is_address(address):
            yield f"{hostname or dashed(address)}.{base}", address


def ready_addresses(endpoint_slice: Object) -> Iterable[tuple[str, str]]:
    """Yield (hostname or "", address) for each ready endpoint. Unknown readiness counts as ready."""
    for endpoint in endpoint_slice.get("endpoints") or ():
        if (endpoint.get("conditions") or {}).get("ready") is not False:
            for address in endpoint.get("addresses") or ():
                yield endpoint.get("hostname") or "", address


def dashed(address: str) -> str:
    """Return the label of an endpoint without a hostname. A label must not end with a dash."""
    return address.replace(".", "-").replace(":", "-") + ("0" if address.endswith(":") else "")


def _endpoint(records: Records, name: str, address: str) -> None:
    add_address(records, name, address)
    with contextlib.suppress(ValueError):  # the name is too long for DNS
        _add_raw(records, reverse_name(address), Type.PTR, encode_name(name))


def ports_of(ports: Iterable[Object] | None) -> list[Port]:
    """Return the ports of a Service, ServiceImport or EndpointSlice, skipping those without a valid number."""
    return [
        Port(port.get("name") or "", (port.get("protocol") or "TCP").lower(), port["port"])
        for port in ports or ()
        if 0 < (port.get("port") or 0) <= HIGHEST_PORT
    ]


def add_srv(records: Records, base: str, port: Port, target: str) -> None:
    """Add the SRV record of a port under the port's name and under the Service's name."""
    try:
        rdata = srv_rdata(port.number, encode_name(target))
    except ValueError:  # the target is too long for DNS
        return
    if port.name:
        add(records, f"_{port.name}._{port.protocol}.{base}", Type.SRV, rdata)
    add(records, base, Type.SRV, rdata)


def add(records: Records, name: str, rtype: Type, rdata: bytes) -> None:
    """Add a record, unless DNS cannot express its name, such as that of a port name with 63 characters."""
    with contextlib.suppress(ValueError):
        _add_raw(records, encode_name(name), rtype, rdata)


def _add_raw(records: Records, name: bytes, rtype: Type, rdata: bytes) -> None:
    records.setdefault(name, {}).setdefault(rtype, []).append(rdata)


def _is_address(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return False
    return "%" not in text  # an IPv6 zone


def add_address(records: Records, name: str, address: str) -> None:
    """Add an A or AAAA record. Invalid addresses are ignored."""
    if _is_address(address):
        packed = ip_address(address).packed
        add(records, name, type_of(packed), packed)


def type_of(address: bytes) -> Type:
    """Return the record type for a packed address."""
    return Type.A if len(address) == 4 else Type.AAAA


def pod_address(label: bytes) -> bytes | None:
    """Parse a label such as `10-244-1-7` or `fd00-10-244-1--7` into a packed address, or return None."""
    parts = label.split(b"-")
    if len(parts) > 4 or b"" in parts:
        written = label.decode("latin-1").replace("-", ":")
        return ip_address(written).packed if _is_address(written) else None
    if len(parts) != 4 or not all(part.isdigit() and len(part) <= 3 for part in parts):
        return None
    numbers = [int(part) for part in parts]
    return bytes(numbers) if max(numbers) < 256 else None
