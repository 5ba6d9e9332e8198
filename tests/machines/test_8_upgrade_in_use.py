"""A cluster of 0.6.0 with an admission policy and an autoscaled pool is upgraded and rolled back under load."""

import json

import pytest

from inventory.pools.model import MemberState
from tests.machines.conftest import WEB, long_run
from tests.machines.released_clusters import OLD, created_by, requests_to_the_service
from tests.machines.writes import RetryingWriter
from tests.operators.admission import POD_RESTRICTIONS
from tests.waiting import eventually

RELEASED = "bd17b73f"
INVENTORY = "{node_autoscaler: {scale_down_seconds: 10}, pools: {batch: {max: 2}}}"
ONE_POD_FOR_EACH_POOL_NODE = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: batch}}
spec:
  selector: {{matchLabels: {{team: batch}}}}
  template:
    metadata: {{labels: {{team: batch}}}}
    spec:
      nodeSelector: {{hanse.io/pool: batch}}
      terminationGracePeriodSeconds: 1
      containers: [{{name: main, image: "{WEB}", ports: [{{containerPort: 80, hostPort: 8080}}]}}]
"""


def scale_pool(cluster, nodes):
    record = cluster.kubeconfig.with_name("cluster.json")

    def has_scaled():
        ready = cluster.get("deployment", "batch")["status"].get("readyReplicas", 0)
        members = [member["state"] for member in json.loads(record.read_text())["pools"]["members"]]
        return ready == nodes and members == [MemberState.READY] * nodes

    cluster.kubectl("scale", "deployment/batch", f"--replicas={nodes}")
    eventually(has_scaled, f"the autoscaler has given the pool {nodes} nodes", timeout=300)


def releases(cluster):
    status = json.loads(cluster.must("status", OLD, "--json").splitlines()[-1])
    assert status["healthy"]
    return {host["release"] for host in status["hosts"]}


@long_run
@pytest.mark.timeout(1800)
def test_upgrade_and_rollback_lose_no_request_and_the_pool_keeps_scaling(operator, tmp_path):
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    options = ("--nodes=3", "--masters=3", f"--inventory={tmp_path / 'inventory.yaml'}")
    with created_by(RELEASED, operator, tmp_path, *options, shares_cache=True) as cluster:
        cluster.kubectl("create", "-f", "-", stdin=ONE_POD_FOR_EACH_POOL_NODE)
        scale_pool(cluster, 1)
        for manifest in POD_RESTRICTIONS["policy"].objects:
            cluster.kubectl("create", "-f", "-", stdin=json.dumps(manifest))
        unlabelled = ("run", "unlabelled", f"--image={WEB}", "--dry-run=server")
        eventually(lambda: "denied request" in cluster.try_kubectl(*unlabelled).err, "the policy is enforced")
        [released], containers = releases(cluster), cluster.containers()

        with RetryingWriter(cluster.kubeconfig) as writer, requests_to_the_service(cluster) as requests:
            cluster.must("upgrade", OLD)
            scale_pool(cluster, 2)  # the new node has never had the old release
            [upgraded] = releases(cluster)
            cluster.must("upgrade", OLD, "--back")

        print(f"{len(writer.acknowledged)} writes, the longest gap {writer.longest_gap:.1f} s; requests: {requests}")
        assert upgraded != released
        assert releases(cluster) == {released}
        assert (writer.failed, set(requests)) == ([], {0})
        assert set(writer.acknowledged) <= {obj["metadata"]["name"] for obj in cluster.get("configmaps")["items"]}
        assert containers.items() <= cluster.containers().items()
        assert cluster.kubectl("exec", "database", "--", "cat", "/data/file") == "kept\n"
        scale_pool(cluster, 0)
