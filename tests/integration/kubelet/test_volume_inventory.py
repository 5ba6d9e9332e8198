"""A node compares its disk with what the API expects, while real disks are mounted, unmounted and swapped."""

import asyncio
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from cluster.api.storage.expected_volumes import Expect, ExpectedVolume
from cluster.api.storage.volume_problems import Reason
from cluster.kubelet.volumes import differences, local_directories, local_usage, survey
from cluster.kubelet.volumes.btrfs.pool import Pool
from cluster.kubelet.volumes.local_copies import RESERVATIONS
from cluster.kubelet.volumes.local_directories import LocalDirectories, NoSpace
from cluster.kubelet.volumes.mounts import bind, kernel_lacks, mounts_below
from cluster.kubelet.volumes.volume import VolumeError

MIB = 2**20


def unmount_below(directory: Path) -> None:
    """
    Detach the mounts without requiring that they are idle.

    A pool's loop device keeps its disk busy while a parallel test has the device open, or has a copy of its mount.
    """
    for point in mounts_below(directory):
        subprocess.run(["umount", "--lazy", point], check=True)


class Host:
    def __init__(self, top: Path) -> None:
        self.top, self.root = top, top / "var lib" / "volumes"
        self.root.mkdir(parents=True)
        self.restart()

    def restart(self) -> None:
        self.volumes = LocalDirectories(self.root, inventory_file=self.top / "expected.json")
        self.volumes.usage.threshold = lambda _: 0

    def mount(self, disk: str, *options: str) -> None:
        (self.top / disk).mkdir(exist_ok=True)
        bind(self.top / disk, self.root, options)

    def unmount(self) -> None:
        unmount_below(self.root)

    async def make(self, *names: str, **how: bool) -> None:
        for name in names:
            path = await self.volumes.make(name, 16 * MIB, **how)
            (path if path.is_file() else path / "row").write_text(name)

    async def expect(self, *names: str, **others: ExpectedVolume) -> None:
        needed = {name: ExpectedVolume(Expect.NEEDED, f"shop/{name}") for name in names}
        await self.volumes.expect(needed | {f"pvc-{name}": volume for name, volume in others.items()})

    def problems(self) -> set[tuple[str, str]]:
        self.volumes.inventory.check()
        return {(problem.reason, problem.volume) for problem in self.volumes.inventory.problems()}

    async def assert_takes_nothing(self) -> None:
        before, capacity = os.listdir(self.root), await self.volumes.disk_capacity()
        assert (capacity.available, capacity.available_for_btrfs) == (0, 0)
        for how in ({}, {"as_image": True}, {"as_btrfs": True}):
            with pytest.raises(NoSpace):
                await self.volumes.make("pvc-new", MIB, **how)
        with pytest.raises(NoSpace):
            await self.volumes.make("pvc-a", 32 * MIB)
        with pytest.raises(NoSpace):
            await self.volumes.copy("pvc-new", MIB, "pvc-a")
        with pytest.raises(VolumeError):
            await self.volumes.delete("pvc-a")
        assert os.listdir(self.root) == before


@pytest.fixture
def host(tmp_path, monkeypatch):
    """The node keeps no share of the disk free, so the tests do not depend on how full this machine's disk is."""
    monkeypatch.setattr(survey, "HOST_CONFIGURATION", tmp_path)
    monkeypatch.setattr(differences, "SETTLE_SECONDS", 0)
    monkeypatch.setattr(local_directories, "RESERVED_SHARE", 0)
    monkeypatch.setattr(local_usage, "_MAX_MARGIN", 0)
    yield Host(tmp_path)
    unmount_below(tmp_path)


async def test_a_node_that_boots_without_its_disk_creates_nothing_until_it_returns(host):
    host.mount("data")
    await host.make("pvc-a")
    await host.make("pvc-b", as_btrfs=True)
    await host.expect("pvc-a", "pvc-b")
    assert not host.problems()

    host.unmount()
    host.restart()
    assert host.problems() == {(Reason.DISK_MISSING, "")}
    await host.assert_takes_nothing()

    host.mount("data")
    assert not host.problems()
    await host.make("pvc-new")
    assert (host.root / "pvc-b" / "subvolume" / "row").read_text() == "pvc-b"


@pytest.mark.parametrize("file", ["fstab", "systemd/system/local-fs.target.wants/data.mount"])
async def test_a_node_without_volumes_waits_for_its_configured_disk(host, file):
    (host.top / file).parent.mkdir(parents=True, exist_ok=True)
    escaped = str(host.root).replace(" ", "\\040")
    (host.top / file).write_text(f"# {escaped}\nLABEL=data {escaped}/ ext4 nofail 0 2\nWhere={host.root}\n")
    await host.assert_takes_nothing()
    assert [problem.is_critical for problem in host.volumes.inventory.problems()] == [False]

    host.mount("data")
    await host.make("pvc-a")


async def test_an_empty_disk_is_used_once_the_claims_are_known_to_be_lost(host):
    host.mount("old")
    await host.make("pvc-a")
    await host.expect("pvc-a")
    host.unmount()
    host.mount("new")
    await host.assert_takes_nothing()

    await host.expect(a=ExpectedVolume(Expect.OPTIONAL, "shop/a"))
    await host.make("pvc-new")
    with pytest.raises(VolumeError, match="must not take its place"):
        await host.volumes.make("pvc-a", 32 * MIB)


async def test_a_disk_that_is_mounted_over_volumes_is_named_as_the_cause(host):
    await host.make("pvc-a", "pvc-forgotten")
    await host.expect("pvc-a")
    host.mount("data")

    assert host.problems() == {(Reason.VOLUME_HIDDEN, "pvc-a"), (Reason.VOLUME_UNKNOWN, "pvc-forgotten")}
    await host.assert_takes_nothing()

    host.unmount()
    await asyncio.to_thread(subprocess.run, ["cp", "-a", f"{host.root}/.", host.top / "data"], check=True)
    host.mount("data")
    assert (Reason.VOLUME_HIDDEN, "pvc-a") not in host.problems()


async def test_a_read_only_disk_offers_nothing(host):
    host.mount("data")
    await host.make("pvc-a")
    await host.expect("pvc-a")
    host.unmount()
    host.mount("data", "ro")

    assert host.problems() == {(Reason.DISK_FAILING, "")}
    await host.assert_takes_nothing()


async def test_a_replica_is_told_from_a_volume_and_reports_a_failing_image(host):
    await host.make("pvc-a", as_btrfs=True)
    await host.volumes.make_replica("pvc-copy", 16 * MIB)
    await host.expect()
    host.problems()
    assert {each.volume for each in host.volumes.inventory.problems() if "its replica" in each.message} == {"pvc-copy"}

    await host.expect(a=ExpectedVolume(Expect.OPTIONAL), copy=ExpectedVolume(Expect.OPTIONAL))
    await asyncio.to_thread(subprocess.run, ["mount", "-o", "remount,ro", Pool(host.root).path], check=True)
    assert (Reason.DISK_FAILING, "pvc-copy") in host.problems()


async def test_differences_are_found_in_both_directions(host, monkeypatch):
    await host.make("pvc-a", "pvc-gone", "pvc-unknown")
    await host.make("pvc-b", "pvc-subvolume", as_btrfs=True)
    for name in ("pvc-gone", "pvc-subvolume"):
        shutil.rmtree(host.root / name)
    await host.expect("pvc-a", "pvc-b", "pvc-gone")
    unknown = {(Reason.VOLUME_UNKNOWN, "pvc-unknown"), (Reason.VOLUME_UNKNOWN, "pvc-subvolume")}
    assert host.problems() == {(Reason.VOLUME_MISSING, "pvc-gone"), *unknown}

    (host.root / RESERVATIONS / "pvc-subvolume.btrfs").unlink()
    await host.volumes.delete("pvc-subvolume")
    assert (Reason.VOLUME_UNKNOWN, "pvc-subvolume") not in host.problems()

    Pool(host.root).remove()
    monkeypatch.setattr(differences, "SETTLE_SECONDS", 3600)
    assert host.problems() == {(Reason.VOLUME_MISSING, "pvc-gone"), (Reason.VOLUME_MISSING, "pvc-b")}


@pytest.mark.parametrize("how", [{}, {"as_image": True}, {"as_btrfs": True}])
async def test_a_volume_of_another_node_is_deleted_only_if_it_was_never_used(host, how):
    elsewhere = ExpectedVolume(Expect.ELSEWHERE, host="other")
    await host.volumes.make("pvc-leftover", 16 * MIB, **how)
    await host.expect(leftover=elsewhere)
    assert not (host.root / "pvc-leftover").exists()

    await host.make("pvc-swapped", **how)
    await host.expect(swapped=elsewhere)
    assert host.problems() == {(Reason.VOLUME_UNKNOWN, "pvc-swapped")}
    assert "expects them on other" in host.volumes.inventory.problems()[0].message


async def test_a_kernel_without_btrfs_has_no_capacity_for_it(host, monkeypatch):
    assert not kernel_lacks("btrfs")
    monkeypatch.setattr(local_directories, "kernel_lacks", lambda _: kernel_lacks("absentfs"))

    capacity = await host.volumes.disk_capacity()
    assert capacity.available > capacity.available_for_btrfs == 0
    with pytest.raises(NoSpace, match="kernel has no Btrfs"):
        await host.volumes.make("pvc-a", MIB, as_btrfs=True)
    assert not list(host.root.glob(".btrfs*"))


async def test_a_host_that_cannot_create_the_image_stops_offering_it(host, monkeypatch):
    monkeypatch.setattr(shutil, "which", lambda _: "false")
    with pytest.raises(NoSpace, match="exit status 1"):
        await host.volumes.make("pvc-a", MIB, as_btrfs=True)
    assert (await host.volumes.disk_capacity()).available_for_btrfs == 0
