"""While a tool keeps applying the same manifests, an application fails over, is restored and moves. Simulated."""

import asyncio
import contextlib

import pytest

from cluster.api.resources import PODS
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import annotations_of, copy_object, labels_of
from federation.api.records.requests import RESTORE_IN
from federation.api.resources import KIND_RULES
from federation.migration.promote import Refused
from tests.federations.simulated.data_applications import database, protected, stateful_set
from tests.federations.simulated.data_scenarios import scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.data_workloads import DATABASES, PAUSED

pytestmark = pytest.mark.timeout(900)
TARGET = {"group": DATABASES.group, "kind": DATABASES.kind}
RULE = KIND_RULES, {"spec": {"target": TARGET, "stop": {"annotation": PAUSED, "value": "on"}}}
SITES = {"names": ("east", "west"), "nodes": {"east": 1, "west": 1}, "pulls": False}


@contextlib.asynccontextmanager
async def gitops(app):
    """Apply the manifests every few seconds without force, and require that this changes nothing."""

    def content(obj):
        return obj.get("spec"), obj.get("data"), labels_of(obj), annotations_of(obj)

    async def sync():
        for kind, manifest in app.history.manifests:
            namespace = NAMESPACE * kind.namespaced
            metadata = {"name": NAME, **manifest.get("metadata", {})}
            wanted = {"apiVersion": kind.api_version, "kind": kind.kind, **manifest, "metadata": metadata}
            live = await app.api.get(kind, metadata["name"], namespace=namespace)
            options = {"namespace": namespace, "patch_type": "apply", "field_manager": "history"}
            assert content(await app.api.patch(kind, metadata["name"], wanted, **options)) == content(live)

    async def repeat():
        while True:
            await sync()
            await asyncio.sleep(7)

    async with asyncio.TaskGroup() as tasks:
        repeating = tasks.create_task(repeat())
        yield
        await asyncio.sleep(30)
        repeating.cancel()


@scenario(manifests=protected(stateful_set(NAME)), **SITES)
async def test_applying_again_undoes_no_request_failover_or_move(app, before):
    kind, schedule = app.history.manifests[-1]
    assert kind == SCHEDULES
    requesting = copy_object(schedule) | {"metadata": {"annotations": {RESTORE_IN: "west"}}}
    app.history.manifests = [*app.history.manifests[:-1], (kind, requesting)]
    await app.history.apply_manifests()

    async with gitops(app):
        await app.runs_in(app.west, before)
        before = await app.protected()
        await app.west.change(power=False)
        await app.runs_in(app.east, before)
        await app.west.change(power=True)
        await app.until(lambda _: not app.west.member.objects(PODS, NAMESPACE))
        assert (await app.protected())["cluster"] == "east"
        await app.history.commands.command("east", "west", objects=(f"statefulsets.apps/{NAME}",), seconds=60).move()

    assert (await app.protected())["cluster"] == "west"
    assert await app.results() == [(kind, "Succeeded") for kind in ("Restore", "Failover", "Move")]


@scenario(manifests=[RULE, *protected(database(NAME))], **SITES)
async def test_a_rule_stops_an_operators_pods_for_a_switchover_and_a_restore_in_place(app, before):
    async with gitops(app):
        with pytest.raises(Refused, match=r"claim data-db-0 of Database db would not move: use `federate data restore"):
            await app.history.commands.command("east", "west", objects=(f"{DATABASES.qualified}/{NAME}",)).move()

        backup = app.east.member.get(SCHEDULES, NAME, NAMESPACE)["status"]["lastBackup"]["name"]
        await asyncio.sleep(10)
        written = app.east.volume
        await app.operate("Restore", backup=backup)

        assert written[-1] not in app.east.volume
        owner = app.east.member.get(DATABASES, NAME, NAMESPACE)
        assert PAUSED not in annotations_of(owner)
        assert [each["uid"] for each in app.east.claim()["metadata"]["ownerReferences"]] == [owner["metadata"]["uid"]]

        await app.protected()
        await app.operate("Restore", to="west")

    assert app.west.has_database
    assert app.west.volume[: len(app.east.volume)] == app.east.volume
