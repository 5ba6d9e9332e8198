"""The ingress of the nodes writes what Gateways and Ingresses are reached by, and leads nobody else's traffic away."""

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
from tests.unit.apiserver.admission.test_admission import chain, named, request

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


async def allowed(asked: Any) -> bool:
    objects = FakeObjects(named("Namespace", "shop"), named("Namespace", "kube-system"), NODE, WEB, ALL_INGRESSES, GATE)
    await objects.create(GATEWAYS, {"metadata": {"name": "gate", "namespace": "shop"}})
    try:
        await chain(objects).validate(asked)
    except Forbidden as refusal:
        return "the ingress of the nodes can only" not in str(refusal)
    return True


OFFERS = (slice_of_node(GATE, "n1", "192.0.2.1", True), slice_of(ALL_INGRESSES, "n1", "192.0.2.1", (80, 443), True))


@pytest.mark.parametrize("offer", OFFERS)
async def test_a_node_offers_itself(offer: Object) -> None:
    assert await allowed(request(offer, resource=SLICES, user=INGRESS))
    assert await allowed(request(offer, "UPDATE", resource=SLICES, old=offer, user=INGRESS))
    assert await allowed(request(None, "DELETE", resource=SLICES, old=offer, user=INGRESS))


async def test_gateways_get_their_services() -> None:
    assert await allowed(request(gate(), resource="services", user=INGRESS))
    assert await allowed(request(gate(), "UPDATE", resource="services", old=gate(), user=INGRESS))
    assert await allowed(request(None, "DELETE", resource="services", old=gate(), user=INGRESS))


def changed(offer: Object, **parts: Any) -> Object:
    return {**offer, **parts, "metadata": {**offer["metadata"], **parts.get("metadata", {})}}


FOREIGN = [{"addresses": ["198.51.100.7"], "nodeName": "n1"}]
OF_WEB = {"labels": {**OFFERS[0]["metadata"]["labels"], "kubernetes.io/service-name": "web"}}
OF_OTHERS = changed(OFFERS[0], metadata={"labels": {"kubernetes.io/service-name": "gate-hanse"}})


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
        (SLICES, changed(OFFERS[0], endpoints=FOREIGN), None),
        (SLICES, changed(OFFERS[1], endpoints=FOREIGN), OFFERS[1]),
        (SLICES, changed(OFFERS[0], metadata=OF_WEB), None),
        (SLICES, OF_OTHERS, None),
        (SLICES, OFFERS[0], OF_OTHERS),
        (SLICES, None, OF_OTHERS),
    ],
)
async def test_it_changes_nothing_else(resource: str, obj: Object | None, old: Object | None) -> None:
    operation = "DELETE" if obj is None else "UPDATE" if old else "CREATE"
    assert not await allowed(request(obj, operation, resource=resource, old=old, user=INGRESS))
    assert await allowed(request(obj, operation, resource=resource, old=old))  # an administrator may
