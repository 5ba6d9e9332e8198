"""Clusters join and leave a federation."""

import asyncio
import base64
import contextlib
import json
from dataclasses import replace
from pathlib import Path

import pytest
import pytest_asyncio

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig, parse_kubeconfig
from cluster.client.rest import ApiClient
from cluster.dns.federations import read_config_map
from cluster.machinery.status_errors import AlreadyExists, NotFound
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.controllers.watch_members import ClusterStatusController
from federation.membership.access import keep_access
from federation.membership.corefile import MemberDnsSettings
from federation.membership.facts import collect
from federation.membership.join import JoinError, join
from federation.membership.leave import LeaveError, leave
from federation.membership.member_clients import member_config
from federation.membership.member_dns import configure
from federation.membership.probe import Prober
from tests.fakes.fake_member import FakeMember
from tests.fakes.proxy_server import ProxyServer
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.stack import real_member, running_apiserver
from tests.federations.world import register
from tests.waiting import until, until_passes

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_stack(tmp_path_factory):
    async with running_apiserver(tmp_path_factory.mktemp("federation")) as stack:
        yield stack


@pytest.fixture
def federation(shared_stack) -> ApiClient:
    return shared_stack.api


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def member(shared_stack):
    async with real_member(hollow_nodes=2) as client:
        await shared_stack.use_tls(client.config)  # a client behind a proxy always does
        yield client


async def test_join_is_repeatable_under_one_name_and_rejected_under_another(
    federation: ApiClient, member: ApiClient
) -> None:
    config = member.config
    for _ in range(2):
        cluster = await join(federation, "one", config, labels={"tier": "gold"})
    assert cluster["metadata"]["labels"] == {"tier": "gold"}
    secret = await federation.get(resources.SECRETS, "cluster-one", namespace="federation-system")
    text = base64.b64decode(secret["data"]["kubeconfig"])
    login = parse_kubeconfig(text, source="secret", base=Path("/nonexistent"))
    async with ApiClient(login) as own, Prober() as prober:
        assert await prober.probe(own, lambda: None) is None
        facts = await collect(own, {})
    assert facts["nodes"] == {"total": 2, "ready": 2, "cordoned": 0}
    assert "Deployment" in next(api["kinds"] for api in facts["apis"] if api["groupVersion"] == "apps/v1")
    with pytest.raises(JoinError, match="is already a member as one"):
        await join(federation, "two", config)
    assert await leave(federation, "one") == []
    with pytest.raises(NotFound):
        await federation.get(CLUSTERS, "one")
    with pytest.raises(NotFound):
        await federation.get(resources.SECRETS, "cluster-one", namespace="federation-system")


async def test_new_member_api_servers_are_discovered(federation: ApiClient, member: ApiClient) -> None:
    """The addresses are fictitious. A proxy forwards to the only real server."""
    existing, known, another = member.config, "https://192.0.2.1:6443", "https://192.0.2.2:6443"
    async with ProxyServer(existing.servers[0].removeprefix("https://")) as proxy, ApiClient(existing) as user:
        config = replace(existing, servers=(known,), proxy_url=proxy.url(), tls_server_name="127.0.0.1")
        cluster = await join(federation, "growing", config)
        metadata = {"name": "more", "namespace": "default", "labels": {"kubernetes.io/service-name": "kubernetes"}}
        slices = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": metadata,
            "addressType": "IPv4",
            "endpoints": [{"addresses": [f"192.0.2.{number}"]} for number in (1, 2)],
            "ports": [{"port": 6443}],
        }
        await user.create(resources.ENDPOINT_SLICES, slices)
        before = await federation.get(resources.SECRETS, "cluster-growing", namespace="federation-system")
        async with ApiClient(member_config(cluster, before)) as own:
            await keep_access(federation, cluster, before, own)
        changed = await federation.get(resources.SECRETS, "cluster-growing", namespace="federation-system")
        kept = member_config(cluster, changed)
        assert {known, another} <= set(kept.servers)
        assert kept.token == member_config(cluster, before).token
        spec = (await federation.get(CLUSTERS, "growing"))["spec"]
        assert another in [address["serverAddress"] for address in spec["serverAddressByClientCIDRs"]]
        async with ApiClient(kept) as own:
            await keep_access(federation, cluster, changed, own)
        again = await federation.get(resources.SECRETS, "cluster-growing", namespace="federation-system")
        assert again["metadata"]["resourceVersion"] == changed["metadata"]["resourceVersion"]
        assert await leave(federation, "growing") == []


async def test_member_behind_a_proxy_is_reached_through_it_including_views(
    federation: ApiClient, member: ApiClient
) -> None:
    """All servers in its kubeconfig are recorded too."""
    existing = member.config
    servers = ("https://one.example:6443", "https://two.example:6443")
    async with ProxyServer(existing.servers[0].removeprefix("https://")) as proxy:
        config = replace(existing, servers=servers, proxy_url=proxy.url(), tls_server_name="127.0.0.1")
        cluster = await join(federation, "hidden", config)
        assert [address["serverAddress"] for address in cluster["spec"]["serverAddressByClientCIDRs"]] == list(servers)
        secret = await federation.get(resources.SECRETS, "cluster-hidden", namespace="federation-system")
        kept = member_config(cluster, secret)
        assert (kept.servers, kept.proxy_url) == (servers, proxy.url())
        requested = len(proxy.asked)
        path = f"{CLUSTERS.path('', 'hidden', 'proxy')}/api/v1/namespaces/kube-system"
        whole = await federation.request("GET", path)
        assert json.loads(whole)["metadata"]["uid"] == cluster["spec"]["uid"]
        assert proxy.asked[requested:] == ["one.example:6443"]
        assert await leave(federation, "hidden") == []


async def test_member_dns_is_configured_and_reverted_on_leave(federation: ApiClient, member: ApiClient) -> None:
    names = MemberDnsSettings("prod", "fed.example.com", (("192.0.2.1", 10053),))
    await join(federation, "told", member.config)
    async with ApiClient(member.config) as user:
        for _ in range(2):
            assert await configure(user, names) == "kube-system/kube-dns"
        made = await user.get(resources.CONFIG_MAPS, "kube-dns", namespace="kube-system")
        assert read_config_map(made["data"]).federations == {"prod": "fed.example.com"}
        foreign = {"data": {"federations": "prod=fed.example.com,test=t.example.com"}}
        await user.patch(resources.CONFIG_MAPS, "kube-dns", foreign, namespace="kube-system")
        corefile = ".:53 {\n    forward . /etc/resolv.conf\n}\n"
        body = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "coredns"},
            "data": {"Corefile": corefile},
        }
        await user.create(resources.CONFIG_MAPS, body, namespace="kube-system")
        assert await configure(user, names) == "kube-system/coredns"
        assert await leave(federation, "told", called="prod") == []
        left = await user.get(resources.CONFIG_MAPS, "kube-dns", namespace="kube-system")
        assert left["data"] == {"federations": "test=t.example.com"}
        assert "annotations" not in left["metadata"]
        coredns = await user.get(resources.CONFIG_MAPS, "coredns", namespace="kube-system")
        assert coredns["data"]["Corefile"] == corefile


async def test_join_with_insufficient_permissions_leaves_nothing_behind(
    federation: ApiClient, member: ApiClient
) -> None:
    config = member.config
    nobody = ClientConfig(servers=config.servers, ca_data=config.ca_data, token="wrong")
    with pytest.raises(JoinError, match="cluster three is unreachable"):
        await join(federation, "three", nobody)
    with pytest.raises(NotFound):
        await federation.get(CLUSTERS, "three")


async def _create_system_namespace(user: ApiClient, **metadata: object) -> None:
    """The member may still be deleting the Namespace of the previous test."""
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": SYSTEM_NAMESPACE, **metadata}}
    await until(
        lambda: user.create(resources.NAMESPACES, namespace), "a new Namespace", interval=0.5, ignore=(AlreadyExists,)
    )


async def test_rejoin_waits_for_the_old_namespace_to_be_deleted(
    federation: ApiClient, member: ApiClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = member.config
    async with ApiClient(config) as user:
        await _create_system_namespace(user, finalizers=["example.com/held"])
        await user.delete(resources.NAMESPACES, "federation-system")
        with monkeypatch.context() as impatient:
            impatient.setattr("federation.membership.tokens.ENDING_SECONDS", 0.5)
            with pytest.raises(
                JoinError, match=r"Namespace federation-system has been terminating since .* join again"
            ):
                await join(federation, "again", config)
        joining = asyncio.create_task(join(federation, "again", config))
        released = {"metadata": {"finalizers": None}}
        await user.patch(resources.NAMESPACES, "federation-system", released, patch_type="merge")
        await joining
    assert await leave(federation, "again") == []


@pytest.mark.parametrize("ours", [True, False], ids=["its Namespace too", "a Namespace that was there"])
async def test_leave_removes_all_federation_permissions(federation: ApiClient, member: ApiClient, ours: bool) -> None:
    """This holds even if a dead APIService blocks Namespace deletion and garbage collection."""
    config = member.config
    services, rbac = resources.named("apiservices.apiregistration.k8s.io"), "rbac.authorization.k8s.io"
    dead = {
        "apiVersion": services.api_version,
        "kind": "APIService",
        "metadata": {"name": "v1beta1.gone.example.com"},
        "spec": {
            "group": "gone.example.com",
            "version": "v1beta1",
            "groupPriorityMinimum": 100,
            "versionPriority": 100,
            "service": {"name": "gone", "namespace": "default"},
        },
    }
    async with ApiClient(config) as user:
        if not ours:
            await _create_system_namespace(user)
        await join(federation, "clean", config)
        await user.create(services, dead)
        try:
            left = await leave(federation, "clean")
            assert [line.split()[0] for line in left] == ([] if ours else ["Namespace"])
            for plural in ("clusterroles", "clusterrolebindings"):
                names = await Objects(user).names(resources.named(f"{plural}.{rbac}"))
                assert [name for name in names if "federation" in name] == []
            accounts = await user.list(resources.SERVICE_ACCOUNTS, namespace="federation-system")
            assert "federation-controller" not in [account["metadata"]["name"] for account in accounts["items"]]
        finally:
            await user.delete(services, dead["metadata"]["name"])
            if not ours:
                await user.delete(resources.NAMESPACES, "federation-system")


async def test_dead_member_can_only_leave_with_force(federation: ApiClient) -> None:
    async with FakeMember() as dead:
        await join(federation, "dead", dead.config)
    with pytest.raises(LeaveError, match=r"[^.]\. Use --force to unregister it"):
        await leave(federation, "dead")
    assert (await federation.get(CLUSTERS, "dead")).get("status", {}).get("phase") != "Leaving"
    assert "the objects created by joining remain in cluster" in (await leave(federation, "dead", force=True))[0]
    with pytest.raises(NotFound):
        await federation.get(CLUSTERS, "dead")


async def test_joining_member_does_not_wait_for_a_hung_member(
    federation: ApiClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Checks order instead of timing: it becomes Ready while the other member's first probe is still open."""
    monkeypatch.setattr("federation.membership.probe.PROBE_INTERVAL", 600.0)
    monkeypatch.setattr("federation.membership.probe.LATE_SECONDS", 600.0)

    async def phase(name: str) -> str:
        return str(((await federation.get(CLUSTERS, name)).get("status") or {}).get("phase") or "")

    async def ready() -> bool:
        return await phase("fresh") == "Ready"

    async def probed() -> list[object]:
        return list(hung.held)

    async with FakeMember("hung") as hung, FakeMember("fresh") as fresh:
        hung.hang()
        with contextlib.suppress(AlreadyExists):
            namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": SYSTEM_NAMESPACE}}
            await federation.create(resources.NAMESPACES, namespace)
        await register(federation, hung.name, hung.url, {})
        watching = asyncio.create_task(ClusterStatusController(federation).run())
        try:
            [first, *_] = await until_passes(probed, "the member that hangs is asked")
            await register(federation, fresh.name, fresh.url, {})
            await until_passes(ready, "the one that joined is Ready")
            assert hung.held[0] is first
            assert await phase("hung") != "Ready"
        finally:
            watching.cancel()
            await asyncio.gather(watching, return_exceptions=True)
            for name in ("hung", "fresh"):
                await federation.delete(CLUSTERS, name)
