"""Each way in which an application could lose writes or start empty, in the simulated federation with real files."""

import asyncio
import base64
import dataclasses
from unittest import mock

import pytest

from cluster.api.resources import PODS, SECRETS
from cluster.data.kinds import CLAIMS, RESTORING, SCHEDULES
from cluster.machinery.objects import copy_object, name_of
from cluster.machinery.status_errors import Forbidden
from cluster.machinery.timestamps import parse_time
from federation.api.records.requests import DATA_IN, RESTORE_IN
from federation.api.resources import CLUSTERS, DATA_OPERATIONS, PROPAGATION_POLICIES
from federation.applications.fencing import answers
from federation.errors import FederateError, WrongInputError
from federation.host.retained import choose, choose_all, delete_retained
from federation.membership.join import join
from federation.membership.leave import HasDataError, expel, leave
from federation.membership.ownership.claim import Claim
from federation.membership.turns import TURN
from federation.recovery.run import overwrite
from federation.recovery.survey import survey
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.data_history import MOVED, POLICY
from tests.federations.simulated.data_nodes import POOL
from tests.federations.simulated.data_scenarios import scenario
from tests.federations.simulated.data_sites import CLAIM, FILE, NAME, NAMESPACE
from tests.federations.simulated.properties import BINDINGS
from tests.federations.simulated.stack import TENANT
from tests.federations.simulated.staged_application import put
from tests.federations.templates import STORAGE

pytestmark = pytest.mark.timeout(300)


def own_object(site, kind, name, **fields):
    metadata = {"name": name, "namespace": NAMESPACE}
    site.member.put(kind, {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, **fields})


@scenario(tunnel=False)
async def test_drill_loses_nothing_and_no_request_acts_twice(app, status):
    await app.annotate(DATA_IN, "east")
    status = await app.runs_in(app.east, status)
    await app.protected()
    for site in (app.north, app.west):  # the second source is in pull mode, without a tunnel
        await app.annotate(RESTORE_IN, site.name)
        status = await app.runs_in(site, status)
        assert (app.has_all_writes(site), status["lastRestore"]["lossless"], status["unmergedWrites"]) == (
            True,
            True,
            [],
        )
        unread = ["ClaimsNotChecked"] * (site is app.north)  # the federation would not notice the loss of its node
        await app.until(lambda now, unread=unread: [hold["reason"] for hold in now["holds"]] == unread)
    await app.protected()
    exported = (await app.api.list(DATA_OPERATIONS))["items"]
    await app.tenant.delete_collection(DATA_OPERATIONS, namespace=NAMESPACE)
    for key, value in ((DATA_IN, None), (DATA_IN, "east"), (RESTORE_IN, "north"), (DATA_IN, "east/again")):
        await app.annotate(key, value)
        await asyncio.sleep(1)
    assert "is healthy and has the current data" in (await app.held_by("OperationFailed"))["message"]
    for operation in exported:
        await app.tenant.create(
            DATA_OPERATIONS, {**operation, "metadata": {"name": name_of(operation), "namespace": NAMESPACE}}
        )
    await asyncio.sleep(5)
    assert [result for _, result in await app.results()] == ["Rejected"] * 4
    assert ((await app.status())["origin"], app.has_all_writes(app.west)) == (status["origin"], True)


@scenario()
async def test_drill_that_cannot_take_its_last_backup_starts_the_source_again(app, status):
    with pytest.raises(WrongInputError, match="no backup typo"):
        await app.operate("Restore", backup="typo")
    app.history.bucket.is_read_only = True
    with pytest.raises(FederateError, match="the last backup in east has failed"):
        await app.operate("Restore", to="west")
    await app.until(lambda _: app.east.has_database)
    assert ((await app.status())["origin"], app.has_all_writes(app.east)) == (status["origin"], True)


@scenario(has_probes=True)
async def test_application_that_answers_is_not_failed_over(app, status):
    await app.history.stop_api()
    assert (await app.held_by("ApplicationAnswers"))["command"] == ""
    await asyncio.sleep(60)
    assert (await app.status())["state"] == "Blocked"
    await app.history.reconnect()
    assert (await app.protected())["origin"] == status["origin"]
    assert (await app.results(), app.has_all_writes(app.east)) == ([("Failover", "Canceled")], True)

    await app.history.stop_api()
    await app.held_by("ApplicationAnswers")
    await app.operate("Restore")
    assert (await app.results())[1:] == [("Failover", "Canceled"), ("Restore", "Succeeded")]


@scenario()
async def test_lost_writes_are_stated_and_deleted_only_by_name(app, status):
    await app.history.cut_off()
    status = await app.until(lambda now: now["cluster"] == "west" and app.west.has_database)
    await asyncio.sleep(10)
    await app.history.stack.stop_manager()
    await app.history.stack.start_manager()
    await app.history.reconnect()
    status = await app.until(lambda now: now["unmergedWrites"][0]["until"])
    (kept,), loss = status["unmergedWrites"], status["lastRestore"]
    since, until = (parse_time(time).timestamp() for time in (loss["lostSince"], kept["until"]))
    lost = [write for write in app.history.writes if write.number not in app.west.volume]
    assert lost
    assert all(since <= write.time <= until + 1 and write.number in app.east.volume for write in lost)
    assert (kept["cluster"], kept["claims"], loss["lostSince"] <= loss["lastContact"] < loss["switchTime"]) == (
        "east",
        [CLAIM],
        True,
    )
    assert [condition["type"] for condition in app.east.claim()["status"]["conditions"]] == ["UnmergedWrites"]
    assert choose_all(await app.retained(app.east)) == []

    # The way back needs no lock and no writable repository, and keeps the marked claim under another name.
    await app.protected()
    app.history.bucket.abandon_lock()
    app.history.bucket.is_read_only = True
    await app.history.lose_power()
    await app.runs_in(app.east, status)
    status = await app.until(lambda now: now["unmergedWrites"][0]["claims"] not in ([], [CLAIM]))
    (name,), listed = status["unmergedWrites"][0]["claims"], await app.retained(app.east)
    assert ({write.number for write in lost} <= set(app.east.claims()[name]), choose_all(listed)) == (True, [])
    client, chosen = (
        app.history.commands.members["east"],
        choose(listed, [f"persistentvolumeclaims/{name}"], NAMESPACE, [CLAIMS]),
    )
    await delete_retained(client, chosen, dry_run=True)
    assert app.east.claim(name)
    await delete_retained(client, chosen)
    await app.until(lambda now: [kept["cluster"] for kept in now["unmergedWrites"]] == ["west"])


@scenario()
async def test_cluster_with_the_data_leaves_only_when_it_is_gone(app, status):
    for force in (False, True):
        with pytest.raises(HasDataError, match="--with-data"):
            await leave(app.api, "east", force=force)
    with pytest.raises(Forbidden, match="has the current data"):
        await app.api.delete(CLUSTERS, "east")
    await app.history.lose_power()
    await app.history.stack.wait_phase("east", phase="Unreachable")
    with pytest.raises(HasDataError, match="With --force"):
        await leave(app.api, "east")
    await leave(app.api, "east", force=True)
    await app.runs_in(app.west, status)
    assert app.west.volume[0] == 0
    await app.east.change(power=True)
    await join(app.api, "east", app.east.member.config)
    status = await app.until(lambda now: now["unmergedWrites"][0]["until"])
    assert (status["unmergedWrites"][0]["claims"], app.east.member.objects(STATEFUL_SETS)) == ([CLAIM], [])


@scenario()
async def test_lost_volume_is_restored_in_place_and_an_older_backup_can_be_named(app, status):
    await asyncio.sleep(25)
    first = app.history.data["backup"]["name"]
    await asyncio.sleep(25)
    app.east.destroy_volume()
    status = await app.runs_in(app.east, status)
    assert (app.east.volume[:40], await app.results()) == (tuple(range(40)), [("Failover", "Succeeded")])
    await app.protected()
    before = app.east.volume
    await app.operate("Restore", backup=first)
    status = await app.runs_in(app.east, status)
    assert (status["lastRestore"]["backup"], app.east.volume[0], 39 in app.east.volume) == (first, 0, False)
    kept = (await app.until(lambda now: now["unmergedWrites"] and now["unmergedWrites"][0]["until"]))["unmergedWrites"][
        0
    ]
    assert set(before) <= {n for name in kept["claims"] for n in app.east.claims()[name]}
    await app.protected()


@scenario()
async def test_application_does_not_start_on_the_claims_of_a_canceled_restore(app, status):
    first = app.history.data["backup"]["name"]
    await asyncio.sleep(25)
    app.history.bucket.full_nodes.add("east")
    spec = {"type": "Restore", "schedule": NAME, "replaces": [status["origin"]], "to": "east", "backup": first}
    await put(app.tenant, DATA_OPERATIONS, NAMESPACE, "back", spec=spec)
    await app.held_by("RestoreFailed")
    await app.tenant.delete(DATA_OPERATIONS, "back", namespace=NAMESPACE)
    app.history.bucket.full_nodes.clear()
    await app.runs_in(app.east, status)
    assert app.has_all_writes(app.east)


@scenario()
async def test_manifest_that_is_applied_after_a_move_changes_nothing(app, status):
    await app.annotate(DATA_IN, "east")
    status = await app.runs_in(app.east, status)
    await app.history.commands.command("east", "north", objects=MOVED).move()
    status = await app.runs_in(app.north, status)
    for value in (None, "east"):
        await app.annotate(DATA_IN, value)
        await asyncio.sleep(10)
    assert ((await app.protected())["origin"], app.has_all_writes(app.north)) == (status["origin"], True)
    assert (len(await app.results()) <= 2, (await app.status())["unmergedWrites"]) == (True, [])


@scenario()
async def test_restored_store_does_not_return_to_the_data_that_it_knows(app, status):
    await app.history.restore_store()
    await app.history.calm_down()
    status = await app.protected()
    assert (status["cluster"], [kept["cluster"] for kept in status["unmergedWrites"]]) == ("west", ["east"])


@scenario()
async def test_status_names_what_the_standbys_lack(app, status):
    claim = app.east.claim()
    app.east.member.put(CLAIMS, {**claim, "spec": {**claim["spec"], "storageClassName": "fast"}})
    assert "lacks StorageClass fast" in (await app.held_by("StandbyLacksStorageClass"))["message"]
    await app.tenant.delete(SECRETS, "repository", namespace=NAMESPACE)
    assert "lacks Secret repository" in (await app.held_by("StandbyLacksSecret"))["message"]


@scenario()
async def test_claim_of_a_forgotten_restore_does_not_become_the_current_data(app, status):
    await app.api.patch(PROPAGATION_POLICIES, NAME, {"spec": {"failover": {"data": None}}}, namespace=NAMESPACE)
    await asyncio.sleep(3)
    app.history.bucket.failing_schedules.add("east")
    claim = copy_object(app.east.claim())
    claim["metadata"].setdefault("annotations", {})[RESTORING] = "lost/backup"
    app.east.member.put(CLAIMS, claim)
    await app.api.patch(PROPAGATION_POLICIES, NAME, {"spec": POLICY}, namespace=NAMESPACE)
    await asyncio.sleep(3)
    status = await app.until(lambda now: now["state"] == "Blocked" and not app.east.has_database)
    assert status["holds"][0]["command"].startswith("federate data restore db -n shop --backup")


def empty(site):
    """Remove the application from a site, as the deletion of its namespace or a new cluster does."""
    site.destroy_volume()
    for kind in (STATEFUL_SETS, SCHEDULES, PODS, CLAIMS):
        for obj in site.member.objects(kind, NAMESPACE):
            site.nodes.delete(kind, obj)


@scenario()
async def test_workload_is_not_created_again_without_its_claims(app, status):
    await asyncio.sleep(12)
    empty(app.east)
    written = len(app.history.writes)
    await app.runs_in(app.east, status)
    assert app.east.volume[0] == 0
    assert {write.number for write in app.history.writes[written:]} <= set(app.east.volume), "it has run empty"


@scenario()
async def test_cluster_that_rejoins_empty_under_its_name_gets_a_restore(app, status):
    await app.api.patch(
        PROPAGATION_POLICIES,
        NAME,
        {"spec": {"placement": {"clusterAffinities": POLICY["placement"]["clusterAffinities"][:1]}}},
        namespace=NAMESPACE,
    )
    await app.history.cut_off()
    await app.held_by("NoStandby")
    await app.history.stack.wait_phase("east", phase="Unreachable")
    await leave(app.api, "east", force=True)
    empty(app.east)
    written = len(app.history.writes)
    await app.east.change(link=True)
    await join(app.api, "east", app.east.member.config)
    await app.runs_in(app.east, status)
    assert app.east.volume[0] == 0
    assert {write.number for write in app.history.writes[written:]} <= set(app.east.volume), "it has run empty"


@scenario()
async def test_new_federation_waits_for_a_choice(app, status):
    """The site with the data is lost with the federation. The new one gets the workloads before their policy."""
    history = app.history
    await history.lose_power()
    await history.agent.aclose()
    await history.stack.rebuild()
    await history.watch_placement()
    await join(app.api, "west", app.west.member.config, claim=Claim(take_over=True))
    await app.api.patch(CLUSTERS, "west", {"spec": {"nodePools": [POOL]}})
    manifests = history.manifests
    history.manifests = [(kind, manifest) for kind, manifest in manifests if kind == STATEFUL_SETS]
    await history.deploy()
    await asyncio.sleep(10)
    history.manifests = manifests
    await history.apply_manifests()
    await asyncio.sleep(5)
    await overwrite(app.api, await survey(app.api, {"west": history.commands.members["west"]}), prune=False)
    assert (await app.held_by("BackupsExist"))["command"] == "federate data restore db -n shop"
    assert (app.west.has_database, app.west.claim()) == (False, None)
    await app.annotate(RESTORE_IN, "west")
    await app.until(lambda _: app.west.has_database)
    assert app.west.volume[0] == 0
    status = await app.until(lambda now: [hold["reason"] for hold in now["holds"]] == ["NoStandby"])
    assert "east" in [kept["cluster"] for kept in status["unmergedWrites"]]


@scenario()
async def test_person_can_start_the_application_empty(app, status):
    with pytest.raises(WrongInputError, match="--waive last-writes"):
        await app.operate("Declare", to="west")
    await app.operate("Declare", to="west", waive=["LastWrites"])
    await app.runs_in(app.west, status)
    status = await app.protected()
    assert (0 in app.west.volume, status["unmergedWrites"][0]["cluster"]) == (False, "east")


@scenario()
async def test_damaged_backup_and_failing_standby_are_passed_over(app, status):
    await asyncio.sleep(25)
    await app.history.lose_power()
    last = [snapshot for snapshot in app.history.bucket.snapshots() if "record" in snapshot.tags][-1]
    name = next(tag for tag in last.tags if tag.startswith("name="))
    for snapshot in app.history.bucket.snapshots():
        snapshot.is_damaged = name in snapshot.tags and any(path.endswith(FILE) for path in snapshot.files)
    app.history.bucket.full_nodes.add("west")
    status = await app.runs_in(app.north, status)
    assert (app.north.volume[0], f"name={status['lastRestore']['backup']}" != name) == (0, True)


@scenario()
async def test_only_the_applications_claims_and_secrets_are_touched(app, status):
    for site in (app.east, app.west):
        own_object(site, SECRETS, "password", data={"word": base64.b64encode(site.name.encode()).decode()})
        own_object(site, CLAIMS, "cache", spec=dict(STORAGE))
    assert "cache" in (await app.held_by("OtherClaims"))["message"]
    await app.tenant.patch(SCHEDULES, NAME, {"spec": {"secrets": ["password"]}}, namespace=NAMESPACE)
    await asyncio.sleep(25)
    cache = app.west.claim("cache")["metadata"]["uid"]
    await app.history.lose_power()
    await app.runs_in(app.west, status)
    assert base64.b64decode(app.west.member.get(SECRETS, "password", NAMESPACE)["data"]["word"]) == b"east"
    assert (app.west.claim("cache")["metadata"]["uid"], app.history.data["backup"]["claims"]) == (cache, [CLAIM])


@scenario()
async def test_repository_secret_reaches_only_the_policys_clusters(app, status):
    def holders():
        return [name for name, site in app.history.sites.items() if site.member.get(SECRETS, "repository", NAMESPACE)]

    assert holders() == ["east", "west", "north"]
    spec = {
        "resourceSelectors": POLICY["resourceSelectors"][:3],
        "placement": {"clusterAffinities": POLICY["placement"]["clusterAffinities"][:2]},
    }
    await app.api.patch(PROPAGATION_POLICIES, NAME, {"spec": spec}, namespace=NAMESPACE)
    await app.until(lambda _: holders() == ["east", "west"])


@scenario()
async def test_requests_need_the_rights_that_they_use(app, status):
    spec = {"type": "Restore", "schedule": NAME, "replaces": ["earlier"]}
    await put(app.tenant, DATA_OPERATIONS, NAMESPACE, "first", spec=spec)
    with pytest.raises(Forbidden, match=r"only spec\.cancel, spec\.waive and spec\.force"):
        await app.tenant.patch(
            DATA_OPERATIONS, "first", {"spec": {"replaces": [status["origin"]]}}, namespace=NAMESPACE
        )
    with pytest.raises(Forbidden, match="cannot update clusters"):  # the label would hold a member's turn
        await app.tenant.patch(DATA_OPERATIONS, "first", {"metadata": {"labels": {TURN: "seen"}}}, namespace=NAMESPACE)
    kinds = [
        {"apiGroups": [kind.group], "resources": [kind.plural, f"{kind.plural}/status"], "verbs": ["*"]}
        for kind in (SCHEDULES, DATA_OPERATIONS)
    ]
    await put(app.api, dataclasses.replace(BINDINGS, plural="roles", kind="Role"), NAMESPACE, "schedules", rules=kinds)
    await app.api.delete(BINDINGS, TENANT, namespace=NAMESPACE)
    role = {"apiGroup": BINDINGS.group, "kind": "Role", "name": "schedules"}
    await put(app.api, BINDINGS, NAMESPACE, "schedules", roleRef=role, subjects=[{"kind": "User", "name": TENANT}])
    await asyncio.sleep(2)
    await app.annotate("example.com/note", "allowed")
    for request in (
        app.annotate(RESTORE_IN, "west"),
        app.annotate(DATA_IN, "west"),
        put(app.tenant, DATA_OPERATIONS, NAMESPACE, "second", spec=spec),
        app.tenant.patch(
            DATA_OPERATIONS, "first", {"status": {"result": None}}, namespace=NAMESPACE, subresource="status"
        ),
    ):
        with pytest.raises(Forbidden, match="acts on the data for the author"):
            await request


@scenario(fencing=True, has_probes=True)
async def test_stolen_cluster_that_still_answers_is_fenced_and_fails_over(app, status):
    with mock.patch.object(answers, "attempt", mock.AsyncMock(return_value="")):
        await expel(app.api, "east")
        await app.until(lambda now: now["cluster"] == "west" and app.west.has_database)
    assert not app.east.has_database
