"""The leader converts the store once, before its controllers, and an upgrade refuses what it cannot convert."""

import asyncio
import json

import pytest

from cluster.api.resources import CONFIG_MAPS
from cluster.client.rest import get_or_none
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.version import VERSION
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.controller_manager.default_roles import CLUSTER_ROLES, DEFAULT_ROLES
from federation.errors import WrongInputError
from federation.host.lifecycle.new_defaults import find_changes, require_no_obstacle
from federation.membership.fleet import Fleet
from federation.upgrades import steps
from federation.upgrades.convert import convert_store
from federation.upgrades.store_version import StoreVersion, read_version, write_version
from tests.federations.simulated.stack import running_apiserver


@pytest.fixture
async def server(tmp_path):
    async with running_apiserver(tmp_path) as stack:
        yield stack


@pytest.mark.parametrize(
    ("record", "epochs", "expected"),
    [
        pytest.param(StoreVersion(), [None, None], ["0.4.0", "0.6.0"], id="on one machine"),
        pytest.param(StoreVersion("0.6.0"), [None], ["0.6.0"], id="from a known version"),
        pytest.param(StoreVersion(), [3, 4, 5], ["0.4.0", "0.6.0"], id="with new leaders"),
        pytest.param(StoreVersion(), [3, 5, 6], ["0.4.0", "0.6.0"] * 2, id="with an old leader in between"),
    ],
)
async def test_each_step_runs_once(server, monkeypatch, record, epochs, expected):
    converted = []

    def step(release):
        async def convert(_):
            converted.append(release)

        return steps.Step(release, [convert])

    monkeypatch.setattr(steps, "STEPS", [step("0.4.0"), step("0.6.0")])
    await write_version(server.api, record)
    for epoch in epochs:
        await convert_store(server.api, epoch)
    assert (converted, (await read_version(server.api)).version) == (expected, VERSION)


async def test_no_controller_runs_until_a_failed_conversion_has_succeeded(server, monkeypatch):
    is_repaired = False

    async def convert(_):
        if not is_repaired:
            raise ServiceUnavailable("a webhook is down")

    async def progress():
        await asyncio.sleep(30)
        role = await get_or_none(server.api, CLUSTER_ROLES, next(iter(DEFAULT_ROLES)))
        return (await read_version(server.api)).version, role is not None

    monkeypatch.setattr(steps, "STEPS", [steps.Step("0.6.0", [convert])])
    await server.start_manager()
    assert await progress() == ("", False)
    is_repaired = True
    assert await progress() == (VERSION, True)


async def test_an_unfinished_move_of_0_2_0_stops_the_upgrade(server):
    request = {"source": "east", "target": "west", "namespace": "shop", "withData": True}
    journal = {"metadata": {"name": "move-shop"}, "data": {"record": json.dumps({"id": "1", "request": request})}}
    await server.api.create(CONFIG_MAPS, journal, namespace=SYSTEM_NAMESPACE)
    with pytest.raises(WrongInputError, match=r"Finish it with `federate migrate move .*--to west --with-data`"):
        require_no_obstacle(await find_changes(Fleet(server.api, {}, {})))
