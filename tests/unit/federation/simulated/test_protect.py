"""`federate protect` in a whole simulated federation."""

import asyncio
import contextlib
import itertools
from unittest import mock

import pytest

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, SECRETS
from cluster.client.rest import get_or_none
from cluster.data.applications.carrying.table import LOCAL
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS, DEFINITIONS, SCHEDULES
from cluster.data.repositories import bucket
from cluster.machinery.objects import copy_object, labels_of, name_of
from cluster.machinery.status_errors import Forbidden
from federation.api.resources import CLUSTERS, PROPAGATION_POLICIES
from federation.applications.command.options import Options
from federation.errors import WrongInputError
from federation.placement.policies import EVERYTHING
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_history import MOVED, NAMES, POLICY, starting_application
from tests.federations.simulated.data_protection import (
    BUCKET,
    change_spec,
    helm_record,
    install,
    lasting_pods,
    protect,
    protector,
)
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.data_workloads import CRON_JOBS, DATABASE_DEFINITION, DATABASES
from tests.federations.simulated.staged_application import put
from tests.waiting import until

PROTECTED = f"Namespace {NAMESPACE} is Protected."
RECORD = helm_record("shop", [])
APPLICATION = [
    manifests.stateful_set(NAME),
    manifests.claim("files"),
    manifests.deployment("web", claims=["files"]),
    (SECRETS, RECORD),
]


class Killed(BaseException):
    pass


@contextlib.asynccontextmanager
async def two_sites(home, *objects):
    """The objects run only in east."""
    settings = {"names": NAMES[:2], "nodes": {"east": 1, "west": 1}, "pulls": False, "is_checked": False}
    async with starting_application(home, manifests=(), **settings) as history:
        await install(history, list(objects))
        yield history


async def versions(history):
    kinds = (PROPAGATION_POLICIES, SCHEDULES, SECRETS, STATEFUL_SETS)
    listed = [obj for kind in kinds for obj in await list_all(history.stack.api, kind, NAMESPACE)]
    return {(obj["kind"], name_of(obj)): (obj["metadata"].get("generation"), obj.get("data")) for obj in listed}


def clusters_with(history, kind, name):
    return [site.name for site in history.sites.values() if site.member.get(kind, name, NAMESPACE)]


async def test_a_dry_run_and_a_repetition_change_nothing_and_later_objects_are_covered(tmp_path):
    async with two_sites(tmp_path, *APPLICATION) as history:
        api, lines = history.stack.api, []
        preview = await (await protector(history, lines)).preview(Options(namespace=NAMESPACE, bucket=BUCKET))
        assert await versions(history) == {}
        assert [(claim["name"], claim["copy"]) for claim in preview["claims"]] == [
            ("data-db-0", "Backup"),
            ("files", "Backup"),
        ]
        assert "a database may not start from it" in preview["claims"][0]["message"]
        assert "secret" not in str([obj["spec"] for obj in preview["objects"]]).replace("secretName", "")

        assert (await protect(history, loss_seconds=90, check="true", check_from="deployment/web", seconds=0))[-1]
        schedule = await api.get(SCHEDULES, NAMESPACE, namespace=NAMESPACE)
        assert (schedule["spec"]["schedule"], schedule["spec"]["drill"]["check"]["image"]) == (
            "@every 30s",
            "registry.test/web:1",
        )
        await protect(history, bucket=None, check="test -e /", seconds=0)
        changed = (await api.get(SCHEDULES, NAMESPACE, namespace=NAMESPACE))["spec"]["drill"]["check"]
        assert changed == schedule["spec"]["drill"]["check"] | {"command": ["sh", "-ec", "test -e /"]}
        await change_spec(history, drill={"check": None})
        await api.patch(SCHEDULES, NAMESPACE, {"spec": {"retention": {"daily": 30}}}, namespace=NAMESPACE)
        assert (await protect(history, bucket=None))[-1] == PROTECTED
        before = await versions(history)
        assert (await protect(history, bucket=None))[-1] == PROTECTED
        assert await versions(history) == before
        assert (await api.get(SCHEDULES, NAMESPACE, namespace=NAMESPACE))["spec"]["retention"]["daily"] == 30

        history.manifests = [manifests.cron_job("mail"), (CONFIG_MAPS, {"metadata": {"name": "later"}})]
        await history.apply_manifests()
        await asyncio.sleep(10)
        assert clusters_with(history, CRON_JOBS, "mail") == ["east"]
        assert clusters_with(history, CONFIG_MAPS, "later") == ["east", "west"]

        await history.commands.command("east", "west", objects=MOVED).move()
        assert (await protect(history, bucket=None))[-1] == PROTECTED
        assert (clusters_with(history, CRON_JOBS, "mail"), clusters_with(history, DEPLOYMENTS, "web")) == (
            ["west"],
        ) * 2


async def test_it_continues_after_a_kill_at_any_write(tmp_path):
    async with two_sites(tmp_path, *APPLICATION) as history:
        api, before = history.stack.api, lasting_pods(history)
        request = api.request

        for limit in itertools.count(1):
            writes = itertools.count(1)

            async def mortal(method, *arguments, limit=limit, writes=writes, **options):
                if method != "GET" and not arguments[0].endswith("reviews") and next(writes) > limit:
                    raise Killed
                return await request(method, *arguments, **options)

            with mock.patch.object(api, "request", mortal), contextlib.suppress(Killed):
                await protect(history, seconds=0)
                break
            await asyncio.sleep(3)
            assert history.sites["west"].member.objects(STATEFUL_SETS, NAMESPACE) == []

        assert limit > 5
        assert (await protect(history))[-1] == PROTECTED
        assert lasting_pods(history) == before
        assert list(map(name_of, await list_all(api, PROPAGATION_POLICIES, NAMESPACE))) == [NAMESPACE]
        assert await get_or_none(api, SECRETS, name_of(RECORD), NAMESPACE)
        assert clusters_with(history, SECRETS, name_of(RECORD)) == []


async def test_a_removal_keeps_the_application_where_it_has_failed_over_and_can_be_undone(tmp_path):
    async with two_sites(tmp_path, *APPLICATION) as history:
        east, west = history.sites.values()
        await protect(history, loss_seconds=60)
        await east.change(power=False)
        await asyncio.sleep(150)
        await east.change(power=True)
        await asyncio.sleep(30)
        numbers, snapshots = west.volume, len(history.bucket.snapshots())
        assert numbers

        await (await protector(history, [])).remove(NAMESPACE, dry_run=False)
        await asyncio.sleep(120)

        assert (clusters_with(history, STATEFUL_SETS, NAME), clusters_with(history, SCHEDULES, NAMESPACE)) == (
            ["west"],
            [],
        )
        assert west.volume[: len(numbers)] == numbers
        assert len(west.volume) > len(numbers) + 100, "the database has kept running"
        assert len(history.bucket.snapshots()) >= snapshots
        lines = await protect(history)  # the namespace has a user, so its bucket is not the default
        assert (lines[0], lines[-1]) == (f"Namespace {NAMESPACE} runs in west, and fails over to east.", PROTECTED)
        assert not any("Generate" in line for line in lines)


async def test_an_operators_resource_is_taken_over_and_its_secret_stays_with_the_member(tmp_path):
    async with two_sites(tmp_path) as history:
        api, east = history.stack.api, history.sites["east"]
        for site in history.sites.values():
            site.member.put(DEFINITIONS, copy_object(DATABASE_DEFINITION))
        await install(history, [manifests.database(NAME)])
        await history.commands.members["east"].create(SECRETS, {"metadata": {"name": "key"}}, namespace=NAMESPACE)
        await asyncio.sleep(60)
        before = lasting_pods(history)

        lines = await protect(history)

        assert "  There is no drill, because it would not start Database db. --check adds one." in lines
        assert lines[-1] == PROTECTED
        assert lasting_pods(history) == before
        assert labels_of(await api.get(DEFINITIONS, DATABASES.qualified)) == {LOCAL: "true"}
        assert (await api.get(SCHEDULES, NAMESPACE, namespace=NAMESPACE))["spec"]["secrets"] == ["key"]
        assert await list_all(api, CLAIMS, NAMESPACE) == []
        await east.change(power=False)
        await asyncio.sleep(180)
        assert history.sites["west"].has_database
        assert "west" in clusters_with(history, SECRETS, "key")


async def test_what_cannot_be_protected_is_rejected_before_any_change(tmp_path):
    async with two_sites(tmp_path, *APPLICATION) as history:
        api = history.stack.api

        async def check(why, **options):
            before = await versions(history)
            with pytest.raises(WrongInputError, match=why):
                await protect(history, **options)
            assert await versions(history) == before

        await check("no bucket", bucket=None)
        await check("no member named north", standbys=["north"])
        await check("east runs the application", standbys=["east"])
        await check("runs in east, and not in west", cluster="west")
        await check("has no workload deployment/api", check="true", check_from="deployment/api")
        await check("--check needs --check-from or --check-image", check="true")
        await check("receiver webhook is invalid", receivers={"webhook": "no URL"})
        await check("does not propagate", namespace="kube-system")
        await check("not the name of a namespace", namespace="a/b")
        with mock.patch.object(bucket, "request", return_value=b"config"):
            await check("lacks its password")
        with mock.patch.object(bucket, "request", side_effect=bucket.BucketError("the keys are wrong", 403)):
            await check("the keys are wrong")
        await api.patch(CLUSTERS, "west", {"spec": {"taints": [{"key": "repair", "effect": "NoSchedule"}]}})
        await check("west is passed over: .*repair")
        await install(history, [manifests.deployment("other")], "west")
        await api.patch(CLUSTERS, "west", {"spec": {"taints": None}})
        await check("each have claims or their own workloads")
        await check("west has its own workloads", cluster="east")
        await history.commands.members["west"].delete(DEPLOYMENTS, "other", namespace=NAMESPACE)
        await put(api, PROPAGATION_POLICIES, NAMESPACE, "by-hand", spec=POLICY)
        await check("by-hand already fails over")


async def test_a_selector_of_all_kinds_needs_all_rights_and_leaves_the_namespace_alone(tmp_path):
    async with two_sites(tmp_path) as history:
        spec = {"resourceSelectors": [EVERYTHING], "placement": {"clusterAffinity": {"clusterNames": ["west"]}}}
        with pytest.raises(Forbidden, match="cannot update all resources"):
            await put(history.stack.tenant, PROPAGATION_POLICIES, NAMESPACE, "all", spec=spec)

        await put(history.stack.api, CONFIG_MAPS, NAMESPACE, "settings")
        await put(history.stack.api, PROPAGATION_POLICIES, NAMESPACE, "all", spec=spec)

        await until(lambda: clusters_with(history, CONFIG_MAPS, "settings") == ["west"], "the policy applies")
        assert history.sites["east"].member.get(NAMESPACES, NAMESPACE)
