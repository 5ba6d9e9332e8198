"""A workload with claims starts neither on empty claims nor on older ones, and the federation says why it waits."""

import asyncio
import shlex

import pytest

from cluster.api import resources
from cluster.clock import utc_now
from federation.api.refs import Ref
from federation.api.resources import CLUSTERS, PLACEMENTS, PROPAGATION_POLICIES
from federation.host.rebalance import rebalance
from federation.problems.find import Observed, find_problems
from tests.federations.simulated.placement import (
    Federation,
    cluster,
    deployment,
    deployment_ref,
    federation as federation,
    only,
    parts,
    policy,
)
from tests.federations.templates import DEFINITIONS, STORAGE, stateful_set, widget_definition

SETS, CLAIMS = resources.named("statefulsets.apps"), resources.named("persistentvolumeclaims")
CRON_JOBS = resources.named("cronjobs.batch")
DB, WIKI = Ref("apps", "StatefulSet", "default", "db"), deployment_ref("wiki")
BACKUP = Ref("batch", "CronJob", "default", "backup")
LONG_AGO = "2020-01-01T00:00:00Z"


def mounting(*claims):
    return [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims]


class Sites:
    def __init__(self, federation: Federation):
        self.federation, self.client = federation, federation.client
        self.has_failing_pods = False

    async def join(self, name, uid=""):
        member = cluster(name)
        member["spec"]["uid"] = uid or name
        await self.client.create(CLUSTERS, member)
        await self.federation.set_status(name, phase="Ready")

    async def runs(self, ref):
        """Return the replicas or the ordinals in each cluster, once the members have done what they were asked."""
        for _ in range(8):
            await asyncio.sleep(3)
            if (placement := await self.federation.placement(ref)) is None:
                continue
            spec = placement["spec"]
            reports = {each["cluster"]: {"state": "Gone", "uid": each["uid"]} for each in spec.get("tombstones") or ()}
            for each in spec.get("clusters") or ():
                count = each.get("replicas", 1)
                status = {"replicas": count, "readyReplicas": 0 if self.has_failing_pods else count}
                reports[each["name"]] = {"state": "Applied", "uid": spec["template"]["uid"], "status": status}
            await self.federation.report(ref, reports)
        return {
            each["name"]: each.get("replicas")
            if ref != DB or "ordinalStart" not in each
            else list(range(each["ordinalStart"], each["ordinalStart"] + each["replicas"]))
            for each in spec.get("clusters") or ()
            if each.get("replicas") != 0
        }

    async def create_db(self, replicas):
        database = stateful_set("db", replicas)
        del database["spec"]["persistentVolumeClaimRetentionPolicy"]
        await self.client.create(SETS, database)
        return await self.runs(DB)

    async def create_wiki(self, replicas=2, name="wiki", claim="pages"):
        await self.client.apply(
            CLAIMS,
            {
                "apiVersion": "v1",
                "kind": CLAIMS.kind,
                "metadata": {"name": claim, "namespace": "default"},
                "spec": STORAGE,
            },
            field_manager="test",
        )
        await self.client.create(resources.DEPLOYMENTS, deployment(name, replicas, volumes=mounting(claim)))
        return await self.runs(deployment_ref(name))

    async def create_backup(self):
        pod = deployment("backup", restartPolicy="Never", volumes=mounting("pages"))["spec"]["template"]
        spec = {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": pod}}}
        await self.client.create(CRON_JOBS, {"metadata": {"name": "backup"}, "spec": spec}, namespace="default")
        return await self.runs(BACKUP)

    async def place(self, placement, **spec):
        await self.client.apply(PROPAGATION_POLICIES, policy("all", "*", "*", placement, **spec), field_manager="test")

    async def scale(self, resource, ref, replicas):
        await self.client.patch(resource, ref.name, {"spec": {"replicas": replicas}}, namespace="default")
        return await self.runs(ref)

    async def waits(self):
        placements = (await self.client.list(PLACEMENTS))["items"]
        found = find_problems(Observed((), placements, (), ()), utc_now())
        return [problem for problem in found if problem.reason in ("DataUnreachable", "DataCannotMove", "DataDivided")]

    async def recover(self, name):
        await self.federation.set_status(name, phase="Ready", conditions=None)
        await asyncio.sleep(70)


@pytest.fixture
async def sites(federation: Federation) -> Sites:
    sites = Sites(federation)
    for name in ("east", "west"):
        await sites.join(name)
    await federation.start()
    return sites


@pytest.fixture(params=["db", "wiki"])
async def application(request, sites):
    """A workload whose data is in one cluster: its resource, its reference, that cluster, and the other one."""
    [home] = await (sites.create_db(1) if request.param == "db" else sites.create_wiki())
    [other] = {"east", "west"} - {home}
    return (SETS, DB, home, other) if request.param == "db" else (resources.DEPLOYMENTS, WIKI, home, other)


async def test_it_waits_for_a_lost_site_until_a_person_gives_the_data_up_and_then_never_returns(sites, application):
    resource, ref, home, other = application
    assert await sites.waits() == []

    await sites.federation.lose(home, LONG_AGO)
    assert list(await sites.runs(ref)) == [home]
    [wait] = await sites.waits()
    assert (wait.reason, wait.severity) == ("DataUnreachable", "critical")
    assert (
        f"waits for its data in {home} (lost for longer than is tolerated), and does not start in {other}"
        in wait.message
    )
    assert wait.command == f"federate rebalance {ref.kind.lower()}/{ref.name} --namespace default --leave-data"

    await rebalance(sites.client, [(resource, ref.name)], "default", 10)
    assert list(await sites.runs(ref)) == [home]
    await rebalance(sites.client, [(resource, ref.name)], "default", 10, leave_data=True)
    assert list(await sites.runs(ref)) == [other]
    await sites.recover(home)
    await rebalance(sites.client, [(resource, ref.name)], "default", 10)
    assert (list(await sites.runs(ref)), await sites.waits()) == ([other], [])


async def _taint(sites, home, other):
    await sites.federation.patch_cluster(home, {"spec": {"taints": [{"key": "drain", "effect": "NoExecute"}]}})


async def _deselect(sites, home, other):
    await sites.place(only(other))


async def _reweigh(sites, home, other):
    weights = [{"clusters": {"clusterNames": [other]}, "weight": 1}]
    await sites.place({"replicaScheduling": {"weights": weights, "rebalance": True}})


async def _fail_pods(sites, home, other):
    await sites.place({}, failover={"unreadySeconds": 5})
    sites.has_failing_pods = True


@pytest.mark.parametrize("cause", [_taint, _deselect, _reweigh, _fail_pods])
async def test_it_keeps_running_where_its_data_is_and_the_status_has_the_move(sites, application, cause):
    _, ref, home, other = application
    before = await sites.runs(ref)

    await cause(sites, home, other)

    assert await sites.runs(ref) == before
    [wait] = await sites.waits()
    assert (wait.reason, wait.severity) == ("DataCannotMove", "warning")
    assert shlex.split(wait.command) == [
        *("federate", "migrate", "move", f"{ref.kind.lower()}/{ref.name}", "--namespace", "default"),
        *("--from", home, "--to", other, "--with-data"),
    ]


async def test_it_starts_nowhere_after_its_cluster_has_left_and_not_in_a_new_one_with_that_name(sites, application):
    _, ref, home, _ = application
    await sites.client.delete(CLUSTERS, home)
    assert await sites.runs(ref) == {}
    assert [wait.reason for wait in await sites.waits()] == ["DataUnreachable"]

    await sites.join(home, uid="rebuilt")
    assert await sites.runs(ref) == {}
    await sites.client.delete(CLUSTERS, home)
    await sites.join(home)
    assert (list(await sites.runs(ref)), await sites.waits()) == ([home], [])


async def test_it_leaves_a_cluster_that_its_namespace_forbids_and_starts_in_no_other(sites, application):
    _, ref, _, other = application
    allowed = {"metadata": {"annotations": {"federation.hanse.io/allowed-clusters": other}}}
    await sites.client.patch(resources.NAMESPACES, "default", allowed)
    assert await sites.runs(ref) == {}
    assert [wait.severity for wait in await sites.waits()] == ["critical"]


async def test_it_finds_its_data_after_a_scale_to_zero_and_after_it_was_installed_again(sites, application):
    resource, ref, home, other = application
    await sites.place(only(other))
    await rebalance(sites.client, [(resource, ref.name)], "default", 10, leave_data=True)
    assert list(await sites.runs(ref)) == [other]
    await sites.place({})

    assert await sites.scale(resource, ref, 0) == {}
    await sites.federation.stop()
    await sites.federation.start()
    assert list(await sites.scale(resource, ref, 1)) == [other]

    await sites.client.delete(resource, ref.name, namespace="default")
    await sites.runs(ref)
    assert list(await (sites.create_db(1) if ref == DB else sites.create_wiki())) == [other], f"not in {home}"


async def test_each_ordinal_stays_with_its_claim(sites):
    first = await sites.create_db(4)
    assert sorted(first.values()) == [[0, 1], [2, 3]]
    await sites.join("north")
    await rebalance(sites.client, [(SETS, "db")], "default", 10)
    assert await sites.runs(DB) == first

    await sites.scale(SETS, DB, 1)
    grown = await sites.scale(SETS, DB, 6)
    assert sorted(ordinal for ordinals in grown.values() for ordinal in ordinals) == list(range(6))
    assert all(grown[name][:2] == ordinals for name, ordinals in first.items())
    assert await sites.waits() == []

    await sites.place({"replicaScheduling": {"mode": "Duplicated"}})
    assert await sites.runs(DB) == grown
    await sites.place({})
    await sites.federation.lose("east", LONG_AGO)
    assert await sites.runs(DB) == grown
    assert [wait.reason for wait in await sites.waits()] == ["DataUnreachable"]


async def test_workloads_that_share_a_claim_and_their_autoscaler_run_in_one_cluster(sites):
    [home] = await sites.create_wiki(4)
    await sites.join("north")
    assert list(await sites.create_backup()) == [home]
    for name in ("worker", "indexer", "mailer"):
        assert await sites.create_wiki(3, name) == {home: 3}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "wiki"}
    autoscaler = {"metadata": {"name": "wiki"}, "spec": {"scaleTargetRef": target, "maxReplicas": 9}}
    await sites.client.create(resources.named("horizontalpodautoscalers.autoscaling"), autoscaler, namespace="default")

    assert await sites.runs(Ref("autoscaling", "HorizontalPodAutoscaler", "default", "wiki")) == {home: 9}
    assert list(await sites.runs(WIKI)) == list(await sites.runs(Ref("", CLAIMS.kind, "default", "pages"))) == [home]
    assert await sites.waits() == []


async def test_a_stateful_set_and_another_user_of_one_of_its_claims_meet_whichever_comes_first(sites):
    pin = policy("import", "Deployment", "apps/v1", {}, select={"name": "import"})
    for home in ("east", "west"):
        await sites.client.apply(
            PROPAGATION_POLICIES, {**pin, "spec": {**pin["spec"], "placement": only(home)}}, field_manager="test"
        )
        await sites.create_wiki(1, "import", claim=f"data-{home}-0")
        await sites.client.delete(resources.DEPLOYMENTS, "import", namespace="default")
        await sites.client.create(SETS, stateful_set(home, 1))
        assert await sites.runs(DB._replace(name=home)) == {home: 1}

    for home, [ordinal] in (await sites.create_db(2)).items():
        reader = deployment(f"reader-{ordinal}", 2, volumes=mounting(f"data-db-{ordinal}"))
        await sites.client.create(resources.DEPLOYMENTS, reader)
        assert await sites.runs(deployment_ref(f"reader-{ordinal}")) == {home: 2}
    assert await sites.waits() == []


async def test_a_workload_is_not_updated_to_mount_a_claim_whose_data_is_elsewhere(sites):
    for name, home in (("wiki", "east"), ("import", "west")):
        pin = policy(name, "Deployment", "apps/v1", only(home), select={"name": name})
        await sites.federation.create(PROPAGATION_POLICIES, pin)
        await sites.create_wiki(1, name, claim=name)
    patch = {"spec": {"template": {"spec": {"volumes": mounting("wiki", "import")}}}}
    await sites.client.patch(resources.DEPLOYMENTS, "wiki", patch, namespace="default")

    assert await sites.runs(WIKI) == {"east": 1}
    assert (await sites.federation.placed(WIKI))["spec"]["suspended"]
    [wait] = await sites.waits()
    assert "(import in west; wiki in east)" in wait.message


async def test_a_policy_that_is_applied_just_after_the_workload_decides_where_it_starts(sites):
    for home in ("east", "west"):
        await sites.client.create(SETS, stateful_set(home, 2))
        await asyncio.sleep(1)
        pin = policy(home, "StatefulSet", "apps/v1", only(home), select={"name": home})
        await sites.federation.create(PROPAGATION_POLICIES, pin)
        assert parts(await sites.federation.placed(DB._replace(name=home))) == {home: 2}


@pytest.mark.parametrize(("volumes", "returns"), [("AllowEmpty", False), ("AllowAny", True)])
async def test_a_policy_accepts_empty_claims_or_older_ones_too(sites, application, volumes, returns):
    _, ref, home, other = application
    groups = [{"affinityName": name, "clusterNames": [name]} for name in (home, other)]
    await sites.place({"clusterAffinities": groups, "volumes": volumes})

    await sites.federation.lose(home, LONG_AGO)
    assert list(await sites.runs(ref)) == [other]
    await sites.recover(home)
    assert (list(await sites.runs(ref)), await sites.waits()) == ([home if returns else other], [])
    await sites.federation.lose(other, LONG_AGO)
    assert list(await sites.runs(ref)) == [home if returns else other]
    assert len(await sites.waits()) == (not returns)


async def test_ephemeral_volumes_hold_nothing_back(sites):
    scratch = [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": STORAGE}}}]
    await sites.client.create(resources.DEPLOYMENTS, deployment("wiki", 2, volumes=scratch))
    assert await sites.runs(WIKI) == {"east": 1, "west": 1}
    await sites.federation.lose("east", LONG_AGO)
    assert await sites.runs(WIKI) == {"west": 2}


async def test_an_operators_resource_with_storage_runs_once_and_stays(sites):
    await sites.client.create(DEFINITIONS, widget_definition("db.test"))
    widgets, found = resources.Resource("db.test", "v1", "widgets", "Widget", True), {}
    await asyncio.sleep(2)
    for name, spec in (("stored", {"storage": {"size": "1Gi"}}), ("plain", {"size": 3})):
        widget = {"apiVersion": "db.test/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec}
        await sites.client.create(widgets, widget, namespace="default")
        found[name] = list(await sites.runs(Ref("db.test", "Widget", "default", name)))
    assert (len(found["stored"]), len(found["plain"])) == (1, 2)

    await sites.federation.lose(found["stored"][0], LONG_AGO)
    assert list(await sites.runs(Ref("db.test", "Widget", "default", "stored"))) == found["stored"]
    [wait] = await sites.waits()
    assert "widget.db.test/stored" in wait.command


async def test_a_failback_that_an_earlier_release_has_planned_is_cancelled(sites, application):
    _, ref, home, other = application
    await sites.place({"volumes": "AllowAny", **only(home)})
    await sites.runs(ref)
    await sites.place({"volumes": "AllowAny"})
    await sites.federation.lose(home, LONG_AGO)
    before = await sites.runs(ref)
    await sites.federation.stop()
    await sites.client.delete(PROPAGATION_POLICIES, "all", namespace="default")
    for placement in (await sites.client.list(PLACEMENTS))["items"]:
        await sites.client.patch(
            PLACEMENTS, placement["metadata"]["name"], {"spec": {"volumes": None}}, namespace="default"
        )
    assert (await sites.federation.placed(ref))["spec"]["displaced"]

    await sites.federation.start()
    await sites.recover(home)

    assert list(before) == [other]
    assert (await sites.runs(ref), await sites.waits()) == (before, [])
    assert "displaced" not in (await sites.federation.placed(ref))["spec"]
