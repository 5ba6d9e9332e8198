"""How an instance prepares its dedicated etcd disk on the first and later boots."""

import os
import pathlib
import shutil
import subprocess

import pytest

import provisioner.machines.aws as aws_package

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("mkfs.ext4"), reason="filesystems need root and mkfs"
)
SCRIPT = pathlib.Path(aws_package.__file__).with_name("etcd_disk.sh")


def test_blank_disk_is_formatted_for_etcd_and_used_disks_are_untouched(tmp_path: pathlib.Path) -> None:
    fstab, folder = tmp_path / "fstab", tmp_path / "etcd"
    fstab.touch()
    script = SCRIPT.read_text().replace("/etc/fstab", str(fstab)).replace("/var/lib/etcd", str(folder))
    disks = {name: tmp_path / name for name in ("used", "blank")}
    for image in disks.values():
        with image.open("wb") as file:
            file.truncate(64 << 20)
    subprocess.run(["mkfs.ext4", "-q", str(disks["used"])], check=True)
    before = disks["used"].read_bytes()
    # None of this machine's disks is listed, so none can be formatted.
    listed = "\n".join([f"{disks['used']} disk Amazon Elastic Block Store", f"/dev/null disk {'Instance Storage'}",
                        f"{disks['blank']} disk Amazon Elastic Block Store"])  # fmt: skip
    (tmp_path / "lsblk").write_text(f"#!/bin/sh\ncase $1 in -dnpo) echo '{listed}';; *) echo one;; esac\n")
    (tmp_path / "lsblk").chmod(0o755)
    path = f"{tmp_path}:{os.environ['PATH']}"

    def boot(then: str) -> str:
        """Run the script in a mount namespace, so that its mounts are discarded."""
        argv = ["unshare", "-m", "sh", "-c", f"{script}\n{then}"]
        return subprocess.run(argv, env={"PATH": path}, capture_output=True, text=True, check=True).stdout

    assert boot(f"findmnt -no FSTYPE {folder}; ls -A {folder}; touch {folder}/data").split() == ["ext4"]
    assert fstab.read_text().split()[:3] == ["LABEL=hanse-etcd", str(folder), "ext4"]
    assert boot(f"findmnt {folder} || echo none").strip() == "none"  # fstab mounts it from now on
    assert boot(f"mount {disks['blank']} {folder}; ls {folder}").split() == ["data"]
    assert disks["used"].read_bytes() == before
