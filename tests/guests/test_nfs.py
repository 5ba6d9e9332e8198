"""
Pods share a volume of Debian's nfs-ganesha. The tests share the cluster and run in file order.

The Pods run on a guest, because the kernel of this machine may have no NFS client.
"""

import dataclasses
import ipaddress
import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from provisioner.machines.base_image import BaseImage, ensure_base_image
from tests.guests.sites import MASTER, guest_site
from tests.machines.conftest import operator as operator, run
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(3600)  # the first test may build the kernel
GANESHA = BaseImage("trixie", ("nfs-ganesha", "nfs-ganesha-vfs"))
CONFIGURATION = """
NFS_CORE_PARAM {
  Bind_addr = %s; Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; Enable_UDP = false;
  Allow_Set_Io_Flusher_Fail = true;
}
NFSV4 { Graceless = true; Only_Numeric_Owners = true; }
EXPORT {
  Export_Id = 1; Path = /srv/files; Pseudo = /shared; Access_Type = RW; Squash = No_Root_Squash; SecType = sys;
  FSAL { Name = VFS; }
}
"""
SERVE = """
mount --bind "$1" "$0/srv"; mount -t proc proc "$0/proc"
mount -t tmpfs run "$0/run"; mkdir -p "$0/var/lib/nfs"; mount -t tmpfs state "$0/var/lib/nfs"
ln -sf /proc/self/mounts "$0/etc/mtab"
exec chroot "$0" ganesha.nfsd -F -L STDERR -p /run/ganesha.pid -f /srv/ganesha.conf
"""
CLAIM = {"persistentVolumeClaim": {"claimName": "shared"}}


@dataclasses.dataclass
class Server:
    pid: int
    source: dict
    """The field `nfs` of a volume."""
    files: Path


@pytest.fixture(scope="module")
def site(operator, tmp_path_factory):
    with guest_site(operator, "nfs", 1, tmp_path_factory.mktemp("nfs")) as site:
        site.provision({"hosts": [MASTER]})
        yield site


@pytest.fixture(scope="module")
def server(site):
    """It listens only on the bridge of the test hosts."""
    root = ensure_base_image(site.operator.home / "cache", print, GANESHA)
    folder, address = site.folder / "nfs", str(ipaddress.ip_interface(f"{site.address(0)}/24").network[1])
    (folder / "files").mkdir(parents=True)
    (folder / "ganesha.conf").write_text(CONFIGURATION % address)
    with subprocess.Popen(["unshare", "--mount", "sh", "-ec", SERVE, root.resolve(), folder]) as process:
        try:
            eventually(lambda: run(["ss", "-Hlnt", "src", f"{address}:2049"]).out, "the server listens", 60)
            yield Server(process.pid, {"server": address, "path": "/shared"}, folder / "files")
        finally:
            process.kill()


def start(site, name, volume, **mount):
    container = {"securityContext": {"runAsUser": 0}, "volumeMounts": [{"name": "data", "mountPath": "/data", **mount}]}
    site.start(name, container, volumes=[{"name": "data", **volume}])


def test_two_pods_share_a_claim(site, server):
    common, size = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}, {"storage": "1Gi"}
    for kind, spec in (
        ("PersistentVolume", {"capacity": size, "nfs": server.source, "mountOptions": ["nfsvers=4.1"]}),
        ("PersistentVolumeClaim", {"resources": {"requests": size}}),
    ):
        manifest = {"apiVersion": "v1", "kind": kind, "metadata": {"name": "shared"}, "spec": common | spec}
        site.kubectl("create", "-f-", stdin=json.dumps(manifest))
    for name in ("first", "second"):
        start(site, name, CLAIM)
        site.exec(name, f"echo {name} >> /data/names")

    assert site.exec("first", "cat /data/names").split() == ["first", "second"]
    assert (server.files / "names").read_text().split() == ["first", "second"]
    assert "vers=4.1" in site.exec("second", "grep /data /proc/mounts")


def test_a_pod_mounts_the_export_read_only_without_a_claim(site, server):
    start(site, "reader", {"nfs": server.source | {"readOnly": True}})

    assert site.exec("reader", "cat /data/names").split() == ["first", "second"]
    assert "Read-only" in site.exec("reader", "touch /data/more 2>&1 || true")


def test_a_pod_gets_a_directory_of_its_own(site, server):
    start(site, "tenant", CLAIM, subPath="tenant")
    site.exec("tenant", "echo mine > /data/file")

    assert (server.files / "tenant" / "file").read_text() == "mine\n"


def test_another_pod_starts_while_the_server_hangs(site, server):
    os.kill(server.pid, signal.SIGSTOP)
    try:
        site.start("unrelated")
        assert site.exec("unrelated", "echo runs") == "runs"
    finally:
        os.kill(server.pid, signal.SIGCONT)


def test_deleting_the_pods_unmounts_the_volume_and_keeps_its_files(site, server):
    site.kubectl("delete", "pods", "--all")

    eventually(lambda: ":/shared" not in site.hosts.sh(0, "cat /proc/mounts"), "nothing is mounted")
    assert {path.name for path in server.files.rglob("*")} == {"names", "tenant", "file"}
