"""Selecting, copying and stopping objects, with a real API server and its controllers."""

import asyncio
import base64
import gzip
import json

import pytest
import pytest_asyncio
import yaml

from cluster.api import resources
from cluster.backups import kinds
from cluster.backups.creation import create_objects
from cluster.backups.errors import BackupError
from cluster.backups.selection import list_all, read_application
from cluster.backups.session import LEASE_SECONDS, Session, open_session
from cluster.backups.stopping import can_stop, start_workloads, stop_workloads, wait_until_unused, workloads_using
from tests.federations.simulated.stack import real_member, running_apiserver
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
OBJECTS = yaml.safe_load("""
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: db}
  spec:
    replicas: 2
    podManagementPolicy: Parallel
    persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}
    selector: {matchLabels: {app: db}}
    template:
      metadata: {labels: {app: db}}
      spec: {containers: [{name: main, image: db, envFrom: [{secretRef: {name: login}}]}]}
    volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web}
  spec: &web
    selector: {matchLabels: {app: web}}
    template: {metadata: {labels: {app: web}}, spec: {containers: [{name: main, image: web}]}}
- {apiVersion: apps/v1, kind: DaemonSet, metadata: {name: agent}, spec: *web}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: later}
  spec: {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: main, image: job}]}}}
- {apiVersion: v1, kind: Secret, metadata: {name: login}, data: {password: eA==}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: cache, labels: {backup.hanse.io/exclude: "true"}}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, imagePullSecrets: [{name: login}]}
- {apiVersion: v1, kind: Service, metadata: {name: web},
   spec: {type: NodePort, selector: {app: web}, ports: [{port: 80}]}}
- {apiVersion: v1, kind: Service, metadata: {name: db}, spec: {clusterIP: None, selector: {app: db}}}
""")


async def apply(client, obj, namespace="shop"):
    resource = resources.by_kind(obj["apiVersion"], obj["kind"])
    options = {"namespace": namespace, "patch_type": "apply", "field_manager": "helm"}
    return await client.patch(resource, obj["metadata"]["name"], obj, **options)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(tmp_path_factory):
    async with running_apiserver(tmp_path_factory.mktemp("backups")), real_member() as client:
        await client.create(resources.NAMESPACES, {"metadata": {"name": "shop"}})
        for obj in OBJECTS:
            await apply(client, obj)

        async def has_owned_claims():
            claims = await list_all(client, kinds.CLAIMS, "shop")
            return sum("ownerReferences" in claim["metadata"] for claim in claims) == 2

        await until(has_owned_claims)
        yield client


def titles(application):
    return set(map(kinds.title_of, application.objects))


async def test_copy_has_its_own_owners_addresses_and_helm_release(client):
    release = {"namespace": "shop", "manifest": 'namespace: "shop"\nnamespace: shop-2\nname: shop'}
    text = base64.b64encode(gzip.compress(json.dumps(release).encode())).decode()
    metadata = {"name": "release", "namespace": "shop", "labels": {"owner": "helm"}}
    await client.create(resources.SECRETS, {"metadata": metadata, "stringData": {"release": text}})
    source = await read_application(client, "shop")
    claims = {"PersistentVolumeClaim data-db-0", "PersistentVolumeClaim data-db-1"}
    assert titles(source) == {*map(kinds.title_of, OBJECTS), *claims, "Secret release"} - {"ConfigMap cache"}
    selected = await read_application(client, "shop", "app=db")
    assert titles(selected) == {"StatefulSet db", "Secret login", "ServiceAccount default", *claims}

    await create_objects(client, [source.namespace, *source.claims], "copy")
    await create_objects(client, source.objects, "copy")

    copy = await read_application(client, "copy")
    assert titles(copy) == titles(source)
    assert not (await create_objects(client, source.objects, "copy")).created
    scaled = await apply(client, {**OBJECTS[0], "spec": {**OBJECTS[0]["spec"], "replicas": 3}}, "copy")
    assert {claim["metadata"]["ownerReferences"][0]["uid"] for claim in copy.claims} == {scaled["metadata"]["uid"]}
    objects = {kinds.title_of(obj): obj for obj in copy.objects}
    assert objects["Service db"]["spec"]["clusterIP"] == "None"
    assert objects["ServiceAccount default"]["imagePullSecrets"] == [{"name": "login"}]
    moved = gzip.decompress(base64.b64decode(base64.b64decode(objects["Secret release"]["data"]["release"])))
    assert json.loads(moved) == {"namespace": "copy", "manifest": 'namespace: "copy"\nnamespace: shop-2\nname: shop'}


async def test_stopping_keeps_claims_and_is_undone_exactly(client):
    before = await read_application(client, "shop")
    workloads = list(filter(can_stop, before.objects))
    with pytest.raises(BackupError, match="would delete its claims"):
        await workloads_using(client, "shop", ["data-db-0"])

    for _ in range(2):
        await stop_workloads(client, workloads)
        await wait_until_unused(client, "shop", ["data-db-0", "data-db-1"])
    await start_workloads(client, workloads)

    after = await read_application(client, "shop")
    assert [obj["metadata"]["uid"] for obj in after.objects] == [obj["metadata"]["uid"] for obj in before.objects]
    assert [obj["spec"] for obj in after.objects if can_stop(obj)] == [obj["spec"] for obj in workloads]
    await apply(client, {**OBJECTS[0], "spec": {**OBJECTS[0]["spec"], "replicas": 3}})


async def test_controller_starts_workloads_only_after_their_holder_is_gone(client):
    async def deployment():
        return await client.get(resources.DEPLOYMENTS, "web", namespace="shop")

    async with open_session(client, "shop") as session:
        await session.stop([await deployment()])
        with pytest.raises(BackupError, match="still running"):
            await open_session(client, "shop").__aenter__()
        assert (await deployment())["spec"]["replicas"] == 0
    assert (await deployment())["spec"]["replicas"] == 1

    metadata = {"name": "killed", "namespace": "shop", "labels": {kinds.SESSION: "killed"}}
    killed = Session(
        client, await client.create(resources.LEASES, {"metadata": metadata, "spec": {"holderIdentity": "a"}})
    )
    await killed.stop([await deployment()])
    await asyncio.sleep(2 * LEASE_SECONDS)

    assert (await deployment())["spec"]["replicas"] == 1
    with pytest.raises(BackupError, match="expired"):
        await killed.resume()


async def test_schedule_reports_why_it_cannot_run(client):
    spec = {"schedule": "61 * * * *", "repository": {"url": "claim:store", "secretName": "login"}}
    metadata = {"name": "daily", "namespace": "shop"}
    schedule = {"apiVersion": kinds.SCHEDULES.api_version, "kind": "BackupSchedule", "metadata": metadata, "spec": spec}
    await create_objects(client, [schedule, *kinds.definitions()], "shop")

    async def reports(text):
        return text in str((await client.get(kinds.SCHEDULES, "daily", namespace="shop")).get("status"))

    await until(lambda: reports("the schedule or its time zone is invalid"))
    await client.patch(kinds.SCHEDULES, "daily", {"spec": {"schedule": "@daily"}}, namespace="shop")
    await until(lambda: reports("Secret login has no key RESTIC_PASSWORD"))
