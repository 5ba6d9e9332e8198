"""A real API server goes through the stages of `provision certs rotate-ca`, and its federation follows."""

import asyncio
import contextlib
import dataclasses
import json
from pathlib import Path

import pytest

from cluster.api.resources import CONFIG_MAPS, NODES, PODS, SECRETS, SERVICE_ACCOUNTS
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.pki.authority import load_authority, make_authority
from cluster.pki.pinning import pins_of
from cluster.process.atomic_file import write_atomically
from federation.agent.__main__ import parse
from federation.agent.agent import run
from federation.agent.login import AgentOptions
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.host import cordon
from federation.membership.cluster_status import credential_problem
from federation.membership.health import RESTART_SECONDS
from federation.membership.join import join
from federation.membership.member_clients import member_config
from federation.membership.tokens import kubeconfig_with
from federation.membership.trust import bundle_in
from inventory.sources.nspawn import local_cluster
from provisioner.actions.certs.federation_gate import pending
from provisioner.operation_record import Stage
from provisioner.phases import ca_generations
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.state import ClusterHome
from tests.federations.certificates import serving_pair
from tests.federations.simulated.stack import background, real_member
from tests.integration.federation.members import config_map, get
from tests.waiting import until, until_equal

SPEC = local_cluster("east", 1, "10.89.0.0/24", "/key")
FLAGS = ("--multicluster-services=false", "--dns-zone=")


@dataclasses.dataclass
class Member:
    """`pki` has the provisioner's files, and `files` those of the server. `kubeconfig` follows the rotation."""

    pki: Path
    files: Path
    kubeconfig: Path
    client: ApiClient = dataclasses.field(init=False)

    def install(self, stage):
        ca_generations.settle(self.pki, stage)
        for name in ("ca.crt", "ca.key", "sa.pub", "sa.key"):
            write_atomically(self.files / name, (self.pki / name).read_bytes())

    def serve(self, authority=None, **certificate):
        authority = authority or load_authority(*((self.pki / name).read_bytes() for name in ("ca.crt", "ca.key")))
        pair = serving_pair(authority, **certificate)
        write_atomically(self.files / "apiserver.key", pair.key_pem)
        write_atomically(self.files / "apiserver.crt", pair.certificate_pem)

    async def enter(self, stage):
        self.install(stage)
        self.serve()
        config = dataclasses.replace(self.client.config, ca_data=(self.pki / "ca.crt").read_bytes())
        write_atomically(self.kubeconfig, kubeconfig_with(config, config.token))
        await self.client.use(config)
        await asyncio.sleep(11)

    async def waits_for(self, stage):
        return await pending(self.client, self.pki, stage)

    async def advance(self, stage):
        await until_equal(lambda: self.waits_for(stage), "", timeout=120)
        await self.enter(stage)

    def pins(self, *ages):
        return tuple(pins_of(ca_generations.generation(self.pki, age, "ca.crt"))[0] for age in ages)


@pytest.fixture
async def member(installed, tmp_path):
    home, data = ClusterHome(tmp_path, "east"), tmp_path / "east"
    issue_certificates(SPEC, home.pki, utc_now())
    ca_generations.begin(SPEC, home, utc_now())
    (data / "pki").mkdir(parents=True)
    member = Member(home.pki, data / "pki", data / "kubeconfig")
    member.install(Stage.START)
    starting = real_member(data_dir=data, controllers="root-ca-certificate-publisher-controller", scheduler=False)
    member.client = await installed.exits.enter_async_context(starting)
    await installed.use_tls(member.client.config)
    return member


@pytest.fixture
async def joined(installed, member):
    await installed.start_manager(*FLAGS)
    await installed.join({"east": member.client})
    return member


@contextlib.asynccontextmanager
async def pulling(installed, member, pod=""):
    """Run an agent with the member's kubeconfig."""
    await installed.start_manager(*FLAGS)
    flags, config = parse((await installed.invite("east")).arguments), load_kubeconfig(member.kubeconfig)
    pins = tuple(flags.discovery_token_ca_cert_hash)
    options = AgentOptions("east", flags.federation_server, flags.token_file, pins, config.servers[0], config.ca_data)
    async with background(run(dataclasses.replace(options, member_kubeconfig=member.kubeconfig, pod=pod), config)):
        await installed.wait_phase("east")
        yield


async def restart(installed):
    await installed.stop_manager()
    await installed.start_manager()


async def known_pins(installed):
    """Return the CAs of the Cluster, which must be those of its Secret."""
    cluster = await installed.api.get(CLUSTERS, "east")
    pins = pins_of(bundle_in(cluster["spec"]))
    if secret := await get(installed.api, SECRETS, "cluster-east", SYSTEM_NAMESPACE):
        return pins if pins_of(member_config(cluster, secret).ca_data) == pins else ()
    return pins


@contextlib.asynccontextmanager
async def always_ready(installed, member):
    """Require that the member is Ready throughout, and that it gets a new object afterwards."""
    phases = set()

    async def observe():
        async for event in installed.api.watch(CLUSTERS):
            phases.add(event.object.get("status", {}).get("phase", "Ready"))

    async with background(observe()):
        yield
        await installed.api.create(CONFIG_MAPS, config_map("later"))
        await until(lambda: get(member.client, CONFIG_MAPS, "later"), "the member gets an object")
        await asyncio.sleep(10)
    assert phases == {"Ready"}


async def problem_of(installed):
    return credential_problem(await installed.api.get(CLUSTERS, "east"))


async def test_a_member_stays_ready_through_all_stages_and_its_old_ca_is_forgotten(installed, joined):
    async with always_ready(installed, joined):
        for stage in (Stage.TRUST, Stage.SIGN, Stage.DROP, Stage.RETIRE):
            await joined.advance(stage)
            await restart(installed)

    assert await known_pins(installed) == joined.pins("new")


async def test_each_stage_waits_for_a_stopped_federation_also_in_a_rollback(installed, joined):
    async def advance_without_federation(stage, why):
        assert await joined.waits_for(stage) == f"the federation {why}"
        await installed.start_manager()
        await until_equal(lambda: joined.waits_for(stage), "")
        await installed.stop_manager()
        await joined.enter(stage)

    await until_equal(lambda: joined.waits_for(Stage.SIGN), "the federation has not learned the new CA")
    await installed.stop_manager()
    async with always_ready(installed, joined):
        await joined.enter(Stage.TRUST)
        await advance_without_federation(Stage.SIGN, "has not learned the new CA")
        await joined.enter(Stage.DROP)
        assert await joined.waits_for(Stage.RETIRE) == "the federation has no token that the new key has signed"
        await installed.start_manager()
        await until_equal(lambda: joined.waits_for(Stage.RETIRE), "")
        await installed.stop_manager()

        await joined.enter(Stage.SIGN)
        await advance_without_federation(Stage.TRUST, "has not learned the old CA")
        await advance_without_federation(Stage.START, "has no token that the old key has signed")
        await installed.start_manager()

    assert await known_pins(installed) == joined.pins("old")


async def test_only_a_rollback_continues_while_the_api_is_down(member):
    async with ApiClient(dataclasses.replace(member.client.config, servers=("https://127.0.0.1:1",))) as client:
        assert "cannot check" in await pending(client, member.pki, Stage.SIGN)
        assert await pending(client, member.pki, Stage.TRUST) == ""


async def test_only_a_member_waits_and_a_federation_that_missed_the_rotation_joins_again(installed, member):
    assert await member.waits_for(Stage.SIGN) == ""
    await join(installed.api, "east", member.client.config)
    assert await member.waits_for(Stage.SIGN) == "the federation has never reported which CAs it trusts"
    for stage in (Stage.TRUST, Stage.SIGN):
        await member.enter(stage)

    await installed.start_manager(*FLAGS)
    await asyncio.sleep(20)

    problem = await problem_of(installed)
    assert (await installed.phases(), problem.command) == ({"east": "Suspect"}, "federate join east --kubeconfig FILE")
    assert "certificate signed by unknown authority" in problem.message

    await cordon.confirm_lost(installed.home, ["east"])
    await installed.wait_phase("east", phase="Unreachable")
    await restart(installed)
    await asyncio.sleep(10)
    assert await installed.phases() == {"east": "Unreachable"}

    await installed.join({"east": member.client})


async def test_a_published_ca_that_does_not_verify_the_address_is_not_learned(installed, member):
    proxy = make_authority("a load balancer", now=utc_now())
    member.serve(proxy)
    await member.client.use(dataclasses.replace(member.client.config, ca_data=proxy.certificate_pem))
    await asyncio.sleep(6)
    await installed.start_manager(*FLAGS)
    await installed.join({"east": member.client})

    async with always_ready(installed, member):
        await asyncio.sleep(35)

    assert await known_pins(installed) == pins_of(proxy.certificate_pem)


async def test_open_connections_hide_no_certificate_error(installed, joined):
    await asyncio.sleep(5)
    joined.serve(address="127.0.0.2")

    problem = await until(lambda: problem_of(installed), "the error is reported", timeout=120, interval=2)

    assert "not valid for the requested name" in problem.message
    joined.serve()
    await installed.wait_phase("east")


async def test_a_pull_mode_member_follows_its_rotation_and_reports_a_certificate_error(installed, member):
    async with pulling(installed, member):
        async with always_ready(installed, member):
            for stage in (Stage.TRUST, Stage.SIGN, Stage.DROP):
                await member.advance(stage)
                assert stage is Stage.TRUST or member.pins("new")[0] in await known_pins(installed)
            await until_equal(lambda: known_pins(installed), member.pins("new"), timeout=120)

        kubeconfig = json.loads(member.kubeconfig.read_text())
        kubeconfig["clusters"][0]["cluster"]["tls-server-name"] = "other.test"
        write_atomically(member.kubeconfig, json.dumps(kubeconfig).encode())
        await asyncio.sleep(30)

        assert await installed.phases() == {"east": "Suspect"}
        assert "its agent reports" in (await problem_of(installed)).message
    await installed.wait_phase("east", phase="Unreachable")


@pytest.mark.parametrize(
    ("is_evicted", "has_node", "phase"),
    [(True, True, "Suspect"), (True, False, "Unreachable"), (False, True, "Unreachable")],
)
async def test_a_member_gets_time_to_replace_the_pod_of_its_agent(installed, member, is_evicted, has_node, phase):
    async def create(resource, name, **fields):
        metadata = {"name": name, **({"namespace": SYSTEM_NAMESPACE} if resource.namespaced else {})}
        await member.client.create(
            resource, {"apiVersion": "v1", "kind": resource.kind, "metadata": metadata, **fields}
        )

    async with pulling(installed, member, pod="agent"):
        await create(NODES, "node", spec={"unschedulable": not has_node})
        await create(SERVICE_ACCOUNTS, "default")
        await create(PODS, "agent", spec={"nodeName": "node", "containers": [{"name": "agent", "image": "agent"}]})
        if is_evicted:
            await member.client.delete(PODS, "agent", namespace=SYSTEM_NAMESPACE)

    await asyncio.sleep(RESTART_SECONDS - 10)
    assert await installed.phases() == {"east": phase}
    await asyncio.sleep(15)
    assert await installed.phases() == {"east": "Unreachable"}
