"""A move with data loses no commit and never runs the database twice, wherever it fails or is killed."""

import asyncio
import contextlib
import itertools
from types import SimpleNamespace
from unittest import mock

import pytest
import pytest_asyncio
import yaml

from cluster.api.resources import CONFIG_MAPS, LEASES, NAMESPACES, NODES, PODS, SECRETS, SERVICES, named
from cluster.data.applications.changes.session import EXCLUSIVE, open_session
from cluster.data.applications.changes.stopping import workloads_using
from cluster.data.applications.contents import contents_of
from cluster.data.buckets.shared_keys import ROLE_BINDINGS
from cluster.data.copies.copiers import staging
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.data.repositories.repository import Bucket, Repository
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.operation import Stage, operation_of
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, DATA_OPERATIONS
from federation.applications.members.site import Site
from federation.applications.operations.moves.member_objects import is_left_behind
from federation.controller_manager.maintenance.old_claims import has_moved_all_writes
from federation.controllers.member_sync import deletion_brake
from federation.errors import FederateError
from federation.host.retained import choose_all, delete_retained, list_retained
from federation.membership.fleet import Fleet
from federation.membership.retention.marks import RETAINED, is_retained
from federation.migration.promote import Refused
from federation.placement.tenancy.allowed_clusters import NAMES
from tests.federations.simulated.moved_database import (
    CLAIM,
    DATABASE,
    OTHER,
    SETS,
    Killed,
    apply,
    confirm_deletions,
    install,
    running_sites,
)
from tests.federations.simulated.stack import background
from tests.integration.federation.members import get
from tests.long_runs import long_run
from tests.seeds import SEED
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
KILL_STEP = 5
"""A move has about sixty writes. Each run kills it after every fifth, beginning with another one."""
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
BINDING = """
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: root-NAMESPACE}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: default, namespace: NAMESPACE}]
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
    async with running_sites(two_members, tmp_path) as running:
        yield running


def long_runs(*values):
    return [pytest.param(value, marks=long_run) for value in values]


async def kill(command):
    with pytest.raises(Killed):
        await command


async def operate(sites, spec, namespace="", status=None):
    """Create a DataOperation without the command, and return its status once it has ended or has an error."""
    namespace = namespace or sites.namespace
    body = {"metadata": {"generateName": "move-", "namespace": namespace}, "spec": spec}
    sites._has_leader.clear()
    name = (await sites.federation.create(DATA_OPERATIONS, body))["metadata"]["name"]
    await asyncio.sleep(1)
    if status:
        await sites.federation.patch(
            DATA_OPERATIONS, name, {"status": status}, namespace=namespace, subresource="status"
        )
        sites._term += 1
    sites.elect()

    async def ended():
        current = (await sites.federation.get(DATA_OPERATIONS, name, namespace=namespace)).get("status") or {}
        return current if "result" in current or current.get("attempts") else None

    return await until(ended, "the operation ends", timeout=300)


async def replay(sites, operation):
    """Bring an outdated operation back, as a restore of the federation does."""
    return await operate(sites, operation.spec.as_json(), operation.key.namespace, operation.status.as_json())


async def cordon(sites, *, unschedulable):
    await sites.members["west"].patch(NODES, "node-1", {"spec": {"unschedulable": unschedulable}})


@pytest.mark.parametrize(
    "how", ["promoted", *long_runs("federated", "namespace", "federated namespace", "with standby")]
)
async def test_a_database_moves_there_and_back_and_each_old_copy_is_retained(sites, how):
    what = await install(sites, how)

    await sites.command("east", "west", **what).move()
    await sites.check_runs_in("west")
    assert await get(sites.members["west"], SERVICES, "db", sites.namespace)
    assert [is_retained(sites.claims(name)[CLAIM]) for name in OTHER] == [True, False]
    first, copied = sites.disk("east"), contents_of(sites.claims("west")[CLAIM])
    assert copied.id != contents_of(sites.claims("east")[CLAIM]).id in dict(copied.ancestors)
    assert not list(sites.folder.iterdir())
    with pytest.raises(Refused, match=r"has not placed|has already moved"):
        await sites.command("east", "west", **what).move()

    await sites.command("west", "east", **what).move()
    await sites.check_runs_in("east")
    [renamed] = [name for name, claim in sites.claims("east").items() if is_retained(claim)]
    assert sites.disk("east", renamed) == first != []


@pytest.mark.parametrize("how", ["federated", *long_runs("namespace", "with standby")])
async def test_the_copy_of_an_unfinished_move_is_in_use_and_the_target_does_not_start_without_it(sites, how):
    what, west = await install(sites, how), sites.members["west"]
    await kill(sites.command("east", "west", last_line="Starting", **what).move())
    await until(lambda: not sites.writer, "the database has stopped")

    fleet = Fleet(sites.federation, {}, {"west": SimpleNamespace(client=west)})
    retained, _ = await list_retained(fleet, sites.namespace)
    assert choose_all(retained) == []
    with pytest.raises(FederateError, match=f"DataOperation move-.* uses persistentvolumeclaim/{CLAIM}"):
        await delete_retained(west, retained)

    await west.delete(CLAIMS, CLAIM, namespace=sites.namespace)
    with pytest.raises(FederateError, match=f"claim {CLAIM} in west was deleted during the move"):
        await sites.command("east", "west", **what).move()
    assert not sites.writer

    await sites.command("east", "west", leave_data=True, **what).roll_back()
    await sites.check_runs_in("east")


@pytest.mark.parametrize("how", ["promoted", *long_runs("namespace", "with standby")])
async def test_a_claim_that_was_created_again_neither_starts_the_target_nor_overwrites_the_source(sites, how):
    what, west = await install(sites, how), sites.members["west"]
    await kill(sites.command("east", "west", last_line="Starting", **what).move())
    await until(lambda: not sites.writer, "the database has stopped")
    files, copy = sites.disk("east"), sites.claims("west")[CLAIM]
    await west.delete(CLAIMS, CLAIM, namespace=sites.namespace)
    await until(lambda: CLAIM not in sites.claims("west"), "the copy is gone")
    spec = {field: value for field, value in copy["spec"].items() if field != "volumeName"}
    await west.create(CLAIMS, {**copy, "metadata": {"name": CLAIM, "namespace": sites.namespace}, "spec": spec})

    for command in ("move", "roll_back"):
        with pytest.raises(FederateError, match=f"claim {CLAIM} in west was deleted during the move"):
            await getattr(sites.command("east", "west", **what), command)()
    assert not sites.writer
    assert sites.disk("east") == files != []

    await sites.command("east", "west", leave_data=True, **what).roll_back()
    await sites.check_runs_in("east")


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
@pytest.mark.timeout(600)
@pytest.mark.parametrize("ending", ["resume", "rollback", "killed rollback"])
@pytest.mark.parametrize("how", ["federated", "namespace"])
async def test_a_kill_after_any_write_loses_nothing(sites, how, ending):
    what = await install(sites, how)
    for writes in itertools.count(1 + SEED % KILL_STEP, KILL_STEP):
        route = sites.writer, OTHER[sites.writer]
        if ending == "killed rollback":
            await kill(sites.command(*route, last_line="The application is ready", **what).move())
        with contextlib.suppress(Killed):
            command = sites.command(*route, writes=writes, **what)
            await (command.roll_back() if ending == "killed rollback" else command.move())
            assert writes > 10
            return
        await asyncio.sleep(1)
        unfinished = await sites.unfinished()
        can_go_back = unfinished and unfinished.status.stage != Stage.FINISHING
        goes_back = ending == "killed rollback" or (ending == "rollback" and can_go_back)
        if unfinished is None:
            sites.elect()
        else:
            command = sites.command(*route, **what)
            await (command.roll_back() if goes_back else command.move())
        await sites.check_runs_in(route[not goes_back])


@pytest.mark.parametrize("how", ["namespace", *long_runs("promoted")])
async def test_a_full_disk_or_a_target_that_cannot_start_rolls_the_move_back(sites, how):
    what = await install(sites, how)

    async def fill_disks():
        sites.storage.full_nodes.add("node-1")

    sites.at_line["Stopping"] = fill_disks
    with pytest.raises(FederateError, match=r"(?s)was rolled back.*no space left"):
        await sites.command("east", "west", **what).move()
    await sites.check_runs_in("east")
    assert sites.claims("west") == {}

    sites.storage.full_nodes.clear()
    sites.at_line["Stopping"] = lambda: cordon(sites, unschedulable=True)
    try:
        with pytest.raises(FederateError, match=r"(?s)was rolled back.*unschedulable"):
            await sites.command("east", "west", **what).move()
    finally:
        await cordon(sites, unschedulable=False)
    await sites.check_runs_in("east")


@long_run
async def test_a_target_that_starts_after_the_timeout_returns_its_commits(sites):
    await install(sites, "namespace")

    async def start_target():
        await cordon(sites, unschedulable=False)
        await until(lambda: sites.writer == "west", "the target writes")

    sites.at_line["Stopping the application in east"] = lambda: cordon(sites, unschedulable=True)
    sites.at_line["Stopping the application in west"] = start_target
    with pytest.raises(FederateError, match="was rolled back"):
        await sites.command("east", "west").move()
    await sites.check_runs_in("east")


@long_run
async def test_an_outdated_operation_neither_overwrites_the_source_nor_starts_the_target(sites):
    await install(sites, "namespace")
    await kill(sites.command("east", "west", last_line="The application is ready").move())
    outdated = [await sites.unfinished()]
    await kill(sites.command("east", "west", last_line="Stopping").roll_back())
    outdated.append(await sites.unfinished())
    await sites.command("east", "west").roll_back()

    for operation in outdated:
        assert (await replay(sites, operation))["result"] == "RolledBack"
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
    outdated = await sites.unfinished()
    await sites.command("east", "west").move()

    assert "no longer the copy that this move began" in (await replay(sites, outdated))["message"]

    await sites.check_runs_in("west")


async def test_a_move_outlives_its_command_and_its_leader_and_changes_no_template(sites):
    what = await install(sites, "federated")
    template = await sites.federation.get(SETS, "db", namespace=sites.namespace)
    await kill(sites.command("east", "west", last_line="Stopping", **what).move())

    sites.elect()

    await until(lambda: sites.writer == "west", "the target writes", timeout=120)
    await asyncio.sleep(10)
    await sites.check_runs_in("west")
    now = await sites.federation.get(SETS, "db", namespace=sites.namespace)
    assert [entry["manager"] for entry in now["metadata"]["managedFields"] if not entry.get("subresource")] == ["test"]
    assert now["metadata"].get("annotations") == template["metadata"].get("annotations")
    assert await get(sites.members["east"], LEASES, EXCLUSIVE, sites.namespace) is None


@long_run
async def test_deleting_the_operation_rolls_the_move_back(sites):
    what = await install(sites, "federated")
    await kill(sites.command("east", "west", last_line="The application is ready", **what).move())

    await sites.federation.delete(DATA_OPERATIONS, (await sites.unfinished()).key.name, namespace=SYSTEM_NAMESPACE)
    sites.elect()

    await until(lambda: sites.writer == "east", "the source writes", timeout=120)
    await asyncio.sleep(10)
    await sites.check_runs_in("east")


@long_run
async def test_a_move_names_the_data_that_it_replaces_and_leaves_the_schedule_alone(sites):
    what = await install(sites, "with standby")
    namespace, name = (await sites.command("east", "west", **what).move())["operation"].split("/")
    first = await sites.federation.get(DATA_OPERATIONS, name, namespace=namespace)
    await sites.command("west", "east", **what).move()

    again = await operate(sites, first["spec"])

    assert (again["result"], "spec.replaces" in again["message"]) == ("Rejected", True)
    schedule = await sites.federation.get(SCHEDULES, "db", namespace=sites.namespace)
    assert not schedule["metadata"].get("annotations")
    await sites.check_runs_in("east")


async def test_a_move_does_not_wait_for_pods_on_a_dead_node(sites):
    what, east = await install(sites, "namespace"), sites.members["east"]
    status = {"conditions": [{"type": "Ready", "status": "Unknown"}]}
    await east.create(NODES, {"metadata": {"name": "dead"}, "status": status})
    workload = yaml.safe_load(DATABASE.split("---")[1].replace("db", "cache"))
    del workload["spec"]["volumeClaimTemplates"]
    pod = workload["spec"]["template"]["spec"]
    pod |= {"nodeName": "dead", "containers": [{"name": "cache", "image": "registry.test/cache"}]}
    await apply(east, sites.namespace, yaml.safe_dump(workload))
    await until(lambda: get(east, PODS, "cache-0", sites.namespace), "the Pod exists")

    try:
        await sites.command("east", "west", **what).move()

        await sites.check_runs_in("west")
        assert (await get(east, PODS, "cache-0", sites.namespace))["metadata"]["deletionTimestamp"]
    finally:
        await east.delete(NODES, "dead")


@pytest.mark.parametrize("is_first", [False, pytest.param(True, marks=long_run)])
async def test_a_backup_that_overlaps_a_move_does_not_start_the_source_again(sites, is_first):
    east, has_stopped = sites.members["east"], asyncio.Event()
    await sites.install(east, DATABASE.replace(": Delete", ": Retain"))

    async def back_up():
        async with open_session(east, sites.namespace) as session:
            await session.stop(await workloads_using(east, sites.namespace, [CLAIM]))
            has_stopped.set()
            await asyncio.sleep(8)  # its last pass to a slow bucket

    async with contextlib.AsyncExitStack() as exits:

        async def begin_backup():
            await exits.enter_async_context(background(back_up()))
            await asyncio.wait_for(has_stopped.wait(), 5)

        if is_first:
            await begin_backup()
        else:
            sites.at_line["Copied"] = begin_backup
        await sites.command("east", "west").move()
    await sites.check_runs_in("west")
    assert (await east.get(SETS, "db", namespace=sites.namespace))["spec"]["replicas"] == 0


@long_run
async def test_a_source_that_was_started_again_is_stopped_and_reported(sites):
    await install(sites, "namespace")
    sites.may_run_twice = True

    async def start_source():
        await sites.members["east"].patch(SETS, "db", {"spec": {"replicas": 1}}, namespace=sites.namespace)
        await asyncio.sleep(3)

    sites.at_line["The application is ready"] = start_source
    await sites.command("east", "west").move()

    sites.may_run_twice = False
    await sites.check_runs_in("west")
    assert any("may have writes that were not moved" in line for line in sites.lines)
    operations = (await sites.federation.list(DATA_OPERATIONS))["items"]  # the module's tests share the federation
    [stored] = [each for each in operations if each["spec"].get("move", {}).get("namespace") == sites.namespace]
    assert stored["status"]["hasSourceRestarted"]
    assert not has_moved_all_writes(operation_of(stored))


@long_run
async def test_the_keys_of_a_bucket_are_in_a_secret_until_the_move_ends(sites):
    what = await install(sites, "federated")
    keys = {"AWS_ACCESS_KEY_ID": "the-key", "AWS_SECRET_ACCESS_KEY": "the-secret"}
    what["repository"] = Repository(Bucket("http://127.0.0.1/moves", keys), "the-password")
    await kill(sites.command("east", "west", last_line="Copied", **what).move())
    operation = await sites.unfinished()
    assert "the-" not in str(operation)
    assert await get(sites.federation, SECRETS, operation.key.name, SYSTEM_NAMESPACE)

    await sites.command("east", "west", objects=what["objects"]).move()

    await sites.check_runs_in("west")
    assert [name.partition("move-")[0] for name in sites.storage.repositories] == ["s3:http://127.0.0.1/moves/"]
    assert await get(sites.federation, SECRETS, operation.key.name, SYSTEM_NAMESPACE) is None


@long_run
async def test_the_users_of_a_namespace_are_lent_no_key_to_other_backups(sites):
    what = await install(sites, "federated")
    keys = dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "a")
    what["repository"] = Repository(Bucket("http://127.0.0.1/backups", keys), "the-password")
    command = sites.command("east", "west", **what)
    subjects = [{"apiGroup": ROLE_BINDINGS.group, "kind": "User", "name": "ada"}]
    role = {"apiGroup": ROLE_BINDINGS.group, "kind": "ClusterRole", "name": "edit"}
    with mock.patch("cluster.data.buckets.shared_keys.neighbors", return_value=["bank"]):
        assert (await command.move(dry_run=True))["blockers"] == []
        binding = {"metadata": {"name": "ada", "namespace": command.request.namespace}, "subjects": subjects}
        await command.connect("east").create(ROLE_BINDINGS, {**binding, "roleRef": role})
        [blocker] = (await command.move(dry_run=True))["blockers"]
    assert "could read a key that can delete the backups of bank" in blocker


@long_run
async def test_a_copy_does_not_fill_the_disk_of_the_federation(sites, monkeypatch):
    what = await install(sites, "federated")
    monkeypatch.setattr(staging, "_RESERVE_BYTES", 2**62)

    with pytest.raises(FederateError, match=r"(?s)was rolled back.*use --repository"):
        await sites.command("east", "west", **what).move()

    await sites.check_runs_in("east")
    assert not list(sites.folder.iterdir())


async def test_an_operation_stays_within_its_namespace_and_its_allowed_clusters(sites):
    what = {"objects": list((await install(sites, "federated"))["objects"]), "withData": True}
    await sites.federation.patch(NAMESPACES, sites.namespace, {"metadata": {"annotations": {NAMES: "east"}}})
    cases = [
        ({"withData": True}, "can move a whole namespace"),
        (what | {"repository": {"url": str(sites.folder), "secretName": "keys"}}, "that is not in S3"),
        (what | {"namespace": "default"}, "act on another namespace"),
        ({"objects": ["services/db"]}, "not a built-in workload"),
        (what | {"privileged": True}, "applies only to a namespace"),
        (what, "west is not an allowed cluster"),
        (what | {"withData": False, "leaveData": True}, "west is not an allowed cluster"),
    ]
    for move, why in cases:
        status = await operate(sites, {"type": "Move", "from": "east", "to": "west", "move": move})
        assert (status["result"], why in status["message"]) == ("Rejected", True), status
    assert sites.claims("west") == {}


async def test_the_operation_of_a_tenant_does_not_replace_a_binding_policy(sites):
    what = {"objects": list((await install(sites, "federated"))["objects"]), "withData": True}
    assert (await operate(sites, {"type": "Move", "from": "east", "to": "west", "move": what}))["result"] == "Succeeded"
    await sites.check_runs_in("west")
    selector = {"apiVersion": "apps/v1", "kind": "StatefulSet", "namespace": sites.namespace}
    spec = {
        "resourceSelectors": [selector],
        "priority": 1,
        "placement": {"clusterAffinity": {"clusterNames": ["west"]}},
    }
    await sites.federation.create(CLUSTER_PROPAGATION_POLICIES, {"metadata": {"name": sites.namespace}, "spec": spec})
    await asyncio.sleep(5)

    status = await operate(sites, {"type": "Move", "from": "west", "to": "east", "move": what})

    assert (status["result"], "only an administrator" in status["message"]) == ("Rejected", True)


async def test_privileged_objects_move_only_with_the_flag_and_only_as_planned(sites):
    east, west = sites.members.values()
    await sites.install(east)
    labels = {"pod-security.kubernetes.io/enforce": "privileged"}
    await east.patch(NAMESPACES, sites.namespace, {"metadata": {"labels": labels}})
    binding = BINDING.replace("NAMESPACE", sites.namespace)

    sites.at_line["Copied"] = lambda: apply(east, "", binding)
    with pytest.raises(FederateError, match=r"(?s)was rolled back.*cluster-admin.*during the move"):
        await sites.command("east", "west").move()
    assert not labels.items() <= (await west.get(NAMESPACES, sites.namespace))["metadata"]["labels"].items()
    with pytest.raises(Refused, match=r"binds ClusterRole cluster-admin.*--privileged"):
        await sites.command("east", "west").move()

    sites.at_line["Copied"] = lambda: apply(east, "", binding.replace("name: root-", "name: late-"))
    with pytest.raises(FederateError, match=r"late-.*during the move"):
        await sites.command("east", "west", privileged=True).move()
    bindings = named("clusterrolebindings.rbac.authorization.k8s.io")
    assert sites.namespace not in str(await west.list(bindings))


@long_run
async def test_a_move_does_not_take_the_volume_of_another_namespace(sites):
    what = await install(sites, "federated")
    west, volumes = sites.members["west"], named("persistentvolumes")
    size = {"accessModes": ["ReadWriteOnce"], "storageClassName": "other"}
    owner = {"namespace": "other", "name": "data"}
    volume = size | {"capacity": {"storage": "1Gi"}, "hostPath": {"path": "/disk"}, "claimRef": owner}
    await west.create(volumes, {"metadata": {"name": sites.namespace}, "spec": volume})
    spec = size | {"resources": {"requests": {"storage": "1Gi"}}, "volumeName": sites.namespace}
    if await get(west, NAMESPACES, sites.namespace) is None:
        await west.create(NAMESPACES, {"metadata": {"name": sites.namespace}})

    async def plant(name):
        metadata = {"name": name, "namespace": sites.namespace, "labels": {RETAINED: "true"}}
        await west.create(CLAIMS, {"metadata": metadata, "spec": spec})

    await plant(CLAIM)
    await kill(sites.command("east", "west", writes=1, **what).move())
    await kill(sites.command("east", "west", writes=2, **what).move())
    unfinished = await sites.unfinished()
    assert unfinished.status.stage == Stage.CLEARING
    await plant(f"{CLAIM}-before-{unfinished.status.move['id']}")
    await sites.command("east", "west", **what).move()

    assert (await west.get(volumes, sites.namespace))["spec"]["claimRef"] == owner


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
        await sites.command(source.name, target.name, privileged=True).move()
        await sites.check_runs_in(target.name)

        [owner] = (await read(target, CONFIG_MAPS, "key"))["metadata"]["ownerReferences"]
        assert owner["uid"] == (await read(target, buckets, "photos"))["metadata"]["uid"]
        assert is_left_behind(await read(source, buckets, "photos"))
        for site in (source, target):
            assert (await read(site, named("cronjobs.batch"), "report"))["spec"]["suspend"] == (site is source)
            assert (await read(site, webhooks, "buckets") is None) == (site is source)
        await west.client.delete_collection(CONFIG_MAPS, namespace=sites.namespace, field_selector="metadata.name=old")

    assert await read(east, CONFIG_MAPS, "old") is None
    job = await read(east, named("jobs.batch"), "once")
    assert (job["spec"]["parallelism"], job["status"]["conditions"][-1]["type"]) == (0, "Complete")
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

    expected = ("--with-data", "debug cannot be", "twice already", "controller of k3s", "Class traefik", "of-k3s=NEW")
    assert "--privileged" in report["blockers"].pop(0)
    assert "hanse-restore" not in str(await west.list(named("rolebindings.rbac.authorization.k8s.io")))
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
        await sites.command("east", "west", objects=("services/db",), with_data=False).move()

    await sites.federation.patch(NAMESPACES, sites.namespace, {"metadata": {"annotations": {NAMES: "east"}}})
    with pytest.raises(Refused, match="west is not an allowed cluster"):
        await sites.command("east", "west", writes=1, **what).move()
