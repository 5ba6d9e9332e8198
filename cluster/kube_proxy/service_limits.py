"""
Limit the nftables rules of one Service, which grow with the product of its addresses, ports and endpoints. No I/O.

A Service above a limit loses features, in the order of `fit_to_limits`, so that it cannot delay other Services.
"""

from collections.abc import Sequence
from typing import NamedTuple

from cluster.machinery.objects import Object
from cluster.net.families import Family
from cluster.net.source_ranges import source_ranges

MAX_FRONTENDS = 10_000
MAX_ELEMENTS = 100_000
MAX_AFFINITY_SETS = 2_000
"""The time that the kernel needs to create sets grows with the square of their number."""


class _Size(NamedTuple):
    frontends: int
    elements: int
    affinity_sets: int

    @property
    def excess(self) -> str:
        if self.frontends > MAX_FRONTENDS:
            return f"it has {self.frontends} combinations of address and port, and the limit is {MAX_FRONTENDS}"
        if self.elements > MAX_ELEMENTS:
            return f"it needs {self.elements} nftables elements, and the limit is {MAX_ELEMENTS}"
        return ""


def fit_to_limits(service: Object, slices: Sequence[Object], family: Family) -> tuple[Object, str]:
    """Return the part of the Service that is served and, unless that is all of it, a message for its owner."""
    notes = []
    size = _size(service, slices, family)
    if excess := size.excess:
        service = _changed(service, type="ClusterIP", externalIPs=[])
        size = _size(service, slices, family)
        if size.excess:
            return _changed(service, ports=[]), f"The Service is not served: {size.excess}."
        notes.append(f"The Service is served only on its cluster IP: {excess}.")
    if service["spec"].get("sessionAffinity") == "ClientIP" and size.affinity_sets > MAX_AFFINITY_SETS:
        service = _changed(service, sessionAffinity="None")
        excess = f"it needs {size.affinity_sets} nftables sets, and the limit is {MAX_AFFINITY_SETS}"
        notes.append(f"The Service is served without session affinity: {excess}.")
    return service, " ".join(notes)


def _changed(service: Object, **spec: object) -> Object:
    return {**service, "spec": {**service["spec"], **spec}}


def _size(service: Object, slices: Sequence[Object], family: Family) -> _Size:
    spec, kind = service["spec"], service["spec"].get("type")
    ports = spec.get("ports") or ()
    names = {port.get("name") or "" for port in ports}
    backends = sum(
        len(endpoint_slice.get("endpoints") or ())
        * sum((port.get("name") or "") in names for port in endpoint_slice.get("ports") or ())
        for endpoint_slice in slices
    )
    ingress = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    balanced = len(ingress) if kind == "LoadBalancer" else 0
    addresses = 1 + len(spec.get("externalIPs") or ()) + balanced + (kind in ("NodePort", "LoadBalancer"))
    admitted = balanced * len(ports) * len(source_ranges(service, family) or ()) if balanced else 0
    frontends = addresses * len(ports)
    return _Size(frontends, frontends + addresses * backends + admitted, frontends + backends if backends else 0)
