"""What has been reported as written is still there after a power cut."""

import hashlib
import io
import os
import runpy
import subprocess
import tarfile

import pytest

from cluster import settings
from cluster.kubelet.volumes.local_directories import LocalDirectories
from cluster.pki.pair_files import PairFiles
from cluster.process.atomic_file import remove_durably, write_atomically
from provisioner.actions.etcd.restore import MARK, SWAP_DATA
from provisioner.bundle import runtime
from provisioner.phases.distribution.host_commands import UNPACK
from tests.lossy_disk import cut_power, lossy_disk
from tests.waiting import until

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(os.geteuid() != 0, reason="mounts need root")]

MIB = 2**20


@pytest.fixture
def disk(tmp_path):
    with lossy_disk(tmp_path / "image", tmp_path / "disk") as point:
        yield point


def cut(disk):
    cut_power(disk.with_name("image"), disk)


def test_a_file_keeps_its_content_and_mode_and_stays_deleted(disk):
    write_atomically(file := disk / "new/folder/file", b"content", mode=0o640)
    cut(disk)
    assert (file.read_bytes(), file.stat().st_mode & 0o777) == (b"content", 0o640)

    remove_durably(file)
    cut(disk)
    assert not file.exists()


def test_a_renewed_pair(disk):
    pair = PairFiles.at(disk / "kubelet")
    for file in (pair.certificate, pair.key):
        write_atomically(file, b"old")

    assert pair.install(b"certificate", b"key", instead_of=b"old")
    cut(disk)

    assert (pair.certificate.read_bytes(), pair.key.read_bytes()) == (b"certificate", b"key")


def test_an_unpacked_release_and_its_runtime(disk, tmp_path):
    files = {"bin/kubelet": os.urandom(MIB), f"{runtime.DIRECTORY}/{runtime.KEY_FILE}": b"key\n"}
    with tarfile.open(fileobj=(archive := io.BytesIO()), mode="w") as tar:
        for name, content in files.items():
            (member := tarfile.TarInfo(name)).size = len(content)
            tar.addfile(member, io.BytesIO(content))
    (zstd := tmp_path / "zstd").write_text("#!/bin/sh\nexec cat\n")  # the archive is not compressed
    zstd.chmod(0o755)
    script, digest = UNPACK.replace(str(settings.INSTALL_ROOT), str(disk)), hashlib.sha256(archive.getvalue())

    argv = ["sh", "-c", script, "sh", "abc", digest.hexdigest(), zstd, "", "", "stdin"]
    subprocess.run(argv, input=archive.getvalue(), check=True)
    cut(disk)

    assert {name: (disk / "releases/abc" / name).read_bytes() for name in files} == files
    assert (disk / "releases" / settings.RUNTIMES_IN_RELEASES / "key" / runtime.KEY_FILE).read_bytes() == b"key\n"


def test_restored_etcd_data_and_the_data_that_it_has_replaced(disk):
    write_atomically(disk / "member/db", b"old")
    write_atomically(disk / "restoring/member/db", b"restored", durable=False)

    subprocess.run(["sh", "-c", SWAP_DATA.replace("hanse-etcd:", "root:"), "sh", disk, "id"], check=True)
    cut(disk)

    assert [(disk / name).read_text() for name in ("member/db", MARK, "replaced/db")] == ["restored", "id", "old"]


@pytest.mark.parametrize("change", ["file", "mode", "link", "removal"])
def test_each_change_of_a_roles_files(disk, change):
    installer = runpy.run_path("playbooks/library/hanse_files.py")["Installer"](False)
    write_atomically(path := disk / "file", b"old", mode=0o644)

    def observed():
        return os.path.lexists(path) and (path.lstat().st_mode, path.lstat().st_size)

    before = observed()
    {
        "file": lambda: installer.file({"path": path}, b"longer"),
        "mode": lambda: installer.file({"path": path, "mode": "0600"}, b"old"),
        "link": lambda: installer.link(path, "releases/abc"),
        "removal": lambda: installer.remove(path),
    }[change]()
    after = observed()
    cut(disk)

    assert observed() == after != before


@pytest.mark.parametrize("as_image", [False, True])
async def test_a_volume_is_created_copied_and_deleted(disk, as_image):
    volumes, content = LocalDirectories(disk / "volumes"), os.urandom(MIB)
    path = await volumes.make("pvc-1", 2 * MIB, as_image=as_image)
    cut(disk)
    assert path.stat().st_size == 2 * MIB if as_image else path.is_dir()

    (path if as_image else path / "table").write_bytes(content)
    copy = await until(lambda: volumes.copy("snap-1", 2 * MIB, "pvc-1", as_image=as_image), "the copy is complete")
    cut(disk)
    assert (copy if as_image else copy / "table").read_bytes() == content

    await volumes.delete("pvc-1")
    cut(disk)
    assert (await volumes.disk_capacity()).volumes.keys() == {"snap-1"}
