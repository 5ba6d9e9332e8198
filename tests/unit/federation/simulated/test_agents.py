"""Pull-mode members: agent bootstrap, heartbeats, propagation and authorization."""

import asyncio
import base64
import json
import logging

import pytest

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, LEASES, NAMESPACES, SECRETS
from cluster.client.certificate_requests import REQUESTS
from cluster.client.rest import ApiClient
from cluster.data.applications.changes.creation import Author
from cluster.data.applications.changes.privileges import USER
from cluster.machinery.status_errors import ApiError, ServiceUnavailable
from federation.agent.credentials import load
from federation.api.kinds import SYSTEM_NAMESPACE, VERSION
from federation.api.resources import CLUSTERS, PLACEMENTS
from federation.controllers.member_sync.deletion_brake import CONFIRM
from federation.host import members
from federation.membership.health import UNREACHABLE_AFTER
from federation.membership.member_clients import tunnel_config
from federation.placement.secret_uses import NEEDED_IN
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.simulated.installed import agent
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.stack import real_member
from tests.integration.federation.members import config_map
from tests.waiting import until, until_equal


@pytest.fixture
async def federation(installed):
    await installed.start_manager("--multicluster-services=false", "--dns-zone=")
    return Objects(installed.api)


@pytest.fixture
async def member():
    async with FakeMember("member", Peculiarities(nodes=2)) as fake, ApiClient(fake.config) as client:
        yield Objects(client)


def secret(name, word, **metadata):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, **metadata}, "stringData": {"word": word}}


async def field(objects, resource, name, key):
    return (await objects.get(resource, name)).get(key) or {}


async def states(federation, placement):
    status = await field(federation, PLACEMENTS, placement, "status")
    return {entry["name"]: entry["state"] for entry in status.get("clusters") or ()}


async def test_agent_bootstraps_reports_facts_and_propagates_until_it_stops(installed, federation, member, caplog):
    caplog.set_level(logging.INFO)
    invited = await installed.invite("one")
    assert invited.applied is False
    token = invited.token.read_text().strip()
    assert token not in str(invited)
    async with agent(member.client.config, invited.arguments):
        await installed.wait_phase("one")

        async def nodes():
            return (await field(federation, CLUSTERS, "one", "status")).get("nodes")

        await until_equal(nodes, {"total": 2, "ready": 2, "cordoned": 0})
        system = await member.get(NAMESPACES, "kube-system")
        assert (await federation.get(CLUSTERS, "one"))["spec"]["uid"] == system["metadata"]["uid"]

        await federation.put(
            config_map("settings", color="blue"), secret("password", "one", annotations={NEEDED_IN: "one"})
        )
        await until_equal(lambda: field(member, CONFIG_MAPS, "settings", "data"), {"color": "blue"})
        await until_equal(lambda: field(member, SECRETS, "password", "data"), {"word": "b25l"})
        await federation.patch(SECRETS, "password", {"stringData": {"word": "two"}})
        await until_equal(lambda: field(member, SECRETS, "password", "data"), {"word": "dHdv"})
        await until_equal(lambda: states(federation, "secret-password"), {"one": "Applied"})
        conditions = (await federation.get(PLACEMENTS, "secret-password"))["status"]["conditions"]
        assert [condition["status"] for condition in conditions if condition["type"] == "Applied"] == ["True"]
        await federation.delete(SECRETS, "password")
        await until(lambda: member.lacks(SECRETS, "password"), "the Secret to be deleted")
    assert token not in caplog.text
    assert "Traceback" not in caplog.text
    await installed.wait_phase("one", phase="Unreachable")


@pytest.fixture
async def stolen_login(installed, federation, member):
    """Yield a client with the agent's certificate. The agent runs, so the member stays Ready."""
    async with agent(member.client.config, (await installed.invite("one")).arguments):
        await installed.wait_phase("one")
        credentials = await until(lambda: load(member.client, "one"), "the agent to store its certificate")
        async with ApiClient(credentials.config(installed.config.servers[0])) as client:
            yield client


async def test_agent_reads_templates_and_only_its_own_secrets(federation, stolen_login):
    await federation.put(secret("hidden", "x", labels={"federation.hanse.io/local": "true"}), config_map("shared"))
    await until_equal(lambda: states(federation, "configmap-shared"), {"one": "Applied"})

    async def status(method, path, body=None, headers=None):
        try:
            await stolen_login.request(method, path, body=body, headers=headers)
        except ApiError as error:
            return error.http_code
        return 200

    merge = {"Content-Type": "application/merge-patch+json"}
    core, ours = "/api/v1", f"/apis/{VERSION}"
    for path in (
        f"{core}/configmaps",
        "/apis/apps/v1/deployments",
        f"{ours}/placements",
        f"{ours}/overridepolicies",
        "/apis/federation/v1beta1/clusters",
        "/apis",
        "/openapi/v3",
    ):
        assert await status("GET", path) == 200, path
    for path in (
        f"{core}/secrets",
        f"{core}/namespaces/default/secrets",
        f"{core}/namespaces/default/secrets/hidden",
        f"{core}/namespaces/federation-system/secrets/cluster-two",
        f"{core}/namespaces/kube-system/secrets",
        f"{core}/pods",
        f"{core}/nodes",
        f"{core}/events",
        f"{core}/namespaces/kube-system/configmaps",
        "/apis/certificates.k8s.io/v1/certificatesigningrequests",
        "/apis/coordination.k8s.io/v1/leases",
        "/apis/metrics.k8s.io/v1beta1/nodes",
    ):
        assert await status("GET", path) == 403, path
    writes = [
        ("POST", f"{core}/namespaces/default/configmaps", b'{"metadata":{"name":"x"}}'),
        ("PATCH", "/apis/federation/v1beta1/clusters/one", b'{"spec":{"unschedulable":true}}'),
        ("PATCH", f"{ours}/namespaces/default/placements/configmap-shared", b'{"spec":{"suspended":true}}'),
        ("DELETE", f"{ours}/namespaces/default/placements/configmap-shared", None),
        ("DELETE", "/apis/federation/v1beta1/clusters/one", None),
        ("PATCH", "/apis/federation/v1beta1/clusters/one/status", b'{"status":{"phase":"Unreachable","region":"x"}}'),
        ("PATCH", "/apis/coordination.k8s.io/v1/namespaces/federation-system/leases/cluster-two", b'{"spec":{}}'),
        (
            "POST",
            "/apis/coordination.k8s.io/v1/namespaces/federation-system/leases",
            b'{"metadata":{"name":"cluster-two","labels":{"federation.hanse.io/heartbeat":"two"}}}',
        ),
        (
            "POST",
            "/apis/certificates.k8s.io/v1/certificatesigningrequests",
            b'{"metadata":{"name":"x"},"spec":{"request":"eA==","signerName":"a.b/c","usages":["client auth"]}}',
        ),
        (
            "PATCH",
            f"{ours}/namespaces/default/placements/configmap-shared/status",
            b'{"status":{"clusters":[{"name":"two","state":"Gone"}]}}',
        ),
    ]
    for method, path, body in writes:
        assert await status(method, path, body, merge if method == "PATCH" else {}) in (400, 403, 422), path
    assert (
        await status("PATCH", "/apis/federation/v1beta1/clusters/one/status", b'{"status":{"region":"r"}}', merge)
        == 200
    )
    confirmed = {"metadata": {"annotations": {CONFIRM: "yes"}}}
    await federation.patch(CLUSTERS, "one", confirmed)
    for value, code in ((b'"no"', 403), (b"null", 200)):
        body = b'{"metadata":{"annotations":{"%s":%s}}}' % (CONFIRM.encode(), value)
        assert await status("PATCH", "/apis/federation/v1beta1/clusters/one", body, merge) == code
    own = b'{"status":{"clusters":[{"name":"one","state":"Applied"}],"observedGeneration":99}}'
    assert await status("PATCH", f"{ours}/namespaces/default/placements/configmap-shared/status", own, merge) == 200
    assert (await federation.get(PLACEMENTS, "configmap-shared"))["status"]["observedGeneration"] != 99
    assert (
        await status("GET", f"{core}/namespaces/default/secrets/hidden", headers={"Impersonate-User": "admin"}) == 403
    )


async def test_pull_mode_member_leaves_and_rejoins_under_another_name(installed, federation, tmp_path):
    kubeconfig = tmp_path / "member"
    async with real_member(kubeconfig_out=kubeconfig, scheduler=False) as client:
        member, invited = Objects(client, SYSTEM_NAMESPACE), await installed.invite("one")
        async with agent(client.config, invited.arguments) as running:
            await installed.wait_phase("one")
            async with ApiClient(tunnel_config(await federation.get(CLUSTERS, "one"), installed.config)) as tunnel:
                await until(Author(tunnel, USER).is_impersonated, "the tunnel to open")
                assert not await Author(tunnel, "jane").is_impersonated()
            assert (await members.leave(installed.home, "one", force=False)).remains == []
            assert not invited.token.exists()
            await until(running.done, "the agent to exit")
        assert await federation.lacks(CLUSTERS, "one")
        leases = await federation.within(SYSTEM_NAMESPACE).names(LEASES)
        assert [name for name in leases if name.startswith("cluster-")] == []
        tokens = await federation.within("kube-system").names(SECRETS)
        assert [name for name in tokens if name.startswith("bootstrap-token-")] == []
        await until(lambda: member.lacks(NAMESPACES, SYSTEM_NAMESPACE), "the Namespace to be deleted", interval=0.5)

        invited = await members.invite(installed.home, "again", kubeconfig, None, "agent.example/a:1")
        assert invited.applied
        [container] = (await member.get(DEPLOYMENTS, "federation-agent"))["spec"]["template"]["spec"]["containers"]
        assert f"--federation-server={installed.config.servers[0]}" in container["args"]
        async with agent(client.config, invited.arguments):
            await installed.wait_phase("again")
        await members.leave(installed.home, "again", force=True)
        assert await federation.lacks(CLUSTERS, "again")


async def test_agent_responds_with_503_and_the_reason_while_its_api_server_is_down(installed, federation, caplog):
    caplog.set_level(logging.INFO)
    invited = await installed.invite("one")
    async with FakeMember("member", Peculiarities(nodes=2)) as fake, agent(fake.config, invited.arguments):
        await installed.wait_phase("one")
        async with ApiClient(tunnel_config(await federation.get(CLUSTERS, "one"), installed.config)) as tunnel:
            await until(lambda: "is open" in caplog.text, "the tunnel to open")
            await fake.crash()

            with pytest.raises(ServiceUnavailable, match=r"the member's API server is unreachable: .*refused"):
                await tunnel.list(NAMESPACES)

            await fake.come_back()
            assert (await tunnel.list(NAMESPACES))["items"]
    assert [record.getMessage() for record in caplog.records if record.levelno >= logging.ERROR] == []


async def test_member_reached_by_a_peer_agent_stays_suspect(installed, federation, member):
    system = federation.within(SYSTEM_NAMESPACE)
    async with agent(member.client.config, (await installed.invite("near")).arguments):
        await installed.wait_phase("near")
        async with real_member(controllers="", scheduler=False) as far:
            await installed.join({"far": far})
            config = json.loads(base64.b64decode((await system.get(SECRETS, "cluster-far"))["data"]["kubeconfig"]))
            cluster = config["clusters"][0]["cluster"]
            cluster["server"] = "https://127.0.0.1:1"  # simulates a network partition
            cluster.pop("extensions", None)  # they list all masters
            partitioned = base64.b64encode(json.dumps(config).encode()).decode()
            await system.patch(SECRETS, "cluster-far", {"data": {"kubeconfig": partitioned}})
            await installed.wait_phase("far", phase="Suspect")
            for _ in range(int(2 * UNREACHABLE_AFTER)):
                await asyncio.sleep(1)
                assert (await installed.phases())["far"] == "Suspect"
        await installed.wait_phase("far", phase="Unreachable")


async def test_repeatedly_partitioned_member_catches_up_without_leftovers(installed, federation, member):
    invited = await installed.invite("edge")

    async def residue():
        secrets = [await federation.within(name).names(SECRETS) for name in (SYSTEM_NAMESPACE, "kube-system")]
        return await federation.names(REQUESTS), await federation.within("").names(LEASES), secrets

    async def copies():
        return [name for name in await member.names(CONFIG_MAPS) if name.startswith("round-")]

    residues = []
    for number in range(3):
        await federation.put(config_map(f"round-{number}"))
        if number:
            await federation.delete(CONFIG_MAPS, f"round-{number - 1}")
        async with agent(member.client.config, invited.arguments):
            await installed.wait_phase("edge")
            await until_equal(copies, [f"round-{number}"])
            residues.append(await residue())
    assert residues == [residues[0]] * 3
