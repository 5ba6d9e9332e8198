"""Streams on real Btrfs: honest ones give an equal copy, and no other takes what another claim has reserved."""

import errno
import os
import random
import re
import stat
import struct

import pytest

from cluster.data.errors import BackupError
from tests.copies import streams
from tests.copies.kills import KEY
from tests.copies.sites import MIB, running_site, sh, transfer
from tests.seeds import seeds
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(900)

REJECTIONS = r"not enough free storage|much larger than the claim"
ACL = struct.pack("<I" + "HHi" * 5, 2, 1, 7, -1, 2, 5, 70, 4, 5, -1, 16, 5, -1, 32, 0, -1)
CAPABILITY = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)
XATTRS = {"user.a": b"1", "trusted.b": b"2", "security.NTACL": b"3", "system.posix_acl_access": ACL}


@pytest.fixture(params=[("ext4", "1400M"), ("btrfs", "900M")], ids=["image", "disk"])
async def site(tmp_path, request):
    async with running_site(tmp_path / "site", disk=request.param) as site:
        yield site


async def receive(site, stream, name="a", base=""):
    base_id = site.store.record("pvc-data", base).id if base else ""
    await site.receive("data", name, base, streams.framed(stream, KEY, name, base, base_id), key=KEY)


def wait_for_space(site):
    """Wait until the kernel has freed what a rejected stream has written."""
    eventually(lambda: not site.garbage(), "the incomplete copy is deleted")
    sh("sync -f .; btrfs subvolume sync .; btrfs filesystem sync .", site.store.pool.path)  # a commit frees the space


async def test_neighbour_can_fill_its_claim_when_a_stream_has_taken_all_it_can(site):
    await site.make("data")
    neighbour = await site.make("neighbour", 300 * MIB)
    with pytest.raises(BackupError, match=REJECTIONS):
        await receive(site, streams.stream_of(streams.doubling(30)))
    wait_for_space(site)
    with pytest.raises(BackupError, match=REJECTIONS) as rejection:  # noqa: PT012
        for number in range(32):
            await receive(site, streams.stream_of(streams.doubling(14)), f"kept-{number}")
    assert await site.names("data"), rejection.value
    sh("dd if=/dev/zero of=file bs=1M count=295 conv=fsync", neighbour)


async def test_random_streams(site):
    sh("head -c 1M /dev/urandom > table", await site.make("data", MIB))
    neighbour = await site.make("neighbour")
    sh("echo secret > file", neighbour)
    await site.take(["data"], "base")
    before, accepted = (neighbour / "file").stat(), 0
    for seed in seeds(150):
        base = "base" if seed % 2 else ""
        try:
            await receive(site, streams.random_stream(seed, neighbour / "file", bool(base)), base=base)
            accepted += 1
        except BackupError as error:
            assert "Traceback" not in str(error), seed  # noqa: PT017
            assert "killed" not in str(error), seed  # noqa: PT017
            if re.search(REJECTIONS, str(error)):
                wait_for_space(site)
        sh("dd if=/dev/zero of=probe bs=1M count=4 conv=fsync", neighbour)
        await site.drop("data", "a")
    assert 20 < accepted < 130
    assert (neighbour / "file").stat() == before
    assert sorted(os.listdir(site.files("data", "base"))) == ["table"]
    most_memory = sh(f"awk '/VmHWM/ {{print $2}}' /proc/{site.process.pid}/status")
    assert int(most_memory) * 1024 < 200 * MIB


def described(root):
    def entry(path):
        status = path.lstat()
        xattrs = {
            name: os.getxattr(path, name, follow_symlinks=False) for name in os.listxattr(path, follow_symlinks=False)
        }
        facts = [status.st_mode, status.st_uid, status.st_gid, status.st_nlink, status.st_mtime_ns, xattrs]
        return [*facts, status.st_size, data_of(path)] if stat.S_ISREG(status.st_mode) else facts

    return {path.relative_to(root): entry(path) for path in (root, *root.rglob("*"))}


def data_of(path):
    """Return the ranges that are no holes, each with a checksum."""
    ranges, end = [], 0
    with path.open("rb", buffering=0) as file:
        while True:
            try:
                start = file.seek(end, os.SEEK_DATA)
            except OSError as error:
                if error.errno != errno.ENXIO:
                    raise
                return ranges
            end = file.seek(start, os.SEEK_HOLE)
            ranges.append((start, end, hash(os.pread(file.fileno(), end - start, start))))


def change(draw, root):
    paths = sorted(root.rglob("*"))
    directory = draw.choice([root, *(path for path in paths if path.is_dir())])
    new, files = directory / f"n{draw.randrange(10**9)}", [path for path in paths if path.is_file()]
    file = draw.choice(files) if files else None
    either, blocks = draw.choice([file or directory, directory]), 4096 * draw.randrange(200)
    match draw.randrange(13) if file else 0:
        case 0:
            new.write_bytes(draw.randbytes(8192 + blocks))
        case 1:
            new.mkdir()
        case 2:
            with file.open("r+b") as opened:
                os.pwrite(opened.fileno(), draw.randbytes(8192), blocks * draw.choice([1, 20]))
        case 3 | 4:
            sh(f"fallocate -p -o {blocks} -l {4096 * draw.randrange(1, 100)} {file}")
        case 5:
            os.truncate(file, 8192 + blocks * draw.choice([1, 20]))
        case 6:
            mode = either.stat().st_mode
            os.chown(either, draw.randrange(3), draw.randrange(3))
            either.chmod(mode)
        case 7:
            either.chmod(draw.choice([0o4755, 0o2770, 0o600]))
        case 8:
            os.setxattr(either, *draw.choice(list(XATTRS.items())))
        case 9:
            os.setxattr(draw.choice([root, directory]), "system.posix_acl_default", ACL)
        case 10:
            os.setxattr(file, "security.capability", CAPABILITY)
        case 11:
            draw.choice([os.rename, os.link])(file, new)
        case 12:
            for name in os.listxattr(either)[:1]:
                os.removexattr(either, name)


@pytest.mark.parametrize("seed", seeds(4))
async def test_copy_equals_its_source_after_random_changes(tmp_path, seed):
    draw, base = random.Random(seed), ""
    async with running_site(tmp_path / "site", disk=("ext4", "2G")) as site:
        root = (await site.make("source", 128 * MIB)).resolve()
        await site.make("target", 128 * MIB)
        for name in map(str, range(8)):
            for _ in range(25):
                change(draw, root)
            await site.take(["source"], name)
            await site.receive("target", name, base, site.send("source", name, base, key=KEY), key=KEY)
            assert described(site.files("target", name)) == described(site.files("source", name))
            base = name


async def test_zeros_stay_data_and_holes_stay_holes(tmp_path):
    async with running_site(tmp_path / "east") as east, running_site(tmp_path / "west") as west:
        root = await east.make("data")
        await west.make("data")
        sh("head -c 24M /dev/urandom > punched; head -c 1M /dev/urandom | tee appended > far", root)
        await east.take(["data"], "a")
        await transfer(east, west, "data", "a")
        sh("fallocate -p -o 4M -l 16M punched; head -c 2M /dev/zero | tee zeros >> appended", root)
        sh("fallocate -p -o 512K -l 512K far; truncate -s 200M far; echo end >> far", root)
        await east.take(["data"], "b")
        await transfer(east, west, "data", "b", "a")
        assert described(west.files("data", "b")) == described(east.files("data", "b"))
