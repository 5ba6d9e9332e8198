"""Clusters that released versions created move to this one, also from containerd 1.6 to 2.x, and lose nothing."""

import json

import pytest

from cluster.machinery.patches import merge_patch
from tests.machines.conftest import BIN, long_run, run, run_runbook
from tests.machines.released_clusters import OLD, created_by, requests_to_the_service
from tests.machines.writes import RetryingWriter
from tests.waiting import eventually

LAST_RELEASE = "6a492dfa"
WITH_CONTAINERD_1 = "9abb33b1"
NEW_OBJECT = """
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: repair}
spec: {deviceSelector: {driver: gpu.example.com}, taint: {key: example.com/repair, effect: NoSchedule}}
"""


@pytest.fixture(scope="module")
def old(operator, tmp_path_factory):
    options = ("--nodes=4", "--masters=3", "--ingress", "--monitoring")
    with created_by(WITH_CONTAINERD_1, operator, tmp_path_factory.mktemp("released"), *options) as cluster:
        assert cluster.runtimes() == {"containerd://1."}
        yield cluster


def test_cluster_of_the_last_release_goes_to_the_next_version_and_back(operator, tmp_path):
    with created_by(LAST_RELEASE, operator, tmp_path, "--nodes=1") as cluster:
        containers = cluster.containers()

        plan = json.loads(cluster.must("cluster", OLD, "--dry-run", "--json").splitlines()[-1])
        assert [change for change in plan["changes"] if "none differs" not in change["what"]] == []
        for runbook, version in (("kubernetes_upgrade", "1.37"), ("kubernetes_roll_back", "1.36")):
            done = run_runbook(cluster, runbook, CLUSTER=OLD, VERSION=version)
            assert done.code == 0, done.err + done.out
            cluster.wait_for_version(version)

        assert "Nothing to do" in cluster.must("cluster", OLD, "--no-merge")
        assert cluster.containers() == containers
        assert cluster.kubectl("exec", "database", "--", "cat", "/data/file") == "kept\n"
        assert cluster.get("secret", "password")["data"] == {"password": "a2VwdA=="}


@long_run
@pytest.mark.timeout(2400)
def test_a_minor_upgrade_and_its_rollback_lose_nothing_under_load(operator, tmp_path):
    with created_by(LAST_RELEASE, operator, tmp_path, "--nodes=3", "--masters=3") as cluster:
        containers, content = cluster.containers(), cluster.content()
        release = json.loads(cluster.must("status", OLD, "--json").splitlines()[-1])["hosts"][0]["release"]

        with RetryingWriter(cluster.kubeconfig) as writer, requests_to_the_service(cluster) as requests:
            kill = {**cluster.env, "PROVISION_FAILPOINT": f"did {OLD}-2/raise-servers=kill"}
            killed = run([str(BIN / "provision"), "upgrade", OLD, "--kubernetes=1.37"], env=kill, timeout=900)
            assert killed.code == -9, killed.err
            assert "serves Kubernetes 1.37" in cluster.must("upgrade", OLD)
            cluster.wait_for_version("1.37")

            cluster.kubectl("create", "-f", "-", stdin=NEW_OBJECT)
            refused = cluster.provision("upgrade", OLD, "--back")
            assert (refused.code, "DeviceTaintRule repair" in refused.err) == (2, True), refused.err
            cluster.kubectl("delete", "-f", "-", stdin=NEW_OBJECT)
            assert f"runs release {release} and serves Kubernetes 1.36" in cluster.must("upgrade", OLD, "--back")
            cluster.wait_for_version("1.36")

        print(f"{len(writer.acknowledged)} writes, the longest gap {writer.longest_gap:.1f} s; requests: {requests}")
        assert (writer.failed, set(requests)) == ([], {0})
        assert set(writer.acknowledged) <= {obj["metadata"]["name"] for obj in cluster.get("configmaps")["items"]}
        assert cluster.containers() == containers
        after = cluster.content()
        assert merge_patch.apply(after, content) == after, "only defaults were added"
        cluster.must("verify", OLD)


@long_run
def test_new_version_manages_the_cluster_on_its_old_release(old):
    containers = old.containers()

    assert "Nothing to do" in old.must("cluster", OLD, "--no-merge")
    old.must("certs", "rotate", OLD)
    old.must("cluster", OLD, "--no-merge")

    old.must("verify", OLD)
    assert (old.runtimes(), old.containers()) == ({"containerd://1."}, containers)


@long_run
def test_unfinished_upgrade_can_be_rolled_back(old):
    containers = old.containers()
    old.must("upgrade", OLD, f"--pause-after={OLD}-2")
    eventually(lambda: len(old.runtimes()) == 2, "some nodes run containerd 2")

    old.must("upgrade", OLD, "--back")

    eventually(lambda: old.runtimes() == {"containerd://1."}, "all nodes run containerd 1.6")
    old.must("verify", OLD)
    assert old.containers() == containers
    assert json.loads(old.must("status", OLD, "--json").splitlines()[-1])["healthy"]


@long_run
def test_upgrade_loses_no_object_volume_or_request(old):
    assert old.runtimes() == {"containerd://1."}
    containers = old.containers()

    with RetryingWriter(old.kubeconfig) as writer, requests_to_the_service(old) as requests:
        old.must("upgrade", OLD)

    assert writer.failed == []
    assert set(writer.acknowledged) <= {config_map["metadata"]["name"] for config_map in old.get("configmaps")["items"]}
    assert set(requests) == {0}, requests
    eventually(lambda: old.runtimes() == {"containerd://2."}, "all nodes run containerd 2")
    assert old.containers() == containers
    assert old.kubectl("exec", "database", "--", "cat", "/data/file") == "kept\n"
    assert old.get("secret", "password")["data"] == {"password": "a2VwdA=="}
    old.must("verify", OLD)


@long_run
def test_pods_that_containerd_1_started_restart_and_terminate(old):
    old.try_kubectl("exec", "database", "--", "kill", "1")

    def has_restarted():
        [status] = old.get("pod", "database")["status"]["containerStatuses"]
        return status["restartCount"] == 1 and status["ready"]

    eventually(has_restarted, "the container has restarted in its old sandbox")
    assert old.kubectl("exec", "database", "--", "cat", "/data/file") == "kept\n"
    old.kubectl("delete", "pods", "--all", "--timeout=100s")
    old.kubectl("rollout", "status", "deployment/web", "--timeout=100s")


@long_run
def test_rollback_of_the_finished_upgrade_is_rejected_beforehand(old):
    done = old.provision("upgrade", OLD, "--back")

    assert done.code == 2, done.err + done.out
    assert "cannot be downgraded to containerd 1.6" in done.err
    assert json.loads(old.must("status", OLD, "--json").splitlines()[-1])["upgrade"] is None
