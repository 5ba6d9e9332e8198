"""The leader converts the store once, before its controllers, and an upgrade refuses what it cannot convert."""

import asyncio
import json

import pytest

from cluster.api.resources import CONFIG_MAPS, SECRETS
from cluster.client.rest import get_or_none
from cluster.data.deletions.entries import Role
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.version import VERSION
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import PLACEMENTS, placement_name
from federation.applications.operations.deletions.record import Application, Entry, entry_secret
from federation.applications.state.reading import read_data_state, read_schedule_placement
from federation.controller_manager.default_roles import CLUSTER_ROLES, DEFAULT_ROLES
from federation.errors import WrongInputError
from federation.host.lifecycle.new_defaults import find_changes, require_no_obstacle
from federation.membership.fleet import Fleet
from federation.upgrades import steps
from federation.upgrades.convert import convert_store
from federation.upgrades.store_version import StoreVersion, read_version, write_version
from tests.federations.simulated.stack import forget_version, running_apiserver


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


async def test_the_state_of_0_4_0_learns_of_its_kept_deletion_and_moves_to_a_protected_application(server):
    api, schedule = server.api, Key("default", "db")
    backup = {"name": "noon", "time": "2026-01-01T12:00:00Z", "contents": {"files": "1", "logs": "2"}}
    data = {"cluster": "east", "origin": "east-1", "serial": 3, "backup": backup}
    template = {"apiVersion": SCHEDULES.api_version, "kind": SCHEDULES.kind, "namespace": "default", "name": "db"}
    spec = {"template": template, "data": data | {"holds": [{"reason": "MoveUnfinished", "message": ""}]}}
    name = placement_name(SCHEDULES.group, SCHEDULES.kind, "db")
    await api.create(PLACEMENTS, {"metadata": {"name": name}, "spec": spec}, namespace="default")
    claim = ("u", "v1", CLAIMS.kind, CLAIMS.plural, "files", "default", "n", backup["time"], Role.DATA)
    entry = Entry(*claim, applications=(Application("db", 60, origin="east-1"),), destroys=("files",))
    await api.create(SECRETS, entry_secret(entry, {}))

    await convert_store(api, None)
    state = await read_data_state(api, schedule)

    assert (state.cluster, state.serial, state.backup.name, state.holds) == ("east", 3, "noon", ())
    assert [(each.name, each.contents) for each in state.deleted] == [("files", "1")]
    placement = await read_schedule_placement(api, schedule)
    assert placement["spec"]["data"].keys() == {"cluster", "origin", "since", "application"}
    await forget_version(api)
    await convert_store(api, None)
    assert (await read_schedule_placement(api, schedule), await read_data_state(api, schedule)) == (placement, state)
