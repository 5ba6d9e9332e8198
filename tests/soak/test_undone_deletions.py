"""A release, a namespace and a claim come back with every write, with the commands of the manual, on three hosts."""

import os
import pathlib
import time
import uuid

import pytest

from cluster.api.storage.replicas import Reason, survival_of
from cluster.settings import LOCAL_VOLUMES_DIR
from tests.bench.recovery.sites import note
from tests.helm_programs import PINS, helm_program
from tests.machines.conftest import WEB, operator, run  # noqa: F401
from tests.machines.windows import local_cluster
from tests.soak.replicated_database import Cluster, wait_for

pytestmark = pytest.mark.timeout(1800)
NAME, CHART = "undo", pathlib.Path(__file__).parents[1] / "charts" / "notes"


@pytest.fixture(scope="module")
def cluster(operator):  # noqa: F811
    with local_cluster(operator, NAME, 3, "--masters=1") as site:
        yield Cluster(site)


class Notes:
    """The chart in a namespace of its own, and the lines that were written to its claim."""

    def __init__(self, cluster, folder, storage_class, helm_version):
        self.cluster, self.site, self.namespace, self.lines = cluster, cluster.site, f"shop-{storage_class}", []
        home = self.site.operator.home
        kubeconfig = home / "clusters" / NAME / "kubeconfig"
        assert kubeconfig.is_file()
        self._helm = helm_program(helm_version)
        self._environment = {"HOME": str(folder), "KUBECONFIG": str(kubeconfig), "PATH": os.environ["PATH"]}
        names = {r"\bdev\b": NAME, r"\bshop\b": self.namespace}
        self.terminal = self.site.operator.terminal(folder, names)
        self.terminal.environment |= {"KUBECONFIG": str(kubeconfig)}
        values = f"--set=image={WEB},storageClass={storage_class},readsNodes=true"
        self.helm("install", self.namespace, str(CHART), values, "--create-namespace", "--no-hooks")

    def helm(self, *arguments):
        done = run([str(self._helm), *arguments, "-n", self.namespace], env=self._environment, timeout=300)
        assert done.code == 0, done.err

    def kubectl(self, *arguments):
        return self.site.kubectl("-n", self.namespace, *arguments)

    def sh(self, script):
        self.kubectl("rollout", "status", "deployment/notes", "--timeout=280s")
        return self.kubectl("exec", "deployment/notes", "--", "sh", "-c", script)

    def write(self):
        """Check that no line is missing, and add one."""
        line = uuid.uuid4().hex
        assert (
            self.sh(f"touch /files/log; cat /files/log; echo {line} >> /files/log; sync /files/log").split()
            == self.lines
        )
        self.lines.append(line)

    @property
    def claim(self):
        return self.cluster.get("pvc", "files", "-n", self.namespace)

    def wait_until_released(self, volume):
        wait_for(lambda: volume not in self.kubectl("get", "pv", "-oname"), "the PersistentVolume is gone")

    def undo(self, *options):
        began = time.monotonic()
        self.site.provision("backup", "restore", NAME, "-n", self.namespace, "--deletion=last", *options)
        note(f"the undo took {time.monotonic() - began:.1f} s")


@pytest.mark.parametrize(
    ("storage_class", "helm"), [("local", min(PINS)), ("instant", max(PINS)), ("replicated", max(PINS))]
)
def test_each_deletion_is_undone_with_every_write(cluster, tmp_path, storage_class, helm):
    notes = Notes(cluster, tmp_path, storage_class, helm)
    notes.write()
    volume = notes.claim["spec"]["volumeName"]
    address = cluster.get("service", "notes", "-n", notes.namespace)["spec"]["clusterIP"]

    notes.helm("uninstall", notes.namespace)
    notes.wait_until_released(volume)
    assert "of Helm release" in notes.terminal.follow("deletions", "Restore")
    notes.write()
    assert cluster.get("service", "notes", "-n", notes.namespace)["spec"]["clusterIP"] == address
    assert cluster.get("clusterrole", f"{notes.namespace}-nodes")
    notes.helm("upgrade", notes.namespace, str(CHART), "--reuse-values", "--set=motto=again", "--no-hooks")
    notes.write()

    notes.kubectl("delete", "pvc", "files", "--wait=false")  # its Pod keeps running, and writes
    notes.write()
    notes.undo()
    notes.write()

    node = cluster.get("pods", "-n", notes.namespace)["items"][0]["spec"]["nodeName"]
    notes.kubectl("delete", "namespace", notes.namespace)
    notes.wait_until_released(volume)
    cluster.power("kill", node)
    cluster.power("start", node)
    notes.undo()
    notes.write()
    notes.helm("rollback", notes.namespace, "1", "--no-hooks")
    notes.write()
    if storage_class == "replicated":
        wait_for(lambda: getattr(survival_of(notes.claim), "reason", "") == Reason.REPLICATED, "it has a replica again")

    notes.helm("uninstall", notes.namespace)
    notes.wait_until_released(volume)
    notes.terminal.follow("deletions", "Make a deletion final")
    wait_for(lambda: volume not in "".join(cluster.site.on_hosts(f"ls {LOCAL_VOLUMES_DIR}")), "no node has the files")
    assert "No deletion is kept" in notes.terminal.run("provision backup list dev --namespace shop")


def test_a_namespace_can_keep_nothing(cluster, tmp_path):
    cluster.site.kubectl("delete", "namespace", "shop-local", "--ignore-not-found")
    notes = Notes(cluster, tmp_path, "local", min(PINS))
    notes.write()
    volume = notes.claim["spec"]["volumeName"]
    notes.terminal.follow("deletions", "Change the time")
    notes.helm("uninstall", notes.namespace)
    notes.wait_until_released(volume)
    assert volume not in "".join(cluster.site.on_hosts(f"ls {LOCAL_VOLUMES_DIR}"))
    wait_for(lambda: cluster.site.status()["healthy"], "the cluster is healthy")
