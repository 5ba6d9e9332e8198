"""
IngressRestriction: limits which Services and EndpointSlices the ingress controller can write.

The controller can write only the Services of Gateways, and EndpointSlices that point those Services, or the shared
Ingress Service, at nodes. It runs on every node under one user name, so a compromised node must not be able to redirect
other traffic. cluster.apiserver.authorization.ingress decides by object name; this plugin checks contents.

The target ports of a Gateway's Service are ports of the nodes, so other users cannot choose them.
"""

from cluster.api import resources
from cluster.api.endpoint_slices import SERVICE_LABEL
from cluster.api.gateway_api.kinds import GATEWAYS
from cluster.api.ingress_names import (
    GATEWAY_MANAGER,
    GATEWAY_PORTS,
    GATEWAY_SERVICE_LABEL,
    INGRESS_MANAGER,
    MANAGER_LABEL,
    SERVICE,
    USER,
)
from cluster.api.resources import Resource
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.requests import CREATE, DELETE, UPDATE, AdmissionRequest, refuse
from cluster.machinery.objects import Key, Object


class IngressRestriction(Plugin):
    name = "IngressRestriction"
    operations = frozenset({CREATE, UPDATE, DELETE})
    resources = frozenset({"services", "endpointslices.discovery.k8s.io"})

    async def validate(self, request: AdmissionRequest) -> None:
        is_service = request.resource.plural == "services"
        if request.user.name != USER:
            if is_service and "system:masters" not in request.user.groups and _claims_node_ports(request):
                message = (
                    f"only the ingress controller can set the label {GATEWAY_SERVICE_LABEL} or a Gateway's target ports"
                )
                raise refuse(request, message)
            return
        if request.old is not None and not (_is_gateway_service if is_service else _is_managed_by_ingress)(request.old):
            raise refuse(request, "the ingress controller can only modify objects that it created")
        if request.obj is None or request.operation == DELETE:
            return
        error = await (self._service_violation if is_service else self._slice_violation)(request.obj)
        if error:
            raise refuse(request, f"the ingress controller can only write {error}")

    async def _service_violation(self, service: Object) -> str:
        """Return the requirement that the Service violates, or an empty string."""
        spec = spec_of(service)
        if not await self._belongs_to_gateway(service):
            return f"Services that belong to a Gateway and have the label {GATEWAY_SERVICE_LABEL}"
        if spec.get("type") != "LoadBalancer" or spec.get("selector") or spec.get("externalIPs"):
            return "Services of type LoadBalancer without a selector or external IPs"
        if not all(_is_gateway_port(port) for port in _target_ports(service)):
            return f"target ports from {GATEWAY_PORTS[0]} to {GATEWAY_PORTS[-1]}"
        return ""

    async def _belongs_to_gateway(self, service: Object) -> bool:
        if not _is_gateway_service(service):
            return False
        metadata = service["metadata"]
        owner: Object = next(
            (reference for reference in metadata.get("ownerReferences") or () if reference["kind"] == GATEWAYS.kind), {}
        )
        gateway = await self._find(GATEWAYS, Key(metadata["namespace"], owner.get("name") or ""))
        return gateway is not None and gateway["metadata"]["uid"] == owner.get("uid")

    async def _slice_violation(self, endpoint_slice: Object) -> str:
        metadata = endpoint_slice["metadata"]
        key = Key(metadata["namespace"], (metadata.get("labels") or {}).get(SERVICE_LABEL) or "")
        service = await self._find(resources.SERVICES, key)
        if (
            not _is_managed_by_ingress(endpoint_slice)
            or service is None
            or not (key == SERVICE or await self._belongs_to_gateway(service))
        ):
            return "its own EndpointSlices, for Gateway Services and the shared Ingress Service"
        if key != SERVICE and not all(_is_gateway_port(port.get("port")) for port in endpoint_slice.get("ports") or ()):
            return f"Gateway endpoints with ports from {GATEWAY_PORTS[0]} to {GATEWAY_PORTS[-1]}"
        for endpoint in endpoint_slice.get("endpoints") or ():
            node = await self._find(resources.NODES, Key("", endpoint.get("nodeName") or ""))
            known = {address["address"] for address in ((node or {}).get("status") or {}).get("addresses") or ()}
            if not known.issuperset(endpoint["addresses"]):
                return "endpoints that are nodes"
        return ""

    async def _find(self, resource: Resource, key: Key) -> Object | None:
        """Get an object from the cache, falling back to a consistent read. Return None if its CRD is not installed."""
        try:
            cached = self.reader.get(resource, key.namespace, key.name)
            return cached or (await self.reader.get_current(resource, key.namespace, key.name) if key.name else None)
        except KeyError:
            return None


def _claims_node_ports(request: AdmissionRequest) -> bool:
    """Return whether the request adds or removes the label of a Gateway's Service, or adds a target port to one."""
    new, old = request.obj, request.old
    if new is None or request.operation == DELETE:
        return False
    if old is None or not _is_gateway_service(old):
        return _is_gateway_service(new)
    return not _is_gateway_service(new) or not _target_ports(new) <= _target_ports(old)


def _target_ports(service: Object) -> set[object]:
    return {port.get("targetPort") for port in spec_of(service).get("ports") or ()}


def _is_gateway_port(port: object) -> bool:
    return isinstance(port, int) and port in GATEWAY_PORTS


def _is_gateway_service(service: Object) -> bool:
    return GATEWAY_SERVICE_LABEL in (service["metadata"].get("labels") or {})


def _is_managed_by_ingress(endpoint_slice: Object) -> bool:
    return (endpoint_slice["metadata"].get("labels") or {}).get(MANAGER_LABEL) in (INGRESS_MANAGER, GATEWAY_MANAGER)
