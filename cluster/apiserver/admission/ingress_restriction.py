"""
IngressRestriction: limits which Services and EndpointSlices the ingress controller can write.

The controller can write only the Services of Gateways, and EndpointSlices that point those Services, or the shared
Ingress Service, at nodes. It runs on every node under one user name, so a compromised node must not be able to redirect
other traffic. cluster.apiserver.authorization.ingress decides by object name; this plugin checks contents.
"""

from cluster.api import resources
from cluster.api.gateway_api.kinds import GATEWAYS
from cluster.api.ingress_names import (
    GATEWAY_MANAGER,
    GATEWAY_SERVICE_LABEL,
    INGRESS_MANAGER,
    MANAGER_LABEL,
    SERVICE,
    SERVICE_LABEL,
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
        if request.user.name != USER:
            return
        is_service = request.resource.plural == "services"
        if request.old is not None and not (_is_gateway_service if is_service else _is_managed_by_ingress)(request.old):
            raise refuse(request, "the ingress controller can only modify objects that it created")
        if request.obj is None or request.operation == DELETE:
            return
        error = await (self._service_violation if is_service else self._slice_violation)(request.obj)
        if error:
            raise refuse(request, f"the ingress controller can only write {error}")

    async def _service_violation(self, service: Object) -> str:
        """Return the requirement that the Service violates, or an empty string."""
        metadata, spec = service["metadata"], spec_of(service)
        owner: Object = next((one for one in metadata.get("ownerReferences") or () if one["kind"] == GATEWAYS.kind), {})
        gateway = await self._find(GATEWAYS, Key(metadata["namespace"], owner.get("name") or ""))
        if not _is_gateway_service(service) or gateway is None or gateway["metadata"]["uid"] != owner.get("uid"):
            return f"Services that belong to a Gateway and have the label {GATEWAY_SERVICE_LABEL}"
        if spec.get("type") != "LoadBalancer" or spec.get("selector") or spec.get("externalIPs"):
            return "Services of type LoadBalancer without a selector or external IPs"
        return ""

    async def _slice_violation(self, endpoint_slice: Object) -> str:
        metadata = endpoint_slice["metadata"]
        key = Key(metadata["namespace"], (metadata.get("labels") or {}).get(SERVICE_LABEL) or "")
        service = await self._find(resources.SERVICES, key)
        if (
            not _is_managed_by_ingress(endpoint_slice)
            or service is None
            or not (key == SERVICE or _is_gateway_service(service))
        ):
            return "its own EndpointSlices, for Gateway Services and the shared Ingress Service"
        for endpoint in endpoint_slice.get("endpoints") or ():
            node = await self._find(resources.NODES, Key("", endpoint.get("nodeName") or ""))
            known = {one["address"] for one in ((node or {}).get("status") or {}).get("addresses") or ()}
            if not known.issuperset(endpoint["addresses"]):
                return "endpoints that are nodes"
        return ""

    async def _find(self, resource: Resource, key: Key) -> Object | None:
        """Get an object from the cache, falling back to a consistent read. Return None if its CRD is not installed."""
        try:
            found = self.reader.get(resource, key.namespace, key.name)
            return found or (await self.reader.get_current(resource, key.namespace, key.name) if key.name else None)
        except KeyError:
            return None


def _is_gateway_service(service: Object) -> bool:
    return GATEWAY_SERVICE_LABEL in (service["metadata"].get("labels") or {})


def _is_managed_by_ingress(endpoint_slice: Object) -> bool:
    return (endpoint_slice["metadata"].get("labels") or {}).get(MANAGER_LABEL) in (INGRESS_MANAGER, GATEWAY_MANAGER)
