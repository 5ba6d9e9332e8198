"""Every kind of local data keeps its node, and new local data avoids spot machines."""

import pytest

from cluster.api.storage.annotations import PROVISIONED_BY, USED_ON
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.api.storage.snapshots import MANAGED_BY
from cluster.scheduler.node_info import HOSTNAME_LABEL
from tests.unit.node_autoscaler.simulated_cluster import SimulatedCluster, add_volume, pool, with_one_movable_pod


def as_host_path(volume):
    del volume["spec"]["csi"], volume["spec"]["nodeAffinity"]
    volume["spec"]["hostPath"] = {"path": "/mnt/data"}


def add_content(cluster, source, *, driver=LOCAL_PROVISIONER, labels=None, **status):
    spec = {"driver": driver, "source": source, "volumeSnapshotRef": {"namespace": "shop", "name": "old", "uid": "1"}}
    metadata = {"name": "content", "uid": "2", "labels": labels or {}}
    cluster.objects["snapshot_contents"] = [{"metadata": metadata, "spec": spec, "status": status}]


def host_path_in_use(cluster, node, volume, pod):
    as_host_path(volume)
    pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]


def host_path_used_earlier(cluster, node, volume, pod):
    as_host_path(volume)
    volume["metadata"]["annotations"] = {USED_ON: ",".join(each["metadata"]["name"] for each in cluster.nodes.values())}


def retained(claim_ref):
    def change(cluster, node, volume, pod):
        cluster.objects["volume_claims"] = []
        volume["spec"] |= {"claimRef": claim_ref, "persistentVolumeReclaimPolicy": "Retain"}

    return change


def retained_with_terminating_claim(cluster, node, volume, pod):
    cluster.objects["volume_claims"][0]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    volume["spec"]["persistentVolumeReclaimPolicy"] = "Retain"


def provisioned_and_unbound(cluster, node, volume, pod):
    cluster.objects["volume_claims"] = []
    volume["metadata"]["annotations"] = {PROVISIONED_BY: LOCAL_PROVISIONER}
    volume["spec"] |= {"claimRef": None, "persistentVolumeReclaimPolicy": "Delete"}


def snapshot_of_deleted_claim(cluster, node, volume, pod):
    cluster.objects["volume_claims"] = cluster.objects["volumes"] = []
    add_content(cluster, {"volumeHandle": "data"}, snapshotHandle=f"{node}/snap-1")


def snapshot_in_progress(cluster, node, volume, pod):
    cluster.objects["volume_claims"][0]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    add_content(cluster, {"volumeHandle": "data"})


def snapshot_of_another_driver(cluster, node, volume, pod):
    cluster.objects["volume_claims"] = cluster.objects["volumes"] = []
    add_content(cluster, {"volumeHandle": "data"}, driver="example.com", labels={MANAGED_BY: node})


def cluster_with(change):
    cluster, idle, pod = with_one_movable_pod()
    add_volume(cluster, HOSTNAME_LABEL, [idle])
    change(cluster, idle, cluster.objects["volumes"][0], pod)
    return cluster, idle


@pytest.mark.parametrize(
    ("change", "holder"),
    [
        (host_path_in_use, "default/data"),
        (host_path_used_earlier, "default/data"),
        (retained(None), "volume data"),
        (retained({"namespace": "default", "name": "data"}), "volume data"),
        (retained_with_terminating_claim, "volume data"),
        (provisioned_and_unbound, "volume data"),
        (snapshot_of_deleted_claim, "snapshot shop/old"),
        (snapshot_in_progress, "snapshot shop/old"),
        (snapshot_of_another_driver, "snapshot shop/old"),
    ],
)
def test_data_keeps_an_unneeded_node(change, holder):
    cluster, idle = cluster_with(change)

    assert cluster.run(1500).removals == []
    assert f"Keeping {idle}: it has the only copy of {holder}." in cluster.decide().explanations["web"]


def test_a_host_path_volume_can_be_declared_disposable():
    cluster, idle = cluster_with(host_path_used_earlier)
    cluster.objects["volumes"][0]["metadata"]["annotations"]["cluster-autoscaler.kubernetes.io/safe-to-evict"] = "true"

    assert [removal.member for removal in cluster.run(1500).removals] == [idle]


@pytest.mark.parametrize(("pools", "chosen"), [(("spot", "regular"), "regular"), (("spot",), "spot")])
def test_a_spot_pool_is_the_last_choice_for_a_new_local_claim(pools, chosen):
    cluster = SimulatedCluster(*(pool(name, spot=name == "spot", priority=int(name == "spot")) for name in pools))
    local = {"provisioner": LOCAL_PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"}
    claim = {"storageClassName": "local", "resources": {"requests": {"storage": "5Gi"}}}
    cluster.objects |= {
        "storage_classes": [{"metadata": {"name": "local"}, **local}],
        "volume_claims": [{"metadata": {"name": "new", "namespace": "default", "uid": "new"}, "spec": claim}],
    }
    cluster.add_pods(volumes=[{"name": "new", "persistentVolumeClaim": {"claimName": "new"}}])

    assert [addition.pool for addition in cluster.decide().additions] == [chosen]
