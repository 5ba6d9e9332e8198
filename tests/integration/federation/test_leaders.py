"""Only one controller manager is active, and another takes over when it is killed."""

import contextlib
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest

from cluster.api import resources
from cluster.client.rest import ApiClient
from federation.api.refs import placement_key
from federation.api.resources import CLUSTERS, PLACEMENTS
from tests.federations.simulated.placement import cluster, config_map, config_map_ref
from tests.integration.control_plane_processes import process
from tests.integration.federation.agents import LEASE, LEASES
from tests.integration.federation.members import get
from tests.integration.federation.processes import federation_apiserver
from tests.long_runs import long_run
from tests.waiting import until, until_passes

BRIEF = ("--leader-elect-lease-duration=6s", "--leader-elect-renew-deadline=5s", "--leader-elect-retry-period=0.5s")


@pytest.fixture
async def federation(tmp_path: Path) -> AsyncIterator[ApiClient]:
    with federation_apiserver(tmp_path / "federation") as endpoint:
        async with ApiClient.from_kubeconfig(endpoint.kubeconfig) as client:
            yield client


@long_run  # test_zone_leaders.py also kills a leader
async def test_standby_takes_over_when_the_leader_is_killed(federation: ApiClient, tmp_path: Path) -> None:
    async def is_placed(name: str) -> bool:
        key = placement_key(config_map_ref(name))
        found = await get(federation, PLACEMENTS, key.name, key.namespace)
        assert found is not None
        assert "east" in str(found["spec"].get("passedOver")), found
        return True

    async def holder() -> str:
        lease = await federation.get(LEASES, LEASE, namespace="federation-system")
        return str(lease["spec"].get("holderIdentity") or "")

    async def renew_time() -> str:
        return (await federation.get(LEASES, LEASE, namespace="federation-system"))["spec"]["renewTime"]

    async def is_renewed_after(earlier: str) -> bool:
        return await renew_time() > earlier

    await federation.create(CLUSTERS, cluster("east"))
    await federation.create(resources.CONFIG_MAPS, config_map("before"))
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(_manager(tmp_path, "first"))
        await until_passes(lambda: is_placed("before"), "the first one works", timeout=60)
        leader = await holder()
        standby = psutil.Process(stack.enter_context(_manager(tmp_path, "second")).pid)
        await until(lambda: any(tcp.raddr for tcp in standby.net_connections("tcp")), "the second one to connect")
        renewed = await renew_time()
        await until(lambda: is_renewed_after(renewed), "the lease to be renewed")
        assert await holder() == leader
        first.kill()
        await federation.create(resources.CONFIG_MAPS, config_map("after"))
        await until_passes(lambda: is_placed("after"), "the second one works", timeout=60)
        assert await holder() != leader


def _manager(folder: Path, name: str) -> "contextlib.AbstractContextManager[subprocess.Popen[bytes]]":
    return process(
        folder / f"{name}.log",
        sys.executable,
        "-m",
        "federation.controller_manager",
        f"--kubeconfig={folder / 'federation' / 'kubeconfig'}",
        *BRIEF,
    )
