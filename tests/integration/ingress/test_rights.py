"""The ingress identity is authorized for everything that it needs and nothing else."""

import asyncio
import pathlib

import pytest

from cluster.api import resources
from cluster.api.gateway_api import kinds
from cluster.api.ingress_names import SERVICE
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.ingress.gateway.source import GatewaySource, Node, SharedState
from cluster.ingress.ingress_source import INGRESSES, IngressSource
from cluster.ingress.node_endpoints import offer, slice_of
from cluster.ingress.routes import Certificate
from cluster.machinery.manifests import read_manifests
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden, NotFound
from tests.gateway_api import FILE, definitions, undescribed
from tests.integration.conftest import TOKEN, serving
from tests.waiting import TIMEOUT, until

INGRESS_TOKEN = "token-of-the-ingress"
NODE: Object = {"metadata": {"name": "node-1"}, "spec": {}}
ADDRESSES = {"status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}}
LISTENER = {"name": "http", "port": 80, "protocol": "HTTP"}
GATEWAY: Object = {
    "apiVersion": kinds.GATEWAYS.api_version,
    "kind": "Gateway",
    "metadata": {"name": "web", "namespace": "default"},
    "spec": {"gatewayClassName": "hanse", "listeners": [LISTENER]},
}
WEB: Object = {
    "metadata": {"name": "web", "namespace": "default"},
    "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]},
}


async def test_ingress_has_only_the_permissions_it_needs(store_url: str, tmp_path: pathlib.Path) -> None:
    tokens = tmp_path / "tokens.csv"
    tokens.write_text(f'{TOKEN},admin,1,"system:masters"\n{INGRESS_TOKEN},system:cluster-ingress,2\n')
    async with serving(store_url, tmp_path / "server", f"--token-auth-file={tokens}") as api:
        config = {"servers": (api.url,), "ca_file": pathlib.Path(api.server.serving[0])}
        async with (
            ApiClient(ClientConfig(**config, token=TOKEN)) as admin,
            ApiClient(ClientConfig(**config, token=INGRESS_TOKEN)) as ingress,
        ):
            await _prepare(admin)
            services, slices = Informer(ingress, resources.SERVICES), Informer(ingress, resources.ENDPOINT_SLICES)
            source = GatewaySource(
                ingress, Node("node-1", ("192.0.2.1",)), SharedState(services, slices, lambda _: None)
            )
            running = [asyncio.create_task(coroutine) for coroutine in (services.run(), slices.run(), source.run())]
            async with asyncio.timeout(TIMEOUT):
                while True:
                    gateway = await admin.get(kinds.GATEWAYS, "web", namespace="default")
                    (listener,) = (gateway.get("status") or {}).get("listeners") or [{"conditions": ()}]
                    if ("Programmed", "True") in [
                        (condition["type"], condition["status"]) for condition in listener["conditions"]
                    ]:
                        break
                    await asyncio.sleep(0.1)
            await source.offer(ready=True)
            service = await admin.get(resources.SERVICES, SERVICE.name, namespace=SERVICE.namespace)
            await offer(ingress, slices, slice_of(service, "node-1", "192.0.2.1", (80, 443), ready=True))
            listed = (await admin.list(resources.ENDPOINT_SLICES))["items"]
            assert {endpoint_slice["metadata"]["name"] for endpoint_slice in listed} >= {
                "ingress-node-1",
                "web-hanse-node-1",
            }
            lease = {"metadata": {"name": SERVICE.name, "namespace": SERVICE.namespace}, "spec": {}}
            await ingress.update(resources.LEASES, await ingress.create(resources.LEASES, lease))

            await _check_host_reservation(admin, ingress)

            change = {"spec": {"selector": {"app": "mine"}}}
            with pytest.raises(Forbidden, match="can only modify objects that it created"):
                await ingress.patch(resources.SERVICES, "web", change, namespace="default")
            with pytest.raises(Forbidden, match="endpoints that are nodes"):
                await offer(ingress, slices, slice_of(service, "node-2", "198.51.100.7", (80, 443), ready=True))
            with pytest.raises(Forbidden):
                await ingress.create(resources.LEASES, {"metadata": {"name": "x", "namespace": "default"}, "spec": {}})
            for task in running:
                task.cancel()
            await asyncio.gather(*running, return_exceptions=True)


async def _check_host_reservation(admin: ApiClient, ingress: ApiClient) -> None:
    """The controller can record reservations, and an older Ingress cannot take a recorded host."""

    def rules(host: str) -> Object:
        backend = {"service": {"name": "web", "port": {"number": 80}}}
        paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
        return {"spec": {"rules": [{"host": host, "http": {"paths": paths}}]}}

    for namespace, host in (("default", "team.test"), ("kube-public", "shop.test")):
        await admin.create(INGRESSES, {"metadata": {"name": "web", "namespace": namespace}, **rules(host)})
    events = EventRecorder(ingress, "ingress")
    source = IngressSource(
        ingress, events, lambda _: None, lambda: Certificate("own", ""), (80, 443), lambda: None, True
    )
    running = [asyncio.create_task(informer.run()) for informer in source.informers]
    try:
        await until(lambda: all(informer.has_synced for informer in source.informers))
        source.traffic()
        await source.write_reservations()
        await until(lambda: source.informers[-1].list()[0].get("data"))
        assert source.informers[-1].list()[0]["data"] == {"team.test": "default", "shop.test": "kube-public"}
        await admin.patch(INGRESSES, "web", rules("shop.test"), namespace="default")
        await until(lambda: source.traffic()[1])
        traffic, notes = source.traffic()
        assert [(note.owner.namespace, note.reason) for note in notes] == [("default", "HostReserved")]
        assert [route.owner.namespace for route in traffic.routes] == ["kube-public"]
    finally:
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)


async def _prepare(admin: ApiClient) -> None:
    """Create a Node, an unrelated Service, a Gateway and the ingress addon."""
    definition = resources.named("customresourcedefinitions.apiextensions.k8s.io")
    for manifest in definitions():
        if manifest["metadata"]["name"] in {kind.qualified for kind in kinds.ALL}:
            await admin.create(definition, undescribed(manifest))
    for manifest in read_manifests(FILE.with_name("ingress.yaml").read_bytes()):
        kind = resources.by_kind(manifest["apiVersion"], manifest["kind"])
        assert kind is not None
        await admin.create(kind, manifest)
    await admin.create(resources.NODES, NODE)
    await admin.patch(resources.NODES, "node-1", ADDRESSES, subresource="status")
    await admin.create(resources.SERVICES, WEB)
    async with asyncio.timeout(TIMEOUT):
        while True:
            try:
                await admin.create(kinds.GATEWAYS, GATEWAY)
            except NotFound:  # the new CRD is not served yet
                await asyncio.sleep(0.1)
            else:
                return
