"""
With slow or hung disks under etcd, the API fails requests in time and recovers automatically.

Each member's data is on its own loop-mounted file system. A process started in advance thaws a frozen file system,
because a process blocked on a write to it cannot be killed.
"""

import asyncio
import contextlib
import os
import shutil
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import aiohttp
import pytest

from tests.integration.conftest import server_options
from tests.integration.etcd.trio import CONFIG_MAPS, Etcd, Member, Traffic, client, serving, three_members
from tests.long_runs import long_run
from tests.waiting import TIMEOUT

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("mkfs.ext4"), reason="filesystems need root and mkfs"),
    pytest.mark.needs_root,
]
THROTTLE = Path("/sys/fs/cgroup/blkio")


@pytest.fixture
def disks(tmp_path: Path) -> Iterator[Path]:
    """Yield a directory with one mount per member."""
    folder = tmp_path / "disks"
    mounted: list[Path] = []
    try:
        for name in ("a", "b", "c"):
            file, mount = tmp_path / f"{name}.img", folder / name
            mount.mkdir(parents=True)
            with file.open("wb") as image:
                image.truncate(256 << 20)
            subprocess.run(["mkfs.ext4", "-q", "-F", str(file)], check=True)
            if subprocess.run(["mount", "-o", "loop", str(file), str(mount)], capture_output=True).returncode:
                pytest.skip("no loop device is free")
            mounted.append(mount)
            shutil.rmtree(mount / "lost+found")
            mount.chmod(0o700)
        yield folder
    finally:
        for mount in mounted:
            subprocess.run(["umount", str(mount)], check=True)


@pytest.fixture
async def etcd(disks: Path) -> AsyncIterator[Etcd]:
    async with three_members(disks) as members:
        yield members


@contextlib.contextmanager
def frozen(mounts: list[Path]) -> Iterator[None]:
    """Freeze the mounts until the block or this process ends. Either closes the input of the thawing process."""
    names = " ".join(map(str, mounts))
    thaw = f"read -r _; for m in {names}; do fsfreeze --unfreeze $m; done"
    with subprocess.Popen(["sh", "-c", thaw], stdin=subprocess.PIPE, start_new_session=True):
        for mount in mounts:
            subprocess.run(["fsfreeze", "--freeze", str(mount)], check=True)
        yield


def disk_of(member: Member) -> Path:
    return member.log.parent / member.name


async def test_api_fails_over_when_leader_disk_hangs(etcd: Etcd, tmp_path: Path) -> None:
    async with serving(server_options(etcd.urls, tmp_path)) as server, client(server) as session:
        leader = await etcd.leader(session)
        traffic = Traffic(session)
        await traffic.begin()
        await traffic.wait_for_new_write()

        with frozen([disk_of(leader)]):
            began = time.monotonic()
            await traffic.wait_for_new_write()
            print(f"writes resumed {time.monotonic() - began:.1f} s after the leader's disk hung")

        await traffic.wait_for_new_write()
        await traffic.end_and_check()


@long_run
async def test_requests_fail_in_time_when_all_disks_hang(etcd: Etcd, tmp_path: Path) -> None:
    async with serving(server_options(etcd.urls, tmp_path)) as server, client(server) as session:
        await etcd.leader(session)
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "nowhere"}}

        with frozen([disk_of(member) for member in etcd.members]):
            began = time.monotonic()
            async with session.post(CONFIG_MAPS, json=body, timeout=aiohttp.ClientTimeout(TIMEOUT)) as response:
                reported = await response.json()
            took = time.monotonic() - began

        print(f"refused after {took:.1f} s: {reported}")
        assert reported["kind"] == "Status"
        assert response.status in (503, 504)
        async with asyncio.timeout(TIMEOUT):
            while True:  # until the write is rejected or its outcome is known
                async with session.post(CONFIG_MAPS, json=body) as response:
                    if response.status in (201, 409):
                        break
                await asyncio.sleep(0.2)


@long_run
async def test_slow_leader_disk_causes_no_long_stall(etcd: Etcd, tmp_path: Path) -> None:
    if not (THROTTLE / "blkio.throttle.write_bps_device").exists():
        pytest.skip("this machine has no blkio controller of cgroup v1")
    async with serving(server_options(etcd.urls, tmp_path)) as server, client(server) as session:
        leader = await etcd.leader(session)
        traffic = Traffic(session)
        await traffic.begin()
        await traffic.wait_for_new_write()

        with throttled(leader, 200_000):
            began, before = time.monotonic(), len(traffic.acknowledged)
            await asyncio.sleep(20)
            gaps = [b - a for a, b in zip(traffic.seen_at, traffic.seen_at[1:], strict=False) if b > began]
            written = len(traffic.acknowledged) - before

        await traffic.end_and_check()
        print(f"{written} writes in 20 s on a disk of 200 kB/s, longest gap {max(gaps):.1f} s")
        assert written > 20
        assert max(gaps) < 10


@contextlib.contextmanager
def throttled(member: Member, rate: int) -> Iterator[None]:
    """Limit the member's writes to `rate` bytes per second."""
    assert member.process is not None
    device = os.stat(disk_of(member)).st_dev
    group = THROTTLE / f"hanse-slow-{os.getpid()}"
    group.mkdir()
    try:
        (group / "blkio.throttle.write_bps_device").write_text(f"{os.major(device)}:{os.minor(device)} {rate}")
        (group / "cgroup.procs").write_text(str(member.process.pid))
        yield
    finally:
        for process in (group / "cgroup.procs").read_text().split():
            (THROTTLE / "cgroup.procs").write_text(process)
        group.rmdir()
