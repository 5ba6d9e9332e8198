"""Tests that the ingress controller can write only its own Services and EndpointSlices."""

from typing import Any

import pytest

from cluster.api.gateway_api.kinds import GATEWAYS
from cluster.api.ingress_names import SERVICE, USER
from cluster.apiserver.requests import UserInfo
from cluster.ingress.gateway.gateway_service import slice_of_node
from cluster.ingress.node_endpoints import slice_of
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden
from tests.fakes.object_store import FakeObjects
from tests.unit.apiserver.admission.chain_requests import chain, named, request

INGRESS = UserInfo(USER, ("system:authenticated",))
SLICES = "endpointslices.discovery.k8s.io"
NODE = named("Node", "n1", status={"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]})
WEB = named("Service", "web", "shop", spec={"type": "ClusterIP", "selector": {"app": "web"}})
ALL_INGRESSES = named("Service", SERVICE.name, SERVICE.namespace, metadata={"uid": "1"}, spec={"type": "LoadBalancer"})


def gate(labels: dict[str, str] | None = None, uid: str = "uid-gate", **spec: Any) -> Object:
    owner = {"apiVersion": GATEWAYS.api_version, "kind": "Gateway", "name": "gate", "uid": uid}
    metadata = {"labels": {"hanse.io/gateway": ""} if labels is None else labels, "ownerReferences": [owner]}
    ports = [{"name": "port-80", "port": 80, "targetPort": 17000}]
    spec = {"type": "LoadBalancer", "ports": ports, **spec}
    return named("Service", "gate-hanse", "shop", metadata=metadata, spec=spec)


GATE = gate()
GATE["metadata"]["uid"] = "2"


async def allowed(requested: Any) -> bool:
    objects = FakeObjects(named("Namespace", "shop"), named("Namespace", "kube-system"), NODE, WEB, ALL_INGRESSES, GATE)
    await objects.create(GATEWAYS, {"metadata": {"name": "gate", "namespace": "shop"}})
    try:
        await chain(objects).validate(requested)
    except Forbidden as rejection:
        return "the ingress controller can only" not in str(rejection)
    return True


NODE_SLICES = (
    slice_of_node(GATE, "n1", "192.0.2.1", True),
    slice_of(ALL_INGRESSES, "n1", "192.0.2.1", (80, 443), True),
)


@pytest.mark.parametrize("offer", NODE_SLICES)
async def test_ingress_controller_can_write_endpoint_slices_for_a_node(offer: Object) -> None:
    assert await allowed(request(offer, resource=SLICES, user=INGRESS))
    assert await allowed(request(offer, "UPDATE", resource=SLICES, old=offer, user=INGRESS))
    assert await allowed(request(None, "DELETE", resource=SLICES, old=offer, user=INGRESS))


async def test_ingress_controller_can_write_gateway_services() -> None:
    assert await allowed(request(gate(), resource="services", user=INGRESS))
    assert await allowed(request(gate(), "UPDATE", resource="services", old=gate(), user=INGRESS))
    assert await allowed(request(None, "DELETE", resource="services", old=gate(), user=INGRESS))


def changed(offer: Object, **parts: Any) -> Object:
    return {**offer, **parts, "metadata": {**offer["metadata"], **parts.get("metadata", {})}}


FOREIGN = [{"addresses": ["198.51.100.7"], "nodeName": "n1"}]
WEB_SERVICE_METADATA = {"labels": {**NODE_SLICES[0]["metadata"]["labels"], "kubernetes.io/service-name": "web"}}
UNMANAGED_SLICE = changed(NODE_SLICES[0], metadata={"labels": {"kubernetes.io/service-name": "gate-hanse"}})


@pytest.mark.parametrize(
    ("resource", "obj", "old"),
    [
        ("services", WEB, WEB),
        ("services", None, WEB),
        ("services", gate(), WEB),
        ("services", gate(labels={}), None),
        ("services", gate(uid="another"), None),
        ("services", gate(selector={"app": "database"}), None),
        ("services", gate(externalIPs=["192.0.2.53"]), None),
        ("services", gate(type="ExternalName"), gate()),
        ("services", gate(ports=[{"name": "port-80", "port": 80, "targetPort": 10256}]), None),
        (SLICES, changed(NODE_SLICES[0], ports=[{"name": "port-80", "port": 10256}]), None),
        (SLICES, changed(NODE_SLICES[0], endpoints=FOREIGN), None),
        (SLICES, changed(NODE_SLICES[1], endpoints=FOREIGN), NODE_SLICES[1]),
        (SLICES, changed(NODE_SLICES[0], metadata=WEB_SERVICE_METADATA), None),
        (SLICES, UNMANAGED_SLICE, None),
        (SLICES, NODE_SLICES[0], UNMANAGED_SLICE),
        (SLICES, None, UNMANAGED_SLICE),
    ],
)
async def test_ingress_controller_cannot_write_other_objects(
    resource: str, obj: Object | None, old: Object | None
) -> None:
    operation = "DELETE" if obj is None else "UPDATE" if old else "CREATE"
    assert not await allowed(request(obj, operation, resource=resource, old=old, user=INGRESS))
    assert await allowed(request(obj, operation, resource=resource, old=old))  # allowed for an administrator


@pytest.mark.parametrize(
    ("obj", "old", "is_allowed"),
    [
        (gate(), None, False),
        (gate(), gate(labels={}), False),
        (gate(labels={}), gate(), False),
        (gate(ports=[{"name": "port-80", "port": 80, "targetPort": 17001}]), gate(), False),
        (gate(loadBalancerSourceRanges=["192.0.2.0/24"]), gate(), True),
        (gate(labels={}), None, True),
        (None, gate(), True),
    ],
)
async def test_users_cannot_choose_node_ports_for_a_gateway_service(
    obj: Object | None, old: Object | None, is_allowed: bool
) -> None:
    operation = "DELETE" if obj is None else "UPDATE" if old else "CREATE"
    asked = request(obj, operation, resource="services", old=old, user=UserInfo("ada", ("system:authenticated",)))
    admission = chain(FakeObjects(named("Namespace", "shop")))
    if is_allowed:
        await admission.validate(asked)
    else:
        with pytest.raises(Forbidden, match="only the ingress controller can set"):
            await admission.validate(asked)
