"""Automatic HTTPS in a federation: Pebble validates against real name servers, and the members get the Secrets."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import dns.asyncresolver
import pytest
from cryptography import x509

from cluster.acme.sources import INGRESSES
from cluster.acme.tls_secrets import hosts_of
from cluster.api.gateway_api.kinds import GATEWAYS
from cluster.api.resources import SECRETS
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.testing import control_plane
from federation.api.kinds import GROUP, SYSTEM_NAMESPACE, VERSION
from federation.api.resources import DNS_RECORD_SETS, PROPAGATION_POLICIES
from federation.controllers.certificates.name_servers import zone_servers
from federation.dns.providers.followers import Server, query_server
from tests.fakes.certificate_objects import secure_gateway, secure_ingress
from tests.integration.acme.user import User
from tests.integration.federation.agents import agent
from tests.integration.federation.command import federate
from tests.integration.federation.name_servers import ZONE, key_file, name_server
from tests.long_runs import long_run
from tests.pebble import LOOPBACK, pebble
from tests.ports import free_port
from tests.waiting import until_equal

pytestmark = pytest.mark.timeout(300)
SHOP = f"shop.{ZONE}"


@contextlib.asynccontextmanager
async def federation(home: Path, *options: str) -> AsyncIterator[User]:
    federate(home, "init", "world", f"--dns-zone={ZONE}", f"--secure-port={free_port()}", *options)
    try:
        async with ApiClient(load_kubeconfig(home / "federations/world/kubeconfig")) as client:
            user = User(client, GROUP)
            await user.add_namespaces("shop", "team")
            yield user
    finally:
        print(*(log.read_text() for log in home.glob("federations/world/**/controller-manager*.log")))  # noqa: ASYNC240
        federate(home, "destroy", "world")


async def until_cleaned_up(user: User, port: int) -> None:
    async def record_sets() -> list[object]:
        return (await user.client.list(DNS_RECORD_SETS, namespace=SYSTEM_NAMESPACE))["items"]

    await until_equal(record_sets, [])
    await until_equal(lambda: query_server(Server(LOOPBACK, port), f"_acme-challenge.{SHOP}", "TXT"), ("", []))


async def test_wildcards_and_gateways_get_certificates_for_their_own_hosts(tmp_path: Path) -> None:
    port = free_port()
    with pebble(tmp_path, dns_server=f"{LOOPBACK}:{port}") as ca:
        async with federation(tmp_path, f"--dns-port={port}") as user:
            await user.define(GATEWAYS)
            await user.apply(ca.issuer("pebble"), secure_ingress("shop/web", SHOP, f"*.{SHOP}", f"www.{SHOP}"))
            await user.apply(secure_gateway("team/shared", f"*.{SHOP}"), secure_ingress("team/far", "shop.test"))
            await user.sees("shop/web", "Issued")
            assert hosts_of(x509.load_pem_x509_certificate(await user.chain("shop/web"))) == (f"*.{SHOP}", SHOP)
            await user.sees("team/far", "Refused", "not in the federation's DNS zone")
            await user.sees("team/shared", "Refused", "belongs to namespace shop")
            await user.sees_event("Gateway", "team/shared", "CertificateRefused")
            assert ca.orders() == 1

            # The namespace may have kept the key.
            for kind in (INGRESSES, SECRETS):
                await user.client.delete(kind, "web", namespace="shop")
            await user.sees("team/shared", "Refused", "shop, whose certificate for it has not expired")
            await user.apply(secure_ingress("shop/web", SHOP))
            await user.sees("shop/web", "Issued")

            await user.apply(ca.issuer("pebble", namespaces=["team"], dns={"trustedNamespaces": ["team"]}))
            await user.sees("team/shared", "Issued")
            await user.sees("shop/web", "Refused", "not in spec.namespaces")
            await until_cleaned_up(user, port)


async def test_name_servers_of_the_enclosing_zone_are_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with name_server("knot", tmp_path) as port:
        resolver = dns.asyncresolver.Resolver(configure=False)
        resolver.port, resolver.nameservers = port, [LOOPBACK]
        monkeypatch.setattr(dns.asyncresolver, "default_resolver", resolver)
        assert await zone_servers(f"apps.fed.{ZONE}", ()) == [Server(LOOPBACK)]


@long_run
async def test_validation_waits_for_every_name_server_of_an_external_zone(tmp_path: Path) -> None:
    for name in ("primary", "stale"):
        (tmp_path / name).mkdir()
    async with name_server("bind", tmp_path / "primary") as port, name_server("knot", tmp_path / "stale") as stale:
        servers = [f"{LOOPBACK}:{port}", f"{LOOPBACK}:{stale}"]
        options = ["--dns-provider=rfc2136", f"--dns-key-file={key_file(tmp_path / 'key', 'fed-a')}"]
        with pebble(tmp_path, dns_server=servers[0]) as ca:
            async with federation(tmp_path, *options, *(f"--dns-server={server}" for server in servers)) as user:
                await user.apply(ca.issuer("pebble"), secure_ingress("shop/web", SHOP, f"*.{SHOP}"))
                await user.apply(secure_ingress("team/taken", f"foreign.{ZONE}"))
                await user.sees("shop/web", "Issuing", f"port {stale} does not have the TXT record")
                await user.sees("team/taken", "Failed", "records that the federation does not manage")
                await user.apply(ca.issuer("pebble", dns={"nameServers": servers[:1]}))
                await user.sees("shop/web", "Issued")
                await user.renew("shop/web")
                await until_cleaned_up(user, port)


@long_run
async def test_renewal_reaches_a_standby_in_pull_mode_despite_stages(tmp_path: Path) -> None:
    port = free_port()
    groups = [{"affinityName": name, "clusterNames": [name]} for name in ("east", "west")]
    policy = {
        "resourceSelectors": [
            {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress"},
            {"apiVersion": "v1", "kind": "Secret"},
        ],
        "placement": {"clusterAffinities": groups},
        "rollout": {"stages": [{"name": "all", "approval": "Manual"}]},
    }
    async with contextlib.AsyncExitStack() as stack:
        ca = stack.enter_context(pebble(tmp_path, dns_server=f"{LOOPBACK}:{port}"))
        east, west = (stack.enter_context(control_plane(hollow_nodes=1)) for _ in groups)
        user = await stack.enter_async_context(federation(tmp_path, f"--dns-port={port}"))
        federate(tmp_path, "join", "east", f"--kubeconfig={east.kubeconfig}")
        invited = federate(tmp_path, "join", "west", "--pull", f"--kubeconfig={west.kubeconfig}", "--image=")
        agent_process = agent(tmp_path / "agent.log", west.kubeconfig, invited["arguments"])
        await asyncio.to_thread(stack.enter_context, agent_process)
        head = {"apiVersion": VERSION, "kind": "PropagationPolicy", "metadata": {"namespace": "shop", "name": "all"}}
        await user.client.create(PROPAGATION_POLICIES, {**head, "spec": policy})
        await user.apply(ca.issuer("pebble"), secure_ingress("shop/web", SHOP))

        async def until_delivered(chain: bytes) -> None:
            for member in (east, west):
                async with ApiClient(load_kubeconfig(member.kubeconfig)) as client:
                    await until_equal(lambda client=client: User(client).chain("shop/web"), chain)

        await until_delivered(await user.next_chain("shop/web", b""))
        await until_delivered(await user.renew("shop/web"))

        # The member has obtained a certificate for an Ingress before the federation takes it over.
        earlier = await user.client.get(SECRETS, "web", namespace="shop")
        metadata = {key: earlier["metadata"][key] for key in ("namespace", "labels", "annotations")}
        async with ApiClient(load_kubeconfig(east.kubeconfig)) as client:
            await client.create(SECRETS, {**earlier, "metadata": {**metadata, "name": "local"}})
            await user.apply(secure_ingress("shop/local", SHOP))
            await until_equal(lambda: User(client).chain("shop/local"), await user.next_chain("shop/local", b""))
