"""The command of Hanse 0.2.0 is killed during a move, and an operation finishes the move or rolls it back."""

import asyncio
import contextlib
import importlib
import subprocess
import sys
import types
from pathlib import Path
from unittest import mock

import pytest
import pytest_asyncio

from cluster.api.resources import CONFIG_MAPS, NODES
from cluster.data.applications.selection import list_all
from cluster.data.copies.restic import process as restic
from cluster.data.kinds import SCHEDULES
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.requests import MOVING, STOPPED_IN
from federation.controllers.placement.volume_finder import VolumeFinder
from federation.errors import FederateError
from tests.federations.simulated.moved_database import OTHER, SETS, Killed, install, running_sites
from tests.integration.federation.members import get
from tests.long_runs import long_run

pytestmark = pytest.mark.asyncio(loop_scope="module")
RELEASED = "46a73a25"
PACKAGES = ("cluster", "federation")
MODULES = {
    "operation": "federation.migration.cutover.operation",
    "record": "federation.migration.cutover.record",
    "transfer": "federation.migration.cutover.transfer",
    "objects": "federation.migration.cutover.federated_objects",
    "restic": "cluster.data.copies.restic.process",
    "rest": "cluster.client.rest",
}


@pytest_asyncio.fixture(loop_scope="module")
async def sites(two_members, tmp_path):
    async with running_sites(two_members, tmp_path) as running:
        yield running


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    """The modules of the release, next to the current ones."""
    folder, root = tmp_path_factory.mktemp("released"), Path(__file__).parents[4]
    subprocess.run(["git", "archive", f"--output={folder}/source.tar", RELEASED, *PACKAGES], cwd=root, check=True)
    subprocess.run(["tar", "-xf", "source.tar"], cwd=folder, check=True)

    def unload():
        return {name: sys.modules.pop(name) for name in list(sys.modules) if name.partition(".")[0] in PACKAGES}

    current = unload()
    try:
        with mock.patch.object(sys, "path", [str(folder), *sys.path]):
            modules = {alias: importlib.import_module(name) for alias, name in MODULES.items()}
    finally:
        unload()
        sys.modules.update(current)
    assert modules["operation"].__file__.startswith(str(folder))
    return types.SimpleNamespace(**modules)


@contextlib.asynccontextmanager
async def released_command(released, sites, what, route, point):
    """Yield a command that dies at a point: after it has recorded a stage, or at a state within one."""
    journal = released.record.Journal
    write = journal.write

    def report(line):
        sites.lines.append(line)
        if point == "Started" and line.startswith("The application is ready"):
            raise Killed

    async def write_and_die(self, record):
        await write(self, record)
        if {"Returned": record.returned, "Ended": record.has_ended}.get(point, record.stage == point):
            raise Killed

    async def pause_failover(self):
        """The release waits for a message that its own controller manager wrote."""
        for schedule in self._schedules:
            await self._annotate(schedule, MOVING, self._record.id)
        await asyncio.sleep(2)

    async with contextlib.AsyncExitStack() as exits:
        clients = {"": sites.federation, **sites.members}
        clients = {
            name: await exits.enter_async_context(released.rest.ApiClient(client.config))
            for name, client in clients.items()
        }
        stand_in = {"pod_command": restic.pod_command, "DirectoryServer": restic.DirectoryServer}
        exits.enter_context(mock.patch.multiple(released.restic, **stand_in))
        exits.enter_context(mock.patch.object(journal, "write", write_and_die))
        exits.enter_context(mock.patch.object(released.objects.FederatedObjects, "pause_failover", pause_failover))
        # That release's controller placed a workload wherever its policy said.
        exits.enter_context(mock.patch.object(VolumeFinder, "_moved_to", return_value=set(route)))
        exits.enter_context(pytest.raises(Killed))
        request = released.record.Request(*route, sites.namespace, with_data=True, **what)
        transfer = released.transfer.Transfer(sites.folder)
        yield released.operation.Operation(clients[""], clients.get, request, transfer, 10, report)


async def leave_unfinished(released, sites, what, route, point):
    goes_back = point in ("Returning", "Returned", "Undoing")
    async with released_command(released, sites, what, route, "Started" if goes_back else point) as command:
        await command.move()
    await asyncio.sleep(1)
    if goes_back:
        async with released_command(released, sites, what, route, point) as command:
            await command.roll_back()


async def check_nothing_is_left(sites):
    assert await get(sites.federation, CONFIG_MAPS, f"move-{sites.namespace}", SYSTEM_NAMESPACE) is None
    for resource in (SETS, SCHEDULES):
        template = await get(sites.federation, resource, "db", sites.namespace) or {"metadata": {}}
        assert not {MOVING, STOPPED_IN} & {*(template["metadata"].get("annotations") or ())}


FORWARD = ("Clearing", "Preparing", "Copying", "Stopping", "Starting", "Started")
EVERY_HOW = ("federated", "namespace", "with standby")


@pytest.mark.parametrize(
    ("how", "finished", "undone"),
    [
        pytest.param("federated", ["Stopping"], ["Started"], id="two stages"),
        *(
            pytest.param(how, finished, undone, marks=long_run, id=f"{how}, {'finished' if finished else 'undone'}")
            for how in EVERY_HOW
            for finished, undone in (
                ((*FORWARD, "Finishing", "Ended"), ()),
                ((), (*FORWARD, "Returning", "Returned", "Undoing")),
            )
        ),
    ],
)
async def test_an_unfinished_move_is_finished_or_rolled_back(released, sites, how, finished, undone, caplog):
    what = await install(sites, how)
    for point in (*undone, *finished):
        route = sites.writer, OTHER[sites.writer]
        sites.lines.append(f"== {point}")
        await leave_unfinished(released, sites, what, route, point)
        with pytest.raises(FederateError, match="has an unfinished move"):
            await sites.command(*reversed(route), **what).move()

        command = sites.command(*route, **what)
        await (command.roll_back() if point in undone else command.move())

        await sites.check_runs_in(route[point not in undone])
        await check_nothing_is_left(sites)
    assert [record.message for record in caplog.records if record.exc_info and "operations" in record.name] == []


@contextlib.asynccontextmanager
async def cordoned(member):
    async def cordon(value):
        for node in await list_all(member, NODES):
            await member.patch(NODES, node["metadata"]["name"], {"spec": {"unschedulable": value}})

    await cordon(True)
    try:
        yield
    finally:
        await cordon(False)


@long_run
async def test_a_move_whose_application_never_starts_in_the_target_is_rolled_back(released, sites):
    what, route = await install(sites, "with standby"), ("east", "west")
    await leave_unfinished(released, sites, what, route, "Starting")
    async with cordoned(sites.members["west"]):
        async with released_command(released, sites, what, route, "Returning") as command:
            with pytest.raises(released.operation.FederateError, match="has not finished"):
                await command.move()
            await command.roll_back()

        await sites.command(*route, leave_data=True, **what).roll_back()

    await sites.check_runs_in("east")
    await check_nothing_is_left(sites)
