"""
Project quotas limit `local` volumes to their requested size.

The test needs a kernel with project quotas, so it boots Debian's user-mode Linux with this machine's files and a
separate disk.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.timeout(600), pytest.mark.skipif(os.geteuid() != 0, reason="apt-get needs root")]
GUEST = Path(__file__).with_name("quota_guest.py")
PACKAGES = ("user-mode-linux", "xfsprogs", "libinih1", "liburcu8")
LIBRARIES = "usr/lib/x86_64-linux-gnu"


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Unpack the required packages without installing them."""
    root = tmp_path_factory.mktemp("programs")
    subprocess.run(["apt-get", "download", "-qq", *PACKAGES], cwd=root, check=True, capture_output=True)
    for package in root.glob("*.deb"):
        subprocess.run(["dpkg-deb", "--extract", package, root], check=True)
    return root


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_volume_is_limited_to_requested_size(programs: Path, tmp_path: Path, kind: str) -> None:
    disk = tmp_path / "disk"
    with disk.open("wb") as file:
        file.truncate(320 << 20)
    make = {
        "ext4": ["mkfs.ext4", "-q", "-F", "-O", "project,quota", "-E", "quotatype=prjquota", disk],
        "xfs": [programs / "sbin" / "mkfs.xfs", "-q", "-f", disk],
    }
    subprocess.run(make[kind], check=True, env={**os.environ, "LD_LIBRARY_PATH": str(programs / LIBRARIES)})
    [modules] = programs.glob("usr/lib/uml/modules/*/kernel/fs/quota")
    kernel = ["rootfstype=hostfs", "rootflags=/", "ro", "mem=256M", "quiet", "con=null", "con0=fd:0,fd:1"]
    first = [f"ubda={disk}", f"init={sys.executable}", f"PYTHONPATH={GUEST.parents[2]}", "--", GUEST, modules, kind]
    command = [programs / "usr/bin/linux.uml", *kernel, *first]

    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)

    reports = [line.partition(" ")[2] for line in done.stdout.splitlines() if line.startswith("FOUND ")]
    assert len(reports) == 1, done.stdout
    assert json.loads(reports[0]) == {
        "made": [4, 4], "grown": [8, 8], "copied": [12, 12], "snapshot": 0, "made again": [2, 2],
    }  # fmt: skip
