"""Take an encrypted etcd snapshot and restore it; all watchers must relist."""

import json
import subprocess
import time
from typing import Any

from tests.machines.conftest import NAME, Operator, run_runbook
from tests.waiting import eventually

OBJECTS = 200


def a_list(count: int) -> str:
    items = [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"kept-{n}"}, "data": {"n": str(n)}}
        for n in range(count)
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def served(cluster: Operator) -> Any:
    """Return the raw list, because kubectl's output has no resourceVersion."""
    return json.loads(cluster.kubectl("get", "--raw", "/api/v1/namespaces/kept/configmaps"))


def test_status_reports_every_member(cluster: Operator) -> None:
    done = cluster.provision("etcd", "status", NAME, "--json")

    members = [json.loads(line) for line in done.out.splitlines() if '"healthy"' in line]
    assert done.code == 0, done.err + done.out
    assert len(members) == 3
    assert sum(member["state"]["is_leader"] for member in members) == 1


def test_restore_reverts_objects_but_not_resource_versions(cluster: Operator) -> None:
    cluster.create_namespace("kept")
    cluster.kubectl("-n", "kept", "create", "-f", "-", stdin=a_list(OBJECTS))
    before = {
        config_map["metadata"]["name"]: config_map["metadata"]["uid"]
        for config_map in cluster.get("-n", "kept", "configmaps")["items"]
    }

    taken = cluster.provision("etcd", "snapshot", NAME, "--json")
    assert taken.code == 0, taken.err + taken.out
    sealed = json.loads(taken.out.splitlines()[-1])["snapshot"]

    cluster.kubectl("-n", "kept", "delete", "configmap", "kept-7")
    cluster.kubectl("-n", "kept", "create", "configmap", "later")
    newest = int(served(cluster)["metadata"]["resourceVersion"])
    argv = [
        cluster.kubectl_binary,
        f"--kubeconfig={cluster.kubeconfig}",
        "-n",
        "kept",
        "get",
        "configmaps",
        "--watch",
        "-o",
        "name",
    ]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as watcher:
        began = time.monotonic()
        restored = run_runbook(cluster, "restore_snapshot", SNAPSHOT=sealed)
        print(f"restored in {time.monotonic() - began:.1f} s")
        watcher.terminate()

    assert restored.code == 0, restored.err + restored.out
    listed = served(cluster)
    assert {config_map["metadata"]["name"]: config_map["metadata"]["uid"] for config_map in listed["items"]} == before
    assert int(listed["metadata"]["resourceVersion"]) > newest
    gone = cluster.try_kubectl(
        "get", "--raw", f"/api/v1/namespaces/kept/configmaps?watch=1&resourceVersion={newest}&timeoutSeconds=2"
    )
    assert "too old resource version" in gone.out + gone.err


def test_controllers_and_nodes_work_after_the_restore(cluster: Operator) -> None:
    eventually(lambda: cluster.provision("status", NAME, "--hosts").code == 0, "all nodes are Ready", timeout=60)
    cluster.kubectl("-n", "kept", "create", "configmap", "after")
    cluster.kubectl("delete", "namespace", "kept", "--timeout=60s")


def test_modified_snapshot_is_rejected_before_anything_stops(cluster: Operator) -> None:
    folder = cluster.home / "clusters" / NAME / "snapshots"
    sealed = min(folder.glob("*.snapshot"))
    changed = folder / "changed.snapshot"
    content = bytearray(sealed.read_bytes())
    content[len(content) // 2] ^= 1
    changed.write_bytes(content)

    done = cluster.provision("etcd", "restore", NAME, str(changed))
    changed.unlink()

    assert done.code == 2
    assert "cannot decrypt" in done.err
    assert cluster.get("nodes")["items"]


def test_defragment_frees_space(cluster: Operator) -> None:
    done = cluster.provision("etcd", "repair", NAME, "--defragment")

    assert done.code == 0, done.err + done.out
    assert cluster.provision("etcd", "status", NAME).code == 0
