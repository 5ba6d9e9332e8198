"""The members' side of `federate init --move`. The hosts are the same store at another port."""

import asyncio
import dataclasses
import json
import logging
from unittest import mock

import pytest

from cluster.api.resources import CONFIG_MAPS, LEASES
from cluster.client.rest import get_or_none
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTER_REMEDIES
from federation.errors import FederateError, WrongInputError
from federation.host.lifecycle.moving import checks
from federation.host.lifecycle.moving.members import REMEDY, prepare_members, resume_failovers
from federation.membership import agents
from tests.federations.simulated.installed import agent
from tests.federations.simulated.stack import real_member
from tests.integration.federation.members import config_map
from tests.ports import free_port
from tests.waiting import until

LEADER = {
    "apiVersion": "coordination.k8s.io/v1",
    "kind": "Lease",
    "metadata": {"name": "federation-controller-manager", "namespace": SYSTEM_NAMESPACE},
    "spec": {"holderIdentity": "host-1"},
}


@pytest.fixture
async def member(installed):
    await installed.start_manager("--multicluster-services=false", "--dns-zone=")
    async with real_member() as client, agent(client.config, (await installed.invite("one")).arguments):
        await installed.wait_phase("one")
        yield client


async def serve_at(installed, port, store_flag=""):
    """Stop the federation, and start its API server at the port."""
    await installed.stop()
    flags = [*installed.apiserver_flags(), f"--secure-port={port}", *filter(None, [store_flag])]
    installed.apiserver_flags = lambda: flags
    installed.config = dataclasses.replace(installed.config, servers=(f"https://127.0.0.1:{port}",))
    installed.tls_ports.add(port)
    await installed.api.use(installed.config)
    kubeconfig = json.loads(installed.home.kubeconfig.read_text())
    kubeconfig["clusters"][0]["cluster"]["server"] = installed.config.servers[0]
    installed.home.kubeconfig.write_text(json.dumps(kubeconfig))
    await installed.start_apiserver()


async def test_an_agent_follows_and_failovers_resume_once_the_hosts_lead(installed, member, tmp_path, caplog):
    caplog.set_level(logging.INFO)
    port, reported = free_port(), []
    hosts = dataclasses.replace(installed.config, servers=(f"https://127.0.0.1:{port}",))
    await checks.require_movable(installed.home)
    await prepare_members(installed.home, hosts, reported.append)
    assert not any("Warning" in line for line in reported)

    await serve_at(installed, port, f"--etcd-servers=embedded://{tmp_path}/empty.db")  # as after a reboot of the hosts
    await until(lambda: "cannot authenticate" in caplog.text, "the empty federation to reject the agent")
    await serve_at(installed, port, installed.store_flag)
    with pytest.raises(FederateError, match="no contact with one"):  # the stored phase is still Ready
        await resume_failovers(installed.home, reported.append)
    assert await get_or_none(installed.api, CLUSTER_REMEDIES, REMEDY)

    caplog.clear()
    await installed.start_manager()
    await installed.api.create(LEASES, LEADER)
    await resume_failovers(installed.home, reported.append)
    assert await get_or_none(installed.api, CLUSTER_REMEDIES, REMEDY) is None
    await installed.api.create(CONFIG_MAPS, config_map("later"))
    await until(lambda: get_or_none(member, CONFIG_MAPS, "later", "default"), "the agent to apply a new object")
    await asyncio.sleep(5)
    assert "cannot authenticate" not in caplog.text


async def test_an_agent_that_is_too_old_is_rejected(installed, member):
    with mock.patch.object(agents, "VERSION", "0.5.0"):
        await asyncio.sleep(10)
        with pytest.raises(WrongInputError) as rejection:
            await checks.require_movable(installed.home)

    assert "the agent of one runs a release of Hanse before" in rejection.value.why
