"""A member that can write the repository gains nothing in the cluster that restores or drills its backups."""

import asyncio
import base64
import json
from types import SimpleNamespace

import pytest

from cluster.api.resources import NAMESPACES, PODS, SECRETS
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.backups.drill_schedule import OBJECTS_KEY, pack_objects
from cluster.data.backups.isolation.objects import namespace_name
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, DRILLS
from cluster.machinery.objects import name_of
from federation.api.records.move_request import Request
from federation.applications.members.site import Site
from federation.applications.operations.moves.claims import create_claims
from tests.federations.simulated.backup_sites import DECLARED, backup_sites
from tests.federations.simulated.data_applications import deployment, storage
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE

HOST_VOLUME = {"storageClassName": "host", "capacity": {"storage": "9Gi"}, "hostPath": {"path": "/etc"}}
OPERATOR = {"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "1"}
ADMIN = {"containers": [{"name": "a", "image": "a", "securityContext": {"capabilities": {"add": ["SYS_ADMIN"]}}}]}
EPHEMERAL = {
    "containers": [{"name": "a", "image": "a"}],
    "volumes": [{"name": "a", "ephemeral": {"volumeClaimTemplate": {"spec": {"volumeName": "host"}}}}],
}


@pytest.fixture
async def sites(tmp_path):
    async with backup_sites(tmp_path, "east", "west") as (bucket, east, west):
        await east.start_database()
        await east.schedule(schedule="@yearly")
        await east.change(power=False)
        await west.create(VOLUMES, "host", spec={**HOST_VOLUME, "accessModes": ["ReadWriteOnce"]})
        yield next(snapshot for snapshot in bucket.snapshots() if "record" in snapshot.tags), west


def forge(snapshot, change):
    record = json.loads(snapshot.files["/backup.json"])
    change(record)
    snapshot.files["/backup.json"] = json.dumps(record).encode()


def adding_pod(spec):
    metadata = {"name": "forged", "namespace": NAMESPACE, "ownerReferences": [OPERATOR]}
    return lambda record: record["objects"].append(
        {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    )


def claiming_host(record):
    next(obj for obj in record["objects"] if obj["kind"] == CLAIMS.kind)["spec"]["storageClassName"] = "host"


async def start_drill(site, objects=()):
    """Create the Drill as a federation does in a standby."""
    await site.create(SECRETS, "objects", data={OBJECTS_KEY: base64.b64encode(pack_objects(objects)).decode()})
    spec = {"schedule": "@yearly", "backupSchedule": NAME, "repository": DECLARED, "objectsFrom": "objects"}
    await site.create(DRILLS, NAME, spec={**spec, "check": {"image": "check"}})


def drill_status(site):
    return site.member.get(DRILLS, NAME, NAMESPACE).get("status") or {}


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (adding_pod(ADMIN), "baseline: Pod forged"),
        (adding_pod(EPHEMERAL), "claim forged-a needs an existing volume"),
        (claiming_host, f"claim {CLAIM} needs an existing volume"),
        (adding_pod(7), "Pod forged is malformed"),
    ],
)
async def test_a_drill_refuses_what_a_restore_would(sites, change, why):
    snapshot, west = sites
    forge(snapshot, change)

    await start_drill(west)
    await west.until(lambda: drill_status(west).get("lastResult"))

    assert why in drill_status(west)["lastResult"]["message"]
    assert "forged" not in map(name_of, west.member.objects(PODS))
    assert not west.member.objects(CLAIMS)


async def test_a_failover_binds_a_provided_volume_only_if_it_is_reserved(sites):
    snapshot, west = sites
    forge(snapshot, claiming_host)

    for spec in ({"dryRun": True}, {"existingData": "SetAside"}):
        assert "would bind a volume that an administrator has provided" in (await west.restore(**spec))["message"]
    assert not west.member.objects(CLAIMS)

    await west.client.patch(VOLUMES, "host", {"spec": {"claimRef": {"namespace": NAMESPACE, "name": CLAIM}}})
    assert (await west.restore(dryRun=True))["phase"] == "Completed"


async def test_a_move_binds_no_provided_volume(tmp_path):
    async with backup_sites(tmp_path, "east", "west") as (_, east, west):
        await east.create(CLAIMS, CLAIM, spec={**storage(), "storageClassName": "host"})
        await west.create(VOLUMES, "host", spec={**HOST_VOLUME, "accessModes": ["ReadWriteOnce"]})
        source, target = (Site("", NAMESPACE, lambda _, site=site: site.client) for site in (east, west))
        record = SimpleNamespace(claims=SimpleNamespace(moved=[CLAIM]), request=Request("east", "west", NAMESPACE))

        with pytest.raises(BackupError, match="would bind a volume that an administrator has provided"):
            await create_claims(source, target, record)


async def test_a_failover_restores_no_token_and_no_invalid_backup(sites):
    snapshot, west = sites
    token = {"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token"}
    forge(snapshot, lambda record: record["objects"].append({**token, "metadata": {"name": "login"}}))

    assert "token of a ServiceAccount" in (await west.restore(secrets=["login"]))["message"]
    assert not west.member.get(SECRETS, "login", NAMESPACE)

    forge(snapshot, lambda record: record["groups"].append({"claims": ["../../etc"]}))
    assert "the name of a claim is invalid" in (await west.restore(dryRun=True))["message"]
    snapshot.tags.append(f"sequence={2**64}")
    assert "has invalid tags" in (await west.restore(dryRun=True))["message"]


async def test_a_drill_says_immediately_why_a_pod_cannot_be_scheduled_and_fails_before_its_timeout(sites):
    _, west = sites
    kind, web = deployment("web")
    web |= {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"name": "web", "namespace": NAMESPACE}}
    web["spec"]["template"]["spec"]["nodeSelector"] = {"disk": "ssd"}

    await start_drill(west, [web])
    await west.until(lambda: "cannot be scheduled" in drill_status(west).get("message", ""))
    assert drill_status(west)["phase"] == "Running"
    assert "didn't match Pod's node affinity/selector" in drill_status(west)["message"]

    await asyncio.sleep(600)
    await west.until(lambda: not west.member.get(NAMESPACES, namespace_name(NAMESPACE)))
    assert "cannot be scheduled" in drill_status(west)["lastResult"]["message"]


async def test_an_evicted_check_is_repeated(sites):
    _, west = sites
    temporary = namespace_name(NAMESPACE)

    await start_drill(west)
    await west.until(lambda: west.member.get(PODS, "drill-check-1", temporary))
    assert west.member.get(PODS, "drill-check-1", temporary)["metadata"]["ownerReferences"][0]["controller"]
    await west.client.delete(PODS, "drill-check-1", namespace=temporary, options={"gracePeriodSeconds": 0})

    await west.until(lambda: west.member.get(PODS, "drill-check-2", temporary))
