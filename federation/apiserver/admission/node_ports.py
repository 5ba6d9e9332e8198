"""Admission plugin that gives a Service template the node ports that all members use."""

from collections import deque
from functools import cached_property

from cluster.api.resources import SERVICES
from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.registry.services import held_ports, needs_node_ports
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse
from cluster.machinery.objects import Object
from federation.api.resources import CLUSTERS
from federation.apiserver.admission.annotations import set_annotation
from federation.membership.ownership.mark import RESTORED, hold_of, sequence_of
from federation.placement.rendering.node_ports import (
    NODE_PORTS,
    PER_MEMBER,
    SHARED,
    NoFreePortError,
    free_port,
    mode_of,
)

MAX_RECENT = 256


class SharedNodePorts(Plugin):
    name = "SharedNodePorts"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({SERVICES.qualified})

    @cached_property
    def _recent(self) -> deque[tuple[int, str]]:
        """The last ports that this server chose, each with its Service. The cache may not have them yet."""
        return deque(maxlen=MAX_RECENT)

    async def mutate(self, request: AdmissionRequest) -> None:
        service, old = request.obj, request.old
        if request.subresource or service is None or not needs_node_ports(service.get("spec") or {}):
            return
        old_spec = (old or {}).get("spec") or {}
        mode = mode_of(service) or mode_of(old) or (None if needs_node_ports(old_spec) else self._default(request))
        if mode is not None:
            set_annotation(service, NODE_PORTS, mode)
        if mode != SHARED:
            return
        if old is not None and needs_node_ports(old_spec) and mode_of(old) != SHARED:
            request.warnings.append("the node ports in the members change to those that the federation shows")
        try:
            self._fill_in(request, service, old_spec)
        except NoFreePortError:
            raise refuse(request, f"no node port is free: set the annotation {NODE_PORTS}={PER_MEMBER}") from None

    async def validate(self, request: AdmissionRequest) -> None:
        if (mode := mode_of(request.obj)) not in (None, SHARED, PER_MEMBER):
            raise refuse(request, f"annotation {NODE_PORTS} must be {SHARED} or {PER_MEMBER}, not {mode!r}")

    def _default(self, request: AdmissionRequest) -> str:
        """After a restore, a Service that is new to the store may already run in the members."""
        ports = ((request.obj or {}).get("spec") or {}).get("ports") or ()
        is_held = any(hold_of(cluster) or sequence_of(cluster) == RESTORED for cluster in self.reader.list(CLUSTERS))
        if not is_held or all(port.get("nodePort") for port in ports):
            return SHARED
        request.warnings.append("writes to members are held, so each member keeps or chooses its own node ports")
        return PER_MEMBER

    def _fill_in(self, request: AdmissionRequest, service: Object, old_spec: Object) -> None:
        ports = service["spec"].get("ports") or []
        _keep_ports(ports, old_spec.get("ports") or [])
        if all(port.get("nodePort") for port in ports):
            return
        owner = f"{request.namespace}/{service['metadata'].get('name')}"
        taken = {number for other in self.reader.list(SERVICES) for number in held_ports(other.get("spec") or {})}
        taken |= {number for number, chosen_for in self._recent if chosen_for != owner}
        for port in ports:
            if port.get("nodePort"):
                continue
            # As in a cluster, the TCP and UDP ports with one number share a node port.
            alike = (other.get("nodePort") for other in ports if other.get("port") == port.get("port"))
            seed = f"{owner}/{port.get('port')}"
            port["nodePort"] = next(filter(None, alike), 0) or free_port(seed, taken | held_ports(service["spec"]))
            if not request.dry_run:
                self._recent.append((port["nodePort"], owner))


def _keep_ports(ports: list[Object], old_ports: list[Object]) -> None:
    """Give each port without a node port the one that it had, by name, or by number if it was renamed."""
    specified = {port.get("nodePort") for port in ports}
    for field in ("name", "port"):
        before = {port.get(field): number for port in old_ports if (number := port.get("nodePort")) not in specified}
        for port in ports:
            if not port.get("nodePort") and before.get(port.get(field)):
                port["nodePort"] = before[port.get(field)]
        specified = {port.get("nodePort") for port in ports}
