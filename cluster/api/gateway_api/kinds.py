"""The Gateway API kinds that Hanse supports, and the name of Hanse's controller."""

from collections.abc import Iterable

from cluster.api.resources import Resource
from cluster.machinery.objects import Object

GROUP = "gateway.networking.k8s.io"
CONTROLLER = "hanse.io/gateway-controller"
"""The controllerName of the GatewayClasses that Hanse manages."""
CLASS = "hanse"
"""The GatewayClass that every cluster with an ingress has."""


def _kind(plural: str, kind: str, *, namespaced: bool = True) -> Resource:
    return Resource(GROUP, "v1", plural, kind, namespaced)


GATEWAY_CLASSES = _kind("gatewayclasses", "GatewayClass", namespaced=False)
GATEWAYS = _kind("gateways", "Gateway")
REFERENCE_GRANTS = _kind("referencegrants", "ReferenceGrant")
BACKEND_TLS_POLICIES = _kind("backendtlspolicies", "BackendTLSPolicy")
"""Watched only in order to reject them."""
HTTP_ROUTES = _kind("httproutes", "HTTPRoute")
GRPC_ROUTES = _kind("grpcroutes", "GRPCRoute")
TLS_ROUTES = _kind("tlsroutes", "TLSRoute")
TCP_ROUTES = _kind("tcproutes", "TCPRoute")

ROUTES = (HTTP_ROUTES, GRPC_ROUTES, TLS_ROUTES, TCP_ROUTES)
ALL = (GATEWAY_CLASSES, GATEWAYS, REFERENCE_GRANTS, BACKEND_TLS_POLICIES, *ROUTES)


def managed_class_names(classes: Iterable[Object]) -> frozenset[str]:
    """Return the names of the GatewayClasses that Hanse manages."""
    return frozenset(
        gateway_class["metadata"]["name"]
        for gateway_class in classes
        if gateway_class["spec"]["controllerName"] == CONTROLLER
    )
