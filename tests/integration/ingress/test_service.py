"""The complete ingress service, with a real apiserver and a real HAProxy."""

import asyncio
import pathlib

import aiohttp

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.ingress.haproxy.global_sections import HaproxySettings
from cluster.ingress.ingress_source import INGRESSES
from cluster.ingress.service import IngressService, IngressSettings
from cluster.machinery.objects import Key
from provisioner.actions.denied_ingresses import IGNORE, read_denied_ingresses
from tests.fakes.ingress_objects import ingress
from tests.integration.conftest import TOKEN, serving
from tests.integration.ingress.conftest import IPV4, haproxy_program
from tests.ports import free_ports
from tests.waiting import TIMEOUT, until

SHOP, TEAM = "service-shop", "service-team"


async def _check_annotations_of_services(client: ApiClient, session: aiohttp.ClientSession, port: int) -> None:
    """A restriction on the Service closes the route, is reported, and opens it again when it is declared ignorable."""

    async def wait_for(status: int) -> str:
        async with asyncio.timeout(TIMEOUT):
            while True:
                headers = {"Host": "later.test", "Connection": "close"}
                async with session.get(f"http://{IPV4}:{port}/", headers=headers, allow_redirects=False) as response:
                    if response.status == status:
                        return await response.text()
                await asyncio.sleep(0.1)

    metadata = {"name": "f", "namespace": SHOP, "annotations": {"konghq.com/plugins": "key-auth"}}
    await client.create(resources.SERVICES, {"metadata": metadata, "spec": {"ports": [{"port": 80}]}})
    body = await wait_for(403)
    assert "cannot be enforced" in body
    assert "kong" not in body
    found = {
        (each.kind, each.name): each for each in await read_denied_ingresses(client) if each.namespace in (SHOP, TEAM)
    }
    assert found.keys() == {("Ingress", "c"), ("Service", "f")}
    change = {"metadata": {"annotations": {IGNORE: found["Service", "f"].ignored}}}
    await client.patch(resources.SERVICES, "f", change, namespace=SHOP)
    await wait_for(302)


async def test_bad_ingresses_get_events_and_later_ones_are_served(store_url: str, tmp_path: pathlib.Path) -> None:
    program, (http, https, health) = haproxy_program(), free_ports(3)
    settings = IngressSettings(
        node_name="node-1",
        node_addresses=("192.0.2.1",),
        haproxy_settings=HaproxySettings(tmp_path / "socket", (IPV4,)),
        folder=tmp_path / "files",
        pid_file=tmp_path / "pid",
        haproxy=program,
        ports=(http, https),
        default_certificate=Key("kube-system", "none"),
        healthz=(IPV4, health),
        reserve_hosts=True,
    )
    async with serving(store_url, tmp_path / "server") as api:
        config = ClientConfig(servers=(api.url,), ca_file=pathlib.Path(api.server.serving[0]), token=TOKEN)
        async with ApiClient(config) as client, aiohttp.ClientSession() as session:
            for namespace in (SHOP, TEAM):
                await api.namespace(namespace)
            external = {"type": "ExternalName", "externalName": "127.0.0.1"}
            await client.create(resources.SERVICES, {"metadata": {"name": "e", "namespace": TEAM}, "spec": external})
            for obj in (
                ingress(f"{SHOP}/a", "shop.test", temporal_redirect="/shop"),
                ingress(f"{TEAM}/b", "shop.test", "/login"),
                ingress(f"{TEAM}/c", "c.test", auth_type="basic", auth_secret="100%"),
                ingress(f"{TEAM}/d", "d.test", "/(", use_regex="true"),
                ingress(f"{TEAM}/e", "e.test"),
                ingress(f"{SHOP}/f", "later.test", temporal_redirect="/later"),
            ):
                del obj["metadata"]["creationTimestamp"]
                await client.create(INGRESSES, {**obj, "spec": {**obj["spec"], "ingressClassName": "hanse"}})

            async def observed() -> object:
                events = (await client.list(resources.EVENTS, namespace=TEAM))["items"]
                reasons = {(event["involvedObject"]["name"], event["reason"]) for event in events}
                if len(reasons) < 4:
                    return reasons
                locations = []
                for host in ("shop.test", "later.test"):
                    url, headers = f"http://{IPV4}:{http}/login", {"Host": host, "Connection": "close"}
                    async with session.get(url, headers=headers, allow_redirects=False) as response:
                        locations.append(response.headers.get("Location"))
                return reasons, locations

            reasons = {("b", "HostReserved"), ("c", "NotHonoured"), ("d", "Refused"), ("e", "UnsupportedBackend")}
            running = asyncio.create_task(IngressService(settings, client).run())
            main = tmp_path / "files/haproxy.cfg"
            await until(main.exists)
            process = await asyncio.create_subprocess_exec(program, "-W", "-f", main, "-p", settings.pid_file)
            try:
                async with asyncio.timeout(TIMEOUT):
                    while await observed() != (reasons, ["/shop", "/later"]):  # noqa: ASYNC110
                        await asyncio.sleep(0.2)
                await _check_annotations_of_services(client, session, http)
                assert not running.done()
            finally:
                running.cancel()
                await asyncio.gather(running, return_exceptions=True)
                process.terminate()
                await process.wait()
