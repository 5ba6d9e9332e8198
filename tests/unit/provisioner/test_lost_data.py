"""Which claims and snapshots are lost, and from which schedule each claim is restored."""

import json
import subprocess
import sys

import pytest

from cluster.machinery.objects import Key
from cluster.pki import vouching
from provisioner.actions.lost_data.find import _LIST_MISSING
from provisioner.actions.lost_data.locations import locations
from provisioner.actions.lost_data.plan import plan_restores
from provisioner.actions.status.lost_data import nodes_without_host
from tests.unit.provisioner.volume_objects import HOST, claim, node, volume


def bound(name, **metadata):
    return claim(name, **metadata) | {"spec": {"volumeName": name}}


def schedule(name="backup", *, listed=(), url="s3:https://s3.example.com/b", labels=None, **spec):
    return {
        "metadata": {"namespace": "shop", "name": name, "labels": labels or {}},
        "spec": {"repository": {"url": url, "secretName": "keys"}, **spec},
        "status": {"origin": "here", **({"lastBackup": {"claims": list(listed), "time": "1"}} if listed else {})},
    }


def test_files_are_lost_only_if_no_host_may_have_them():
    volumes = [
        volume("gone", HOST, "n1", local={"path": "/gone"}),
        volume("rebuilt", HOST, "n2", local={"path": "/rebuilt"}),
        volume("intact", HOST, "n2", local={"path": "/intact"}),
        volume("zonal", "zone", "a", local={"path": "/rebuilt"}),
        volume("driver", HOST, "n1", csi={"driver": "example.com"}),
        volume("host-path", HOST, "", hostPath={"path": "/rebuilt"}),
        volume("elsewhere-too", HOST, "", hostPath={"path": "/intact"}),
        volume("never-used", HOST, "", hostPath={"path": "/rebuilt"}),
    ]
    for entry in volumes[5:7]:
        entry["metadata"]["annotations"] = {"hanse.io/used-on-nodes": "n1,n2"}
    claims = [bound(entry["metadata"]["name"]) for entry in volumes]
    content = {
        "metadata": {"name": "snapshot"},
        "spec": {"driver": "local.hanse.io"},
        "status": {"snapshotHandle": "n2/snap-1"},
    }
    missing = {("n2", "/rebuilt"), ("n2", "/var/lib/hanse/volumes/snap-1")}

    found = locations([node("n2")], volumes, claims, [content], [])

    assert {entry.holder["metadata"]["name"]: why for entry in found if (why := entry.loss({"n1"}, missing))} == {
        "gone": "host n1 is gone",
        "rebuilt": "host n2 has no files in /rebuilt",
        "host-path": "host n1 is gone, and host n2 has no files in /rebuilt",
        "snapshot": "host n2 has no files in /var/lib/hanse/volumes/snap-1",
    }


def test_an_empty_directory_counts_as_missing_only_where_files_are_required(tmp_path):
    for name in ("empty", "formatted/lost+found", "used/table"):
        (tmp_path / name).mkdir(parents=True)
    asked = [("absent", False), ("empty", False), ("formatted", True), ("used", True)]

    output = subprocess.check_output(
        [sys.executable, "-c", _LIST_MISSING], input=json.dumps(asked).encode(), cwd=tmp_path
    )

    assert json.loads(output) == ["absent", "formatted"]


def test_the_claims_of_one_backup_are_restored_together_and_only_once():
    lost, schedules = [bound("a"), bound("b"), bound("new")], [schedule("empty"), schedule(listed=["a", "b", "kept"])]

    plan = plan_restores(lost, schedules)

    specs = [restore["spec"] for restore in plan.restores]
    assert [(spec["schedule"], spec["origin"], spec["claims"]) for spec in specs] == [
        ("backup", "here", ["a", "b"]),
        ("backup", "here", ["new"]),
    ]
    assert plan_restores(lost, schedules, plan.restores).restores == []


@pytest.mark.parametrize(
    ("schedules", "why"),
    [
        ([], "no BackupSchedule includes it"),
        ([schedule(listed=["other"], selector={"matchLabels": {"app": "other"}})], "no BackupSchedule includes it"),
        ([schedule(claims=["other"])], "no BackupSchedule includes it"),
        ([schedule(listed=["data"], url="claim:store")], "its repository is lost too"),
        ([schedule(listed=["data"], labels={"federation.hanse.io/managed": "true"})], "a federation manages"),
    ],
)
def test_a_claim_that_cannot_be_restored_is_named_with_the_reason(schedules, why):
    plan = plan_restores([bound("data"), bound("store")], schedules)

    assert plan.restores == []
    assert why in plan.obstacles[Key("shop", "data")]


def test_status_names_only_its_own_nodes_that_have_no_host():
    nodes = [node(name) for name in ("member", "removed", "scaled", "foreign")]
    for entry in nodes[:3]:
        entry["metadata"]["labels"][vouching.LABEL] = "x"
    nodes[2]["status"] = {"conditions": [{"type": "Ready", "status": "True"}]}

    assert nodes_without_host(nodes, ["member"]) == ["removed"]
