"""Members that enforce `baseline` by default: the command in a refusal works, and only for an administrator."""

import asyncio
import re

import pytest
import pytest_asyncio

from cluster.api.pod_security import ALLOW_PRIVILEGED, ENFORCE, label_command, level_of
from cluster.api.resources import DEPLOYMENTS, EVENTS, NAMESPACES, PODS, named
from cluster.data.applications.carrying.table import RBAC
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import Forbidden
from federation.applications.state.reading import read_data_state
from federation.migration.promote import Refused
from inventory.load import load_cluster
from inventory.settings.control_plane import apiserver_files
from tests.federations.simulated.moved_database import SETS, install, running_sites
from tests.federations.simulated.objects import Objects, TwoMembers
from tests.federations.simulated.stack import TENANT, running_apiserver
from tests.integration.federation.members import deployment
from tests.long_runs import long_run
from tests.waiting import until, until_equal

pytestmark = [pytest.mark.asyncio(loop_scope="module"), long_run]
HOST_PID = {"spec": {"template": {"spec": {"hostPID": True}}}}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def two_members(tmp_path_factory):
    """The members have the admission file of a default inventory."""
    folder = tmp_path_factory.mktemp("federation")
    files = apiserver_files(load_cluster("hosts: [{name: one, address: 192.0.2.1}]", "hosts.yaml"))
    (folder / "admission.yaml").write_text(next(file.content for file in files if "admission" in file.path))
    flags = (f"--admission-control-config-file={folder}/admission.yaml",)
    async with running_apiserver(folder) as running:
        members = await running.add_real_members("east", "west", hollow_nodes=1, apiserver_flags=flags)
        yield TwoMembers(*map(Objects, (running.api, running.tenant, members["east"], members["west"])))


@pytest_asyncio.fixture(loop_scope="module")
async def sites(two_members, tmp_path):
    async with running_sites(two_members, tmp_path) as running:
        yield running


def agent(namespace):
    obj = deployment("agent", namespace)
    obj["spec"]["template"]["spec"]["hostPID"] = True
    return obj


def override(kind, name, **spec):
    return {"apiVersion": "federation.hanse.io/v1beta1", "kind": kind, "metadata": {"name": name}, "spec": spec}


async def run_label_command(objects, text):
    name, key, value = re.search(r"kubectl label --overwrite namespace (\S+) (\S+)=(\w+)", text).groups()
    await objects.patch(NAMESPACES, name, {"metadata": {"labels": {key: value}}})


async def levels(namespace, *members):
    return [level_of(await member.get(NAMESPACES, namespace)) for member in members]


@pytest.mark.parametrize("name", ["default", "agents"])
async def test_command_in_the_warning_starts_the_pods_in_every_member(two_members, name):
    api, _, east, west = two_members if name == "default" else await two_members.new_namespace(name)

    warning = (await api.put(agent(name))).warnings
    await asyncio.sleep(300)  # the controllers have reached their longest backoff

    assert 'would violate PodSecurity \\"baseline:latest\\": host namespaces (hostPID=true). To allow' in warning
    assert any(event["message"].endswith(label_command(name)) for event in await api.items(EVENTS))
    assert await api.names(PODS) == []

    await run_label_command(api, warning)
    await asyncio.sleep(5)

    assert [len(await member.names(PODS)) for member in (east, west)] == [1, 1]
    assert "PodSecurity" not in (await api.put(agent(name))).warnings
    await api.delete(DEPLOYMENTS, "agent")
    await api.patch(NAMESPACES, name, {"metadata": {"labels": {ENFORCE: None}}})
    await until_equal(lambda: levels(name, east, west), ["", ""])


async def test_default_namespace_keeps_a_members_own_level_and_the_allowed_clusters(two_members):
    api, _, east, west = two_members
    allowed = "federation.hanse.io/allowed-clusters"
    await east.patch(NAMESPACES, "default", {"metadata": {"labels": {ENFORCE: "restricted"}}})
    await api.annotate(NAMESPACES, "default", allowed, "east")

    await api.patch(NAMESPACES, "default", ALLOW_PRIVILEGED)
    await asyncio.sleep(5)
    assert await levels("default", east, west) == ["restricted", ""]
    await api.annotate(NAMESPACES, "default", allowed, None)
    await until_equal(lambda: levels("default", east, west), ["restricted", "privileged"])

    await api.patch(NAMESPACES, "default", {"metadata": {"labels": {ENFORCE: None}}})
    await until_equal(lambda: levels("default", east, west), ["restricted", ""])
    await east.patch(NAMESPACES, "default", {"metadata": {"labels": {ENFORCE: None}}})


async def test_tenant_cannot_raise_the_level(two_members):
    api, team, east, west = await two_members.new_namespace("team")
    role, subjects = {"kind": "ClusterRole", "name": "admin"}, [{"kind": "User", "name": TENANT}]
    await api.client.create(
        named(f"rolebindings.{RBAC}"),
        {"metadata": {"name": "team", "namespace": "team"}, "roleRef": role, "subjects": subjects},
    )
    await until(lambda: team.client.list(DEPLOYMENTS, namespace="team"), "permissions", ignore=(Forbidden,))
    rules = [{"overriders": {"labels": [{"operator": "add", "value": {ENFORCE: "privileged"}}]}}]
    await team.put(agent("team"))

    with pytest.raises(Forbidden):
        await team.patch(NAMESPACES, "team", ALLOW_PRIVILEGED)
    pod = {"metadata": {"name": "direct"}, "spec": agent("team")["spec"]["template"]["spec"]}
    with pytest.raises(Forbidden, match="violates PodSecurity"):
        await team.client.create(PODS, pod, namespace="team")
    await team.put(override("OverridePolicy", "everything", overrideRules=rules))
    for kind in ("OverridePolicy", "ClusterOverridePolicy"):
        selectors = [{"apiVersion": "v1", "kind": "Namespace"}]
        await team.try_put(override(kind, "raise", resourceSelectors=selectors, overrideRules=rules))
    await asyncio.sleep(30)

    assert await levels("team", api, east, west) == ["", "", ""]
    assert await api.names(PODS) == []
    await api.delete(DEPLOYMENTS, "agent")


async def test_standby_without_the_members_label_names_the_command_for_the_federation(two_members, sites):
    what = await install(sites, "with standby")

    async def refusals():
        state = await read_data_state(sites.federation, Key(sites.namespace, "db"))
        return [hold for hold in state.holds if hold.reason == "StandbyCannotStart"]

    await two_members.east.patch(NAMESPACES, sites.namespace, ALLOW_PRIVILEGED)  # as its upgrade does
    await sites.federation.patch(SETS, "db", HOST_PID, namespace=sites.namespace)
    await asyncio.sleep(60)
    [hold] = await refusals()
    assert await levels(sites.namespace, two_members.east, two_members.west) == ["privileged", ""]

    await run_label_command(two_members.api, hold.command)
    await asyncio.sleep(30)

    assert await refusals() == []
    await sites.command("east", "west", **what).move()
    await until(lambda: sites.writer == "west", "the database runs in west")


@pytest.mark.parametrize("target_has_namespace", [False, True])
async def test_privileged_move_gives_the_target_the_level(two_members, sites, target_has_namespace):
    east, west = sites.members.values()
    await sites.install(east)
    await east.patch(NAMESPACES, sites.namespace, ALLOW_PRIVILEGED)
    await east.patch(SETS, "db", HOST_PID, namespace=sites.namespace)
    await asyncio.sleep(60)
    await east.patch(NAMESPACES, sites.namespace, {"metadata": {"labels": {ENFORCE: None}}})  # as in k3s
    if target_has_namespace:
        await west.create(NAMESPACES, {"metadata": {"name": sites.namespace}})
    with pytest.raises(Refused, match="use --privileged"):
        await sites.command("east", "west").move()

    await sites.command("east", "west", privileged=True).move()

    await until(lambda: sites.writer == "west", "the database runs in west")
    assert (await west.get(PODS, "db-0", namespace=sites.namespace))["spec"]["hostPID"]
