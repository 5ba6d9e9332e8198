"""A copy Pod changes neither the SELinux labels nor the group of files that an application uses."""

import subprocess

import orjson
import pytest

from cluster.api.resources import NAMESPACES, PODS
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.applications.changes.session import Session
from cluster.data.applications.claim_groups import claim_groups
from cluster.data.copies.pods.live_volumes import MAY_BE_RELABELED
from cluster.data.copies.pods.manifests import NO_SUBSTITUTES, Substitutes
from cluster.data.copies.pods.start import start_pods
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS
from cluster.data.repositories.repository import Bucket, Repository
from cluster.machinery.status_errors import Forbidden, NotFound

CONFINED = "system_u:system_r:container_t:s0:c12,c345\0"
LEVEL, OTHER_LEVEL = ({"seLinuxOptions": {"level": level}} for level in ("s0:c1,c2", "s0:c3,c4"))


def pod(security=None, container=None):
    mounts = [{"name": "data", "mountPath": "/data"}]
    spec = {"containers": [{"name": "db", "volumeMounts": mounts, "securityContext": container}], "nodeName": "node"}
    spec |= {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}], "securityContext": security}
    return {"metadata": {"name": "db"}, "spec": spec}


def cron_job(**spec):
    return {"metadata": {"name": "report"}, "spec": {"jobTemplate": {"spec": {"template": pod()}}, **spec}}


class Cluster:
    """It runs init containers in a real shell, with `label` as their process's. Admission adds `injected` to Pods."""

    def __init__(self, *pods, label=CONFINED, source="csi", injected=(), annotations=None, cron_jobs=(), **version):
        self.label, self.source, self.injected = label, source, injected
        self.version = {"compiler": "gc", "gitVersion": "v1.34.1+rke2r1", **version}
        spec = {"accessModes": ["ReadWriteOnce"], "volumeName": "disk"}
        self.claim = {"metadata": {"name": "data", "uid": "1", "annotations": annotations}, "spec": spec}
        self.lists = {"pods": pods, "cronjobs": cron_jobs, CLAIMS.plural: [self.claim]}

    async def start(self, folder, substitutes=NO_SUBSTITUTES):
        self.label_file = folder / "current"
        if self.label:
            self.label_file.write_text(self.label)
        session = Session(self, {"metadata": {"namespace": "shop", "name": "hanse-backup", "uid": "1"}})
        groups, bucket = claim_groups([self.claim], self.lists["pods"], ()), Bucket("https://s3.test/backups", {})
        await start_pods(session, groups, Repository(bucket, "a"), "restic", substitutes, writable=False)
        return self.created

    async def request(self, *_):
        return orjson.dumps(self.version)

    async def list(self, resource, **_):
        return {"metadata": {}, "items": list(self.lists.get(resource.plural, ()))}

    async def get(self, resource, name, namespace=""):
        if resource == VOLUMES and not self.source:
            raise Forbidden("a tenant asks")
        if resource in (VOLUMES, NAMESPACES):
            return {"metadata": {"name": name, "uid": "1"}, "spec": {self.source: {}}}
        if resource not in (PODS, CLAIMS):
            raise NotFound(name)
        return self.created if resource == PODS else self.claim

    async def create(self, _, obj, params=None):
        obj["spec"]["securityContext"].update(self.injected)
        obj["metadata"]["name"], obj["spec"]["nodeName"], obj["status"] = "copy", "node", {"phase": "Running"}
        for container in obj["spec"].get("initContainers", ()):
            assert container["volumeMounts"] == []
            if code := self._exit_code(container["command"]):
                status = {"name": container["name"], "state": {"terminated": {"exitCode": code}}}
                obj["status"] = {"phase": "Failed", "initContainerStatuses": [status]}
        self.created = obj
        return obj

    def _exit_code(self, command):
        return subprocess.call([word.replace("/proc/self/attr/current", str(self.label_file)) for word in command])


REFUSED = {
    "random level": Cluster(pod()),
    "local volume": Cluster(pod(), source="local"),
    "unknown volume": Cluster(pod(), source=""),
    "only a type": Cluster(pod({"seLinuxOptions": {"type": "container_t"}})),
    "second Pod with another level": Cluster(pod(LEVEL), pod(LEVEL, OTHER_LEVEL)),
    "admission changes the level": Cluster(pod(LEVEL), injected=OTHER_LEVEL),
    "CronJob that may start": Cluster(cron_jobs=[cron_job()]),
}
COPIED = {
    "no security module": Cluster(pod(), label=""),
    "AppArmor": Cluster(pod(), label="cri-containerd.apparmor.d (enforce)\n"),
    "runtime without labels": Cluster(pod(), label="system_u:system_r:unconfined_service_t:s0\0"),
    "unconfined range": Cluster(pod(), label="unconfined_u:unconfined_r:unconfined_t:s0-s0:c0.c1023\0"),
    "same level": Cluster(pod(LEVEL), pod(container=LEVEL)),
    "privileged application": Cluster(pod(container={"privileged": True})),
    "stopped application": Cluster(cron_jobs=[cron_job(suspend=True)]),
    "host path": Cluster(pod(), source="hostPath"),
    "consent": Cluster(pod(), annotations={MAY_BE_RELABELED: "true"}),
    "Hanse": Cluster(pod(), compiler="CPython"),
}


@pytest.mark.parametrize("case", REFUSED)
async def test_a_claim_is_not_mounted_where_its_labels_could_change(tmp_path, case):
    with pytest.raises(BackupError, match=r"node node uses SELinux, so mounting claim data .*seLinuxOptions\.level"):
        await REFUSED[case].start(tmp_path)


@pytest.mark.parametrize("case", COPIED)
async def test_a_claim_is_mounted_where_labels_do_not_matter(tmp_path, case):
    assert (await COPIED[case].start(tmp_path))["status"]["phase"] == "Running"


async def test_a_clone_needs_no_safeguard_and_prefers_the_node_of_its_snapshot(tmp_path):
    created = await Cluster(pod(), injected={"fsGroup": 7}).start(tmp_path, Substitutes(clones={"data": "clone"}))
    assert [volume["persistentVolumeClaim"] for volume in created["spec"]["volumes"]] == [{"claimName": "clone"}]
    [[term]] = created["spec"]["affinity"]["nodeAffinity"].values()
    assert term["preference"]["matchFields"][0]["values"] == ["node"]


@pytest.mark.parametrize("injected", [{}, {"fsGroup": 0}, {"fsGroup": 999}])
async def test_the_kubelet_has_no_fs_group_to_apply_to_a_writable_volume(tmp_path, injected):
    spec = (await Cluster(pod({"fsGroup": 999}), label="", injected=injected).start(tmp_path))["spec"]
    is_read_only = spec["volumes"][0]["persistentVolumeClaim"].get("readOnly", False)
    assert ("fsGroup" in spec["securityContext"], is_read_only) == (bool(injected), bool(injected))


@pytest.mark.parametrize(("version", "expected"), [("v1.34.1-gke.1829001", None), ("v1.34.1-eks-113cf36", "false")])
async def test_a_copy_pod_is_no_extended_duration_pod_of_gke(tmp_path, version, expected):
    annotations = (await Cluster(gitVersion=version).start(tmp_path))["metadata"]["annotations"]
    assert annotations.get("cluster-autoscaler.kubernetes.io/safe-to-evict") == expected
