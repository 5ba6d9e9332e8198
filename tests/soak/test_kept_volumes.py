"""The files of deleted claims on real file systems: they take no room from anything, and give way oldest first."""

import asyncio
import os

import pytest

from cluster.api.storage.expected_volumes import Expect, ExpectedVolume
from cluster.api.storage.local_volumes import Backing
from cluster.machinery.status_errors import ApiError
from tests.copies.sites import MIB, offer, running_site, sh
from tests.waiting import until

pytestmark = pytest.mark.timeout(500)
CASES = [("ext4", Backing.DIRECTORY), ("ext4", Backing.BTRFS), ("btrfs", Backing.BTRFS)]


async def fill(site, claim, backing, mebibytes, size=600):
    files = await site.make(claim, size * MIB, backing)
    await asyncio.to_thread(sh, f"dd if=/dev/zero of=file bs=1M count={mebibytes} conv=fsync status=none", files)
    return files / "file"


async def delete(site, *claims):
    """The first one is the oldest. A new kubelet measures the files first."""
    site.kill()
    site.start()
    times = {f"pvc-{claim}": f"2027-01-0{day}T00:00:00.000000Z" for day, claim in enumerate(claims, 1)}
    return await site.disks.expect(
        "node", {name: ExpectedVolume(Expect.OPTIONAL, deleted=times[name]) for name in times}
    )


@pytest.mark.parametrize(("file_system", "backing"), CASES)
async def test_kept_files_give_way_before_the_disk_is_short(tmp_path, file_system, backing):
    async with running_site(tmp_path / "site", disk=(file_system, "4G")) as site:
        old, new = await fill(site, "old", backing, 400), await fill(site, "new", backing, 400)
        await delete(site, "old", "new")
        await asyncio.sleep(11)
        assert (old.exists(), new.exists()) == (True, True)

        disk = os.statvfs(site.root)
        sh(f"fallocate -l {(disk.f_bavail - disk.f_blocks * 12 // 100) * disk.f_frsize} logs", site.root)

        async def has_given_way():
            free = os.statvfs(site.root).f_bavail
            return not old.exists() and free > disk.f_blocks * 14 // 100

        await until(has_given_way, "the oldest volume has given way", 280, interval=0.3)
        await asyncio.sleep(11)
        assert new.stat().st_size == 400 * MIB


@pytest.mark.parametrize("backing", [Backing.DIRECTORY, Backing.BTRFS])
@pytest.mark.parametrize("wanted", list(Backing))
async def test_a_new_volume_gets_the_room_of_kept_files(tmp_path, backing, wanted):
    async with running_site(tmp_path / "site", disk=("ext4", "3G")) as site:
        size = offer(await site.disks.disk_capacity("node"), wanted) - 200 * MIB
        kept = await fill(site, "old", backing, 500)
        with pytest.raises(ApiError, match="not enough free storage"):
            await site.make("new", size, wanted)
        await delete(site, "old")

        async def is_created():
            if offer(await site.disks.disk_capacity("node"), wanted) < size:
                return False
            try:
                return await site.make("new", size, wanted)
            except ApiError as error:
                assert backing is Backing.BTRFS is not wanted, f"only an image must shrink first: {error}"  # noqa: PT017
                return False

        await until(is_created, "the volume fits", 100, interval=1)
        assert kept.exists() == (backing is wanted is Backing.DIRECTORY)


async def test_files_that_were_used_again_get_their_room_back_and_outlive_their_deletion(tmp_path):
    async with running_site(tmp_path / "site", disk=("ext4", "3G")) as site:
        file = await fill(site, "data", Backing.DIRECTORY, 1)
        before = (await site.disks.disk_capacity("node")).available
        assert (await delete(site, "data")).available > before + 590 * MIB
        await site.disks.make("node", "pvc-data", 600 * MIB, Backing.DIRECTORY, must_exist=True)

        assert (await delete(site, "data")).available < before + 10 * MIB
        await site.disks.remove_kept("node", "pvc-data", "2027-01-01T00:00:00.000000Z")
        assert file.exists()
