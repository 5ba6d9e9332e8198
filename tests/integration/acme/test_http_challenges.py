"""Automatic HTTPS in a cluster: Pebble validates against HAProxy, and each service has only its own permissions."""

import asyncio
import contextlib
import dataclasses
from collections.abc import AsyncIterator, Coroutine
from pathlib import Path

import pytest

from cluster.acme import metrics
from cluster.acme.requests import certificates_over_limits
from cluster.acme.sources import INGRESSES
from cluster.acme.tls_secrets import encoded
from cluster.api import resources
from cluster.api.acme.http_challenges import CONFIG_MAP, read_challenges
from cluster.api.acme.kinds import CLUSTER_GROUP, certificates_in
from cluster.api.gateway_api import kinds
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.controller_manager.certificates import http_solver
from cluster.controller_manager.context import ManagerSettings
from cluster.controller_manager.manager import run_controllers
from cluster.ingress.haproxy.global_sections import HaproxySettings
from cluster.ingress.service import IngressService, IngressSettings
from cluster.machinery.manifests import read_manifests
from cluster.machinery.objects import Key
from cluster.shares.limits import CERTIFICATE_HOSTS, OPEN_ORDERS, ORDERS_PER_HOUR
from cluster.testing import control_plane
from tests.fakes.certificate_objects import secure_gateway, secure_ingress
from tests.fakes.leadership import leading
from tests.gateway_api import FILE
from tests.integration.acme.user import User
from tests.integration.control_plane_processes import process
from tests.integration.ingress.conftest import IPV4, haproxy_program
from tests.long_runs import long_run
from tests.pebble import Pebble, every_name_at, pebble
from tests.ports import free_ports
from tests.waiting import cancel_and_wait, until, until_equal, until_passes

pytestmark = pytest.mark.timeout(240)
HMAC_KEY = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W"


@contextlib.asynccontextmanager
async def running(coroutine: Coroutine[None, None, None]) -> AsyncIterator[None]:
    task = asyncio.create_task(coroutine)
    try:
        yield
    finally:
        assert not task.done(), task.exception()
        await cancel_and_wait(task)


@dataclasses.dataclass
class Site:
    user: User
    folder: Path
    dns_server: str
    http: int
    https: int

    def controller(self) -> contextlib.AbstractAsyncContextManager[None]:
        wanted = "managed-certificate-controller"
        return running(run_controllers(self.user.client, ManagerSettings(), wanted=wanted, own_accounts=True))

    @contextlib.asynccontextmanager
    async def ingress(self) -> AsyncIterator[None]:
        settings = IngressSettings(
            node_name="node-1",
            node_addresses=(IPV4,),
            haproxy_settings=HaproxySettings(self.folder / "socket", (IPV4,)),
            folder=self.folder / "files",
            pid_file=self.folder / "pid",
            haproxy=haproxy_program(),
            ports=(self.http, self.https),
            default_certificate=Key("kube-system", "none"),
            healthz=(IPV4, free_ports(1)[0]),
            reserve_hosts=True,
        )
        main = settings.folder / "haproxy.cfg"
        async with running(IngressService(settings, self.user.client).run()):
            await until(main.exists)
            with process(self.folder / "haproxy.log", settings.haproxy, "-W", "-f", main, "-p", settings.pid_file):
                yield

    def pebble(self, **settings: object) -> contextlib.AbstractContextManager[Pebble]:
        return pebble(self.folder, dns_server=self.dns_server, **{"http_port": self.http, **settings})

    async def challenges(self) -> list[str]:
        config_map = await self.user.client.get(resources.CONFIG_MAPS, CONFIG_MAP.name, namespace=CONFIG_MAP.namespace)
        return [challenge.host for challenge in read_challenges(config_map)]


@pytest.fixture
async def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Site]:
    http, https = free_ports(2)
    # An EndpointSlice cannot have a loopback address. tests/machines finds the nodes through real ones.
    monkeypatch.setattr(http_solver, "ready_http_ports", lambda _: {(IPV4, http)})
    with control_plane(controllers="", scheduler=False) as plane, every_name_at(tmp_path, IPV4) as dns_server:
        async with ApiClient(load_kubeconfig(plane.kubeconfig), connections=0) as client:
            user = User(client, CLUSTER_GROUP)
            await user.add_namespaces("shop", "team")
            await user.apply(*read_manifests(FILE.with_name("ingress.yaml").read_bytes()))
            yield Site(user, tmp_path, dns_server, http, https)


async def test_ingress_gets_and_renews_a_certificate(site: Site) -> None:
    user = site.user
    with site.pebble() as ca:
        async with site.controller():
            await user.apply(secure_ingress("shop/web", "shop.test", "www.shop.test"))
            await user.sees("shop/web", "IssuerNotFound")
            await user.apply(ca.issuer("pebble", CLUSTER_GROUP, email="admin@shop.test"))
            await user.sees("shop/web", "Issuing", "does not respond")
        async with site.controller(), site.ingress():
            await user.sees("shop/web", "Issued")
            assert ca.orders() == 1, "the order continues after a restart"
            first = await until(lambda: ca.served_serial(IPV4, site.https, "www.shop.test"))
            await user.sees_event("Ingress", "shop/web", "CertificateIssued")
            await user.renew("shop/web")
            await until(lambda: ca.served_serial(IPV4, site.https, "shop.test") not in ("", first))
            await until_equal(site.challenges, [])

            await _check_refusals(user)
            await _check_federated_copy(user)
            own = {"data": {"tls.crt": encoded(ca.ca_bundle)}}
            await user.client.patch(resources.SECRETS, "web", own, namespace="shop")
            await user.sees("shop/web", "SecretNotManaged")
            await user.client.delete(INGRESSES, "web", namespace="shop")
            await until_equal(lambda: _certificates(user), [])
            assert (await user.chain("shop/web"), ca.orders()) == (ca.ca_bundle, 3), "a renewal takes two orders"


@long_run
async def test_a_namespace_with_ten_times_each_limit_delays_no_other(site: Site, monkeypatch) -> None:
    user, stuck = site.user, "stuck.test"
    waiting_for = http_solver.HttpSolver.waiting_for

    async def never_served(solver, request, *rest):
        return "not served" if request.hosts[0].endswith(stuck) else await waiting_for(solver, request, *rest)

    def greedy(name: str, secrets: int, hosts: int) -> dict:
        tls = [
            {"secretName": f"{name}-{entry}", "hosts": [f"{name}-{entry}-{host}.{stuck}" for host in range(hosts)]}
            for entry in range(secrets)
        ]
        return secure_ingress(f"team/{name}", f"{name}.{stuck}", tls=tls)

    monkeypatch.setattr(http_solver.HttpSolver, "waiting_for", never_served)
    many, huge = (
        greedy("a", 10 * OPEN_ORDERS.amount, 1),
        [greedy(name, CERTIFICATE_HOSTS.amount // 20, 100) for name in "bc"],
    )
    assert len(certificates_over_limits([many, *huge])) == 2
    with site.pebble() as ca:
        async with leading(user.client), site.controller(), site.ingress():
            await user.apply(ca.issuer("pebble", CLUSTER_GROUP), many, *huge)
            await user.sees("team/b.ingress", "InvalidRequest", "hosts in requested certificates; the limit is 5000")
            await until(lambda: ca.orders() == OPEN_ORDERS.amount)
            await user.apply(secure_ingress("shop/web", "shop.test"))
            await user.sees("shop/web", "Issued")
            assert "open orders of certificates; the limit is 10" in str(
                await user.client.list(certificates_in(CLUSTER_GROUP), namespace="team")
            )
            assert ca.orders() == OPEN_ORDERS.amount + 1

            # New names do not reset the count.
            for number in range(1, ORDERS_PER_HOUR.amount // OPEN_ORDERS.amount):
                await user.apply(secure_ingress("team/a", stuck, tls=[]))
                await until_equal(site.challenges, [])
                await user.apply({**greedy(f"a{number}", OPEN_ORDERS.amount, 1), "metadata": many["metadata"]})
                await until(lambda number=number: ca.orders() == (number + 1) * OPEN_ORDERS.amount + 1)
            await user.apply(secure_ingress("team/a", "team.test"))
            await user.sees("team/a", "LimitExceeded", "orders of certificates per hour; the limit is 50")


@long_run
async def test_secrets_with_one_host_take_turns_and_a_deleted_one_is_ordered_only_once_more(site: Site) -> None:
    user = site.user
    with site.pebble() as ca:
        async with site.controller():
            await user.apply(ca.issuer("pebble", CLUSTER_GROUP), secure_ingress("shop/web", "shop.test"))
            await user.sees("shop/web", "Issuing", "does not respond")
            await user.apply(secure_ingress("shop/second", "shop.test"))
            await user.sees("shop/second", "Issuing", "another Secret has an open order for shop.test")
            async with site.ingress():
                await user.sees("shop/second", "Issued")
                chains = [await user.next_chain("shop/web", b"")]
                for _ in range(3):
                    await user.sees("shop/web", "Issued")
                    await user.client.delete(resources.SECRETS, "web", namespace="shop")
                    chains.append(await user.next_chain("shop/web", b""))
    assert chains[0] != chains[1] == chains[2] == chains[3]


@long_run
async def test_validation_of_another_namespace_is_not_reused(site: Site) -> None:
    user = site.user
    await user.define(kinds.GATEWAY_CLASSES, kinds.GATEWAYS)
    with site.pebble() as ca:
        async with site.controller(), site.ingress():
            await user.apply(ca.issuer("pebble", CLUSTER_GROUP), secure_ingress("shop/web", "shop.test"))
            await user.sees("shop/web", "Issued")
            await user.apply(secure_gateway("team/web", "shop.test"))
            await user.sees("team/web", "Failed", "validation failed")


async def _certificates(user: User) -> list[object]:
    return (await user.client.list(certificates_in(CLUSTER_GROUP), namespace="shop"))["items"]


async def _check_refusals(user: User) -> None:
    await user.client.create(resources.SECRETS, {"metadata": {"namespace": "team", "name": "own"}})
    for obj, reason, message in (
        (secure_ingress("team/own", "own.test"), "SecretNotManaged", "left unchanged"),
        (secure_ingress("team/taken", "shop.test"), "Refused", "reserved by another namespace"),
        (secure_ingress("team/all", "*.team.test"), "Refused", "needs a DNS challenge"),
        (secure_ingress("team/other", "team.test", ingressClassName="nginx"), "Refused", "built-in ingress"),
    ):
        await user.apply(obj)
        await user.sees(f"team/{obj['metadata']['name']}", reason, message)
    # It would get the host, and order a certificate, as soon as the other namespace deletes its Ingress.
    await user.client.delete(INGRESSES, "taken", namespace="team")


async def _check_federated_copy(user: User) -> None:
    """A member orders nothing for a federation's Ingress, but exports the metrics for its alerts."""
    for label, reports in (("true", 0), (None, 1)):
        change = {"metadata": {"labels": {http_solver.FEDERATED: label}}}
        await user.client.patch(INGRESSES, "web", change, namespace="shop")

        async def count() -> int:
            return len(await _certificates(user))

        await until_equal(count, reports)
        assert 0 < metrics.RENEWAL.value("shop", "web") < metrics.EXPIRATION.value("shop", "web")


@long_run
async def test_challenge_is_served_only_on_the_port_of_its_gateway(site: Site) -> None:
    user = site.user
    await user.define(kinds.GATEWAY_CLASSES, kinds.GATEWAYS)
    await user.apply(secure_gateway("shop/web", "shop.test"))

    async def node_port(port: int) -> int:
        service = await user.client.get(resources.SERVICES, "web-hanse", namespace="shop")
        return {entry["port"]: entry["targetPort"] for entry in service["spec"]["ports"]}[port]

    async with site.ingress():
        with site.pebble(http_port=await until_passes(lambda: node_port(80), "the HTTP port")) as ca:
            async with site.controller():
                await user.apply(ca.issuer("pebble", CLUSTER_GROUP), secure_ingress("team/web", "other.shop.test"))
                await user.sees("shop/web", "Issued")
                https = await until_passes(lambda: node_port(443), "the HTTPS port")
                await until(lambda: ca.served_serial(IPV4, https, "shop.test"))
                await user.sees("team/web", "Failed", "validation failed: other.shop.test")
            await user.client.delete(certificates_in(CLUSTER_GROUP), "web", namespace="team")
            async with site.controller():
                await user.sees("team/web", "Failed", "the next attempt is at")
                await until_equal(site.challenges, [])
            assert ca.orders() == 2, "the backoff continues after a restart"


@long_run
async def test_short_lived_certificates_of_an_external_account_are_renewed_without_a_gap(site: Site) -> None:
    user, binding = site.user, {"keyID": "shop", "secretName": "binding"}
    external = {"externalAccountBindingRequired": True, "externalAccountMACKeys": {"shop": HMAC_KEY}}
    with site.pebble(certificateValidityPeriod=40, **external) as ca:
        async with site.controller(), site.ingress():
            await user.apply(secure_ingress("shop/web", "shop.test"))
            for spec, message in (
                ({"caBundle": encoded(ca.root.read_bytes())}, "certificate verify failed"),
                ({"server": f"{ca.directory}/missing"}, "404"),
                ({}, "requires spec.externalAccountBinding"),
                ({"externalAccountBinding": binding}, "must have the HMAC key"),
            ):
                await user.apply(ca.issuer("pebble", CLUSTER_GROUP, **spec))
                await user.sees("shop/web", "IssuerNotReady", message)
            secret = {"metadata": {"namespace": "kube-system", "name": "binding"}, "stringData": {"key": HMAC_KEY}}
            await user.client.create(resources.SECRETS, secret)
            serials = {await until(lambda: ca.served_serial(IPV4, site.https, "shop.test"))}

            def renewed_twice() -> bool:
                serials.add(ca.served_serial(IPV4, site.https, "shop.test"))
                return len(serials) == 3

            await until(renewed_twice, timeout=120)
            assert "" not in serials
