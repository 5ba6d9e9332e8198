"""Neither the loss of its agent's node nor a rotation of the federation's CA makes a pull-mode member look lost."""

import asyncio
import contextlib
import dataclasses
import shutil

import pytest

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NODES, PODS
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.pki.authority import load_authority
from cluster.pki.pinning import pins_of
from cluster.process.atomic_file import write_atomically
from federation.agent import credentials, lookout, own_pod
from federation.agent.__main__ import parse
from federation.agent.agent import run
from federation.agent.login import AgentOptions
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.host import members
from federation.membership.agent_manifest import AGENT, LOOKOUT
from inventory.sources.nspawn import local_cluster
from provisioner.actions.certs.federation_gate import pending_agents
from provisioner.actions.publish_servers import publish
from provisioner.operation_record import Stage
from provisioner.phases import ca_generations
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.state import ClusterHome
from tests.fakes.fake_member import FakeMember
from tests.federations.certificates import serving_pair
from tests.federations.simulated.installed import agent
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.stack import background, real_member
from tests.integration.federation.members import config_map, get
from tests.waiting import until, until_equal

FLAGS = ("--multicluster-services=false", "--dns-zone=")


@contextlib.asynccontextmanager
async def seen_phases(installed):
    phases = set()

    async def observe():
        async for event in installed.api.watch(CLUSTERS):
            if "status" in event.object:  # a bookmark has none
                phases.add(event.object["status"]["phase"])

    async with background(observe()):
        yield phases


async def test_a_member_is_only_suspect_while_a_lookout_on_another_node_reaches_it(installed, tmp_path):
    await installed.start_manager(*FLAGS)
    await installed.use_tls(installed.config)
    async with real_member(kubeconfig_out=tmp_path / "member", hollow_nodes=2) as client:
        member = Objects(client, SYSTEM_NAMESPACE)
        flags = parse((await members.invite(installed.home, "east", tmp_path / "member", None, "agent:1")).arguments)

        async def pods_of(name):
            pods = await member.items(PODS, f"app.kubernetes.io/name={name}")
            return [pod for pod in pods if pod["spec"].get("nodeName") and "deletionTimestamp" not in pod["metadata"]]

        async def start_agent(exits):
            [pod] = await until(lambda: pods_of(AGENT))
            pins, name = tuple(flags.discovery_token_ca_cert_hash), pod["metadata"]["name"]
            options = AgentOptions("east", flags.federation_server, flags.token_file, pins, pod=name)
            task = await exits.enter_async_context(background(run(options, client.config)))
            await installed.wait_phase("east")
            return pod, task

        async with contextlib.AsyncExitStack() as first, contextlib.AsyncExitStack() as second:
            pod, _ = await start_agent(first)
            [other] = await until(lambda: pods_of(LOOKOUT))
            assert other["spec"]["nodeName"] != pod["spec"]["nodeName"]
            assert other["spec"]["containers"][0]["command"][-1] == lookout.__name__
            assert {each["tolerationSeconds"] for each in pod["spec"]["tolerations"]} == {10}

            async with background(lookout.run("east", flags.federation_server, client.config)):
                async with seen_phases(installed) as phases:
                    await asyncio.sleep(20)
                    assert phases == {"Ready"}
                    await first.aclose()
                    await asyncio.sleep(70)
                assert phases == {"Ready", "Suspect"}

                await member.patch(NODES, pod["spec"]["nodeName"], {"spec": {"unschedulable": True}})
                await member.delete(PODS, pod["metadata"]["name"], gracePeriodSeconds=0)
                pod, task = await start_agent(second)
                await asyncio.sleep(own_pod.INTERVAL)
                assert (await member.get(DEPLOYMENTS, LOOKOUT))["spec"]["replicas"] == 0, "no other node is left"

                await member.delete(PODS, pod["metadata"]["name"])
                await until(task.done, "the agent stops without a signal from its kubelet")
                await asyncio.sleep(10)
        await asyncio.sleep(12)
        assert await installed.phases() == {"east": "Unreachable"}, "the loss of the site is not delayed"


class Rotation:
    """Takes the federation's API server through the stages, as `provision certs rotate-ca` does on its hosts."""

    def __init__(self, installed, folder):
        spec, home = local_cluster("hosts", 1, "10.89.0.0/24", "/key"), ClusterHome(folder, "hosts")
        self._installed, self._files, self._pki = installed, installed.home.path / "pki", home.pki
        issue_certificates(spec, home.pki, utc_now())
        for name in ("ca.crt", "ca.key"):
            shutil.copy(self._files / name, home.pki / name)
        ca_generations.begin(spec, home, utc_now())

    def authority(self, age):
        return ca_generations.generation(self._pki, age, "ca.crt")

    async def enter(self, stage):
        ca_generations.settle(self._pki, stage)
        bundle, key = ((self._pki / name).read_bytes() for name in ("ca.crt", "ca.key"))
        pair = serving_pair(load_authority(bundle, key))
        files = {"ca.crt": bundle, "ca.key": key, "apiserver.key": pair.key_pem, "apiserver.crt": pair.certificate_pem}
        for name, content in files.items():
            write_atomically(self._files / name, content)
        await asyncio.sleep(11)
        await publish(self._installed.api, self._installed.config, self._pki)

    async def waits_for(self, stage):
        return await pending_agents(self._installed.api, self._pki, stage)


@pytest.mark.parametrize("rolls_back", [False, True])
async def test_each_stage_waits_for_the_agent_which_follows_and_survives_restarts(installed, tmp_path, rolls_back):
    rotation = Rotation(installed, tmp_path / "provisioner")
    both = rotation.authority("old") + rotation.authority("new")
    installed.config = dataclasses.replace(installed.config, ca_data=both)
    await installed.api.use(installed.config)
    await installed.start_manager(*FLAGS)
    invited = await installed.invite("east")
    steps = [(Stage.SIGN, "has not learned the new CA"), (Stage.DROP, "has no certificate from the new CA")]
    if rolls_back:
        steps += [(Stage.SIGN, ""), (Stage.TRUST, "has not learned the old CA")]
        steps += [(Stage.START, "has no certificate from the old CA")]

    async with FakeMember() as fake, ApiClient(fake.config) as member:

        async def knows_only(age):
            return pins_of((await credentials.load(member, "east")).authority) == pins_of(rotation.authority(age))

        assert await rotation.waits_for(Stage.SIGN) == "the agent of east has never reported which CAs it trusts"
        async with agent(fake.config, invited.arguments):
            await installed.wait_phase("east")
        invited.token.unlink()
        async with agent(fake.config, invited.arguments):
            await asyncio.sleep(3)
        await rotation.enter(Stage.TRUST)
        for stage, why in steps:
            assert await rotation.waits_for(stage) == (why and f"the agent of east {why}")
            async with agent(fake.config, invited.arguments):
                await installed.wait_phase("east")
                await until_equal(lambda stage=stage: rotation.waits_for(stage), "")
                await asyncio.sleep(3)
                async with seen_phases(installed) as phases:
                    await rotation.enter(stage)
                assert phases == {"Ready"}
                if stage in (Stage.DROP, Stage.START):
                    age = "new" if stage is Stage.DROP else "old"
                    await until(lambda age=age: knows_only(age), "the other CA is forgotten", timeout=70, interval=5)
                    await asyncio.sleep(3)

        async with agent(fake.config, invited.arguments):
            await installed.api.create(CONFIG_MAPS, config_map("later"))
            await until(lambda: get(member, CONFIG_MAPS, "later"), "the member gets an object")
