"""A move with data loses no commit and never runs the database twice, wherever it fails or is killed."""

import asyncio
import contextlib
import itertools
import secrets

import pytest
import pytest_asyncio

from cluster.api.resources import CONFIG_MAPS, NAMESPACES, NODES, SERVICES, named
from cluster.backups.kinds import DEFINITIONS, definitions
from federation.api.resources import CLUSTERS
from federation.controllers.member_sync import deletion_brake
from federation.errors import FederateError
from federation.membership.retention.marks import is_retained
from federation.migration.cutover.member_objects import is_left_behind
from federation.migration.cutover.record import Journal, Stage
from federation.migration.cutover.run import Cutover
from federation.migration.cutover.site import Site
from federation.migration.move import Mover
from federation.migration.promote import Promoter, Refused
from federation.placement.tenancy.allowed_clusters import NAMES
from tests.federations.simulated.moved_database import CLAIM, DATABASE, Killed, Sites, apply
from tests.federations.simulated.stack import own_task
from tests.integration.federation.members import get
from tests.long_runs import long_run
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
SETS = named("statefulsets.apps")
OTHER = {"east": "west", "west": "east"}
POLICY = """
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {name: in-east}
spec:
  resourceSelectors: [{apiVersion: apps/v1, kind: StatefulSet}, {apiVersion: v1, kind: Service}]
  placement: {clusterAffinity: {clusterNames: [east]}}
---"""
WITH_STANDBY = """
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {name: with-standby}
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: StatefulSet}
  - {apiVersion: v1, kind: Service}
  - {apiVersion: backup.hanse.io/v1alpha1, kind: BackupSchedule}
  placement:
    clusterAffinities: [{affinityName: first, clusterNames: [east]}, {affinityName: standby, clusterNames: [west]}]
  failover: {data: {backupSchedule: db}}
---
apiVersion: backup.hanse.io/v1alpha1
kind: BackupSchedule
metadata: {name: db}
spec: {schedule: "@daily", suspend: true, repository: {url: "s3:http://127.0.0.1/backups", secretName: repository}}
---"""
OPERATOR = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: buckets.cloud.test}
spec:
  group: cloud.test
  scope: Namespaced
  names: {kind: Bucket, plural: buckets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
{apiVersion: cloud.test/v1, kind: Bucket, metadata: {name: photos, finalizers: [cloud.test/delete-bucket]}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: key, labels: {backup.hanse.io/exclude: "true"}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: old}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: buckets}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: buckets}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: buckets}
subjects: [{kind: ServiceAccount, name: default, namespace: NAMESPACE}, {kind: User, name: jane}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: buckets}
webhooks:
- name: buckets.cloud.test
  sideEffects: None
  admissionReviewVersions: [v1]
  clientConfig: {service: {name: db, namespace: NAMESPACE}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: job, image: registry.test/job}]}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "@yearly"
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: job, image: registry.test/job}]}}}}
"""
OF_K3S = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: helmcharts.helm.cattle.io}
spec:
  group: helm.cattle.io
  scope: Namespaced
  names: {kind: HelmChart, plural: helmcharts}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: db}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {ingressClassName: traefik, defaultBackend: {service: {name: db, port: {number: 80}}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: unused}
spec: {storageClassName: of-k3s, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: debug}, spec: {containers: [{name: shell, image: registry.test/shell}]}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: twice}}
"""


@pytest_asyncio.fixture(loop_scope="module")
async def sites(two_members, tmp_path):
    members = {"east": two_members.east.client, "west": two_members.west.client}
    namespace = f"shop-{secrets.token_hex(3)}"
    async with own_task(Sites(two_members.api.client, members, tmp_path, namespace).running()) as running:
        await confirm_deletions(running, "yes")  # together, these moves exceed the limit
        yield running
        await confirm_deletions(running, None)
        print(*running.lines[-30:], sep="\n")


async def confirm_deletions(sites, value):
    for name in OTHER:
        await sites.federation.patch(CLUSTERS, name, {"metadata": {"annotations": {deletion_brake.CONFIRM: value}}})


async def install(sites, how):
    """Start the database in east, and return the arguments that move it."""
    if how == "with standby":
        for client, definition in itertools.product(sites.members.values(), definitions()):
            await client.apply(DEFINITIONS, definition, field_manager="test")
        await asyncio.sleep(60)  # the federation discovers the members' kinds periodically
        await sites.install(sites.federation, WITH_STANDBY + DATABASE)
    elif how.startswith("federated"):
        await sites.install(sites.federation, POLICY + DATABASE)
    else:
        await sites.install(sites.members["east"])
    if how == "promoted":
        promoter = Promoter(sites.federation, "east", sites.members["east"])
        await promoter.execute(await promoter.plan([(SETS, "db")], sites.namespace), 30)
    return {} if how.endswith("namespace") else {"objects": ("statefulsets.apps/db",)}


def long_runs(*values):
    return [pytest.param(value, marks=long_run) for value in values]


async def kill(command):
    with pytest.raises(Killed):
        await command


@pytest.mark.parametrize(
    "how", ["promoted", *long_runs("federated", "namespace", "federated namespace", "with standby")]
)
async def test_a_database_moves_there_and_back_and_each_old_copy_is_retained(sites, how):
    what = await install(sites, how)

    await sites.command("east", "west", **what).move()
    await sites.check_runs_in("west")
    assert await get(sites.members["west"], SERVICES, "db", sites.namespace)
    assert [is_retained(sites.claims(name)[CLAIM]) for name in OTHER] == [True, False]
    first = list(sites.disk("east"))
    with pytest.raises(Refused, match=r"has not placed|has already moved"):
        await sites.command("east", "west", **what).move()

    await sites.command("west", "east", **what).move()
    await sites.check_runs_in("east")
    [renamed] = [name for name, claim in sites.claims("east").items() if is_retained(claim)]
    assert sites.disk("east", renamed) == first != []


@pytest.mark.parametrize("how", ["federated", *long_runs("namespace", "with standby")])
async def test_a_killed_move_is_rolled_back_with_the_targets_commits_or_resumed(sites, how):
    what = await install(sites, how)
    for line in ("Stopping", "The application is ready"):
        await kill(sites.command("east", "west", last_line=line, **what).move())
        await asyncio.sleep(1)
        with pytest.raises(FederateError, match="has an unfinished move"):
            await sites.command("west", "east", **what).move()
        await sites.command("east", "west", **what).roll_back()
        await sites.check_runs_in("east")

    for line in ("Copied", "Stopping", "Starting", "The application is ready"):
        await kill(sites.command("east", "west", last_line=line, **what).move())
    await sites.command("east", "west", **what).move()
    await sites.check_runs_in("west")


@long_run
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("ending", ["resume", "rollback", "killed rollback"])
@pytest.mark.parametrize("how", ["federated", "namespace"])
async def test_a_kill_after_any_write_loses_nothing(sites, how, ending):
    what = await install(sites, how)
    for writes in itertools.count(1):
        route = sites.writer, OTHER[sites.writer]
        if ending == "killed rollback":
            await kill(sites.command(*route, last_line="The application is ready", **what).move())
        with contextlib.suppress(Killed):
            command = sites.command(*route, writes=writes, **what)
            await (command.roll_back() if ending == "killed rollback" else command.move())
            assert writes > 10
            return
        await asyncio.sleep(1)
        record = await sites.record()
        goes_back = ending == "killed rollback" or (ending == "rollback" and record and record.stage != Stage.FINISHING)
        if record:
            command = sites.command(*route, **what)
            await (command.roll_back() if goes_back else command.move())
        await sites.check_runs_in(route[not goes_back])


@pytest.mark.parametrize("how", ["namespace", *long_runs("promoted")])
async def test_a_full_disk_or_a_target_that_cannot_start_rolls_the_move_back(sites, how):
    what = await install(sites, how)
    sites.is_full = True
    with pytest.raises(FederateError, match=r"(?s)was rolled back.*no space left"):
        await sites.command("east", "west", **what).move()
    await sites.check_runs_in("east")
    assert sites.claims("west") == {}

    sites.is_full = False
    await sites.members["west"].patch(NODES, "node-1", {"spec": {"unschedulable": True}})
    try:
        with pytest.raises(FederateError, match=r"(?s)was rolled back.*unschedulable"):
            await sites.command("east", "west", **what).move()
    finally:
        await sites.members["west"].patch(NODES, "node-1", {"spec": {"unschedulable": False}})
    await sites.check_runs_in("east")


@long_run
async def test_a_target_that_starts_after_the_timeout_returns_its_commits(sites, monkeypatch):
    await install(sites, "namespace")
    roll_back = Cutover.roll_back

    async def start_and_roll_back(cutover, **arguments):
        await sites.members["west"].patch(NODES, "node-1", {"spec": {"unschedulable": False}})
        await until(lambda: sites.writer == "west", "the target writes")
        await roll_back(cutover, **arguments)

    monkeypatch.setattr(Cutover, "roll_back", start_and_roll_back)
    await sites.members["west"].patch(NODES, "node-1", {"spec": {"unschedulable": True}})
    with pytest.raises(FederateError, match="was rolled back"):
        await sites.command("east", "west").move()
    await sites.check_runs_in("east")


@long_run
async def test_a_rollback_does_not_overwrite_a_source_that_runs_again(sites):
    await install(sites, "namespace")
    await kill(sites.command("east", "west", last_line="The application is ready").move())
    outdated = await sites.record()
    await sites.command("east", "west").roll_back()
    await sites.check_runs_in("east")
    await Journal(sites.federation, sites.namespace).write(outdated)

    with pytest.raises(FederateError, match="in use by Pod db-0"):
        await sites.command("east", "west").roll_back()
    await sites.command("east", "west", leave_data=True).roll_back()
    await sites.check_runs_in("east")


@long_run
async def test_a_rollback_is_unfinished_while_a_blocked_deletion_keeps_the_database_down(sites, monkeypatch):
    what = await install(sites, "federated")
    await confirm_deletions(sites, None)
    monkeypatch.setattr(deletion_brake, "deletions_need_confirmation", lambda *_: True)
    with pytest.raises(FederateError, match=r"has not finished.*confirm-deletions"):
        await sites.command("east", "west", **what).move()

    monkeypatch.undo()
    await confirm_deletions(sites, "yes")
    await sites.command("east", "west", **what).roll_back()
    await sites.check_runs_in("east")


@long_run
async def test_an_outdated_record_neither_overwrites_the_target_nor_starts_the_source(sites):
    await install(sites, "namespace")
    await kill(sites.command("east", "west", last_line="Copied").move())
    outdated = await sites.record()
    await sites.command("east", "west").move()
    await Journal(sites.federation, sites.namespace).write(outdated)

    with pytest.raises(FederateError, match="no longer the copy that this move began"):
        await sites.command("east", "west").move()

    await sites.check_runs_in("west")


async def test_a_namespace_moves_with_its_definitions_permissions_owners_and_webhooks(sites):
    east, west = (Site(name, sites.namespace, sites.members.get) for name in OTHER)
    await sites.install(east.client, f"{DATABASE}---{OPERATOR.replace('NAMESPACE', sites.namespace)}")
    buckets = (await east.served())["cloud.test/v1", "Bucket"]
    webhooks = named("validatingwebhookconfigurations.admissionregistration.k8s.io")

    async def read(site, resource, name):
        return await get(site.client, resource, name, sites.namespace if resource.namespaced else "")

    uid = (await read(east, buckets, "photos"))["metadata"]["uid"]
    owner = {"apiVersion": buckets.api_version, "kind": buckets.kind, "name": "photos", "uid": uid}
    await east.patch(await read(east, CONFIG_MAPS, "key"), {"metadata": {"ownerReferences": [owner]}})

    for source, target in ((east, west), (west, east)):
        await sites.command(source.name, target.name).move()
        await sites.check_runs_in(target.name)

        [owner] = (await read(target, CONFIG_MAPS, "key"))["metadata"]["ownerReferences"]
        assert owner["uid"] == (await read(target, buckets, "photos"))["metadata"]["uid"]
        assert is_left_behind(await read(source, buckets, "photos"))
        for site in (source, target):
            assert (await read(site, named("cronjobs.batch"), "report"))["spec"]["suspend"] == (site is source)
            assert (await read(site, webhooks, "buckets") is None) == (site is source)
        await west.client.delete_collection(CONFIG_MAPS, namespace=sites.namespace, field_selector="metadata.name=old")

    assert await read(east, CONFIG_MAPS, "old") is None
    assert await read(west, named("jobs.batch"), "once") is None
    assert await read(west, named("clusterroles.rbac.authorization.k8s.io"), "buckets")
    binding = await read(west, named("clusterrolebindings.rbac.authorization.k8s.io"), "buckets")
    assert [subject["name"] for subject in binding["subjects"]] == ["default"]


async def test_a_dry_run_reports_every_blocker_and_writes_nothing(sites):
    east, west = sites.members.values()
    await sites.install(east)
    await apply(east, sites.namespace, OF_K3S)
    await west.create(NAMESPACES, {"metadata": {"name": sites.namespace}})
    await west.create(CONFIG_MAPS, {"metadata": {"name": "twice"}}, namespace=sites.namespace)

    report = await sites.command("east", "west", writes=1, with_data=False).move(dry_run=True)

    expected = ("--with-data", "debug cannot be", "twice already", "controller of k3s", "of-k3s=NEW", "Class traefik")
    assert [text in blocker for text, blocker in zip(expected, report["blockers"], strict=True)] == [True] * 6, report
    with pytest.raises(Refused, match="IngressClass traefik"):
        await sites.command("east", "west", writes=1).move()
    excluded = ("Pod/debug", "ConfigMap/twice", "HelmChart.helm.cattle.io", "Ingress.networking.k8s.io")
    await sites.command("east", "west", excluded=excluded, storage_classes={"of-k3s": "disks"}).move()
    await sites.check_runs_in("west")
    assert sites.claims("west")["unused"]["spec"]["storageClassName"] == "disks"
    assert ("helm.cattle.io/v1", "HelmChart") not in await Site("west", "", sites.members.get).served()


async def test_data_is_neither_left_by_accident_nor_sent_to_a_disallowed_cluster(sites):
    what = await install(sites, "promoted")
    with pytest.raises(Refused, match="db keeps data in PersistentVolumeClaims"):
        await Mover(sites.federation).plan([(SERVICES, "db")], sites.namespace, "east", "west", leave_data=False)

    await sites.federation.patch(NAMESPACES, sites.namespace, {"metadata": {"annotations": {NAMES: "east"}}})
    with pytest.raises(Refused, match="west is not an allowed cluster"):
        await sites.command("east", "west", writes=1, **what).move()
