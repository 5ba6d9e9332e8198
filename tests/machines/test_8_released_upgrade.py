"""Clusters that released versions created move to this one, also from containerd 1.6 to 2.x, and lose nothing."""

import json

import pytest

from cluster.machinery.patches import merge_patch
from cluster.version import VERSION
from tests.machines.conftest import BIN, long_run, run, run_runbook
from tests.machines.released_clusters import OLD, created_by, requests_to_the_service
from tests.machines.writes import RetryingWriter
from tests.waiting import eventually

WITH_CONTAINERD_2, WITH_CONTAINERD_1 = "6a492dfa", "9abb33b1"
"""Both are Hanse 0.1.0, whose releases have no templates."""
NEW_OBJECT = """
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: repair}
spec: {deviceSelector: {driver: gpu.example.com}, taint: {key: example.com/repair, effect: NoSchedule}}
"""


@pytest.fixture(scope="module")
def old(operator, tmp_path_factory):
    options = ("--nodes=5", "--masters=3", "--ingress", "--monitoring")
    with created_by(WITH_CONTAINERD_1, operator, tmp_path_factory.mktemp("released"), *options) as cluster:
        assert cluster.runtimes() == {"containerd://1."}
        yield cluster


def test_old_cluster_goes_to_the_next_version_and_back_and_restores_its_snapshot(operator, tmp_path):
    with created_by(WITH_CONTAINERD_2, operator, tmp_path, "--nodes=1") as cluster:
        containers = cluster.containers()

        cluster.require_refused("0.1.0", "cluster", OLD, "--no-merge")
        snapshot = json.loads(cluster.must("etcd", "snapshot", OLD, "--json").splitlines()[-1])["snapshot"]
        for runbook, version in (("kubernetes_upgrade", "1.37"), ("kubernetes_roll_back", "1.36")):
            done = run_runbook(cluster, runbook, CLUSTER=OLD, VERSION=version)
            assert done.code == 0, done.err + done.out
            cluster.wait_for_version(version)

        assert "Nothing to do" in cluster.must("cluster", OLD, "--no-merge")
        assert cluster.containers() == containers
        cluster.kubectl("delete", "secret", "password")
        cluster.must("etcd", "restore", OLD, snapshot)
        cluster.require_data()


@long_run
@pytest.mark.timeout(1500)
def test_old_cluster_that_has_lost_a_master_is_upgraded_by_a_restore(operator, tmp_path):
    with created_by(WITH_CONTAINERD_2, operator, tmp_path, "--nodes=3", "--masters=3") as cluster:
        kept = cluster.get("pod", "database")["spec"]["nodeName"]
        lost = f"{OLD}-2" if kept == f"{OLD}-3" else f"{OLD}-3"
        cluster.must("machines", "kill", OLD, lost)

        assert "Add --without" in cluster.require_refused("0.1.0", "nodes", "replace", OLD, lost, "--dead")
        cluster.must("etcd", "snapshot", OLD)
        cluster.must("etcd", "restore", OLD, f"--without={lost}")
        cluster.must("nodes", "replace", OLD, lost, "--dead")

        assert f"Hanse {VERSION}," in cluster.must("status", OLD)
        cluster.require_data()


@long_run
def test_old_cluster_that_has_lost_every_host_gets_the_installed_release(operator, tmp_path):
    with created_by(WITH_CONTAINERD_2, operator, tmp_path, "--nodes=1") as cluster:
        cluster.must("etcd", "snapshot", OLD)
        cluster.must("machines", "kill", OLD, f"{OLD}-1")

        cluster.must("etcd", "restore", OLD, "--on-new-hosts")

        assert f"Hanse {VERSION}," in cluster.provision("status", OLD).out
        assert cluster.get("secret", "password")["data"] == {"password": "a2VwdA=="}


@long_run
@pytest.mark.timeout(2400)
def test_a_minor_upgrade_and_its_rollback_lose_nothing_under_load(operator, tmp_path):
    with created_by(WITH_CONTAINERD_2, operator, tmp_path, "--nodes=3", "--masters=3") as cluster:
        containers, content = cluster.containers(), cluster.content()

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
            assert "serves Kubernetes 1.36" in cluster.must("upgrade", OLD, "--back")
            cluster.wait_for_version("1.36")

        print(f"{len(writer.acknowledged)} writes, the longest gap {writer.longest_gap:.1f} s; requests: {requests}")
        assert (writer.failed, set(requests)) == ([], {0})
        assert set(writer.acknowledged) <= {obj["metadata"]["name"] for obj in cluster.get("configmaps")["items"]}
        assert cluster.containers() == containers
        after = cluster.content()
        assert merge_patch.apply(after, content) == after, "only defaults were added"
        cluster.must("verify", OLD)


@long_run
def test_old_cluster_is_inspected_backed_up_and_repaired_but_not_changed(old, tmp_path):
    lost = f"{OLD}-4" if old.get("pod", "database")["spec"]["nodeName"] == f"{OLD}-5" else f"{OLD}-5"
    containers = old.containers()

    assert "runs Hanse 0.1.0" in old.must("status", OLD)
    for words in (("cluster",), ("nodes", "add"), ("os-update",), ("certs", "rotate-ca"), ("secrets", "rotate-key")):
        old.require_refused("0.1.0", *words, OLD)
    old.must("etcd", "snapshot", OLD)
    old.must("diagnose", OLD, f"--output={tmp_path / 'diagnosis.tar.gz'}")
    old.must("certs", "rotate", OLD)
    assert old.containers() == containers
    old.must("machines", "kill", OLD, lost)
    old.must("nodes", "remove", OLD, lost, "--dead")

    old.kubectl("wait", "--for=condition=Ready", "pods", "--all", "--timeout=100s")
    old.must("verify", OLD)
    assert old.runtimes() == {"containerd://1."}


@long_run
def test_unfinished_upgrade_can_only_continue(old):
    paused = old.provision("upgrade", OLD, f"--pause-after={OLD}-1", timeout=900)
    assert (paused.code, "cannot be rolled back" in paused.err) == (0, True), paused.err

    refused = old.provision("upgrade", OLD, "--back")

    assert (refused.code, "cannot go back to Hanse 0.1.0" in refused.err) == (2, True), refused.err


@long_run
def test_upgrade_loses_no_object_volume_or_request(old):
    containers = old.containers()

    with RetryingWriter(old.kubeconfig) as writer, requests_to_the_service(old) as requests:
        old.must("upgrade", OLD)

    assert writer.failed == []
    assert set(writer.acknowledged) <= {config_map["metadata"]["name"] for config_map in old.get("configmaps")["items"]}
    assert set(requests) == {0}, requests
    eventually(lambda: old.runtimes() == {"containerd://2."}, "all nodes run containerd 2")
    assert old.containers() == containers
    old.require_data()
    assert "NotFound" in old.try_kubectl("get", "apiservice", "v1beta1.metrics.k8s.io").err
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
    assert "is of Hanse 0.1.0" in done.err
    assert json.loads(old.must("status", OLD, "--json").splitlines()[-1])["upgrade"] is None
