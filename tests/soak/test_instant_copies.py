"""Instant copies on real Btrfs file systems: what they contain, what a pass sends, and what faults leave."""

import asyncio
import contextlib
import json
import mmap
import multiprocessing.forkserver
import os
import random
import signal
import stat
import struct
import subprocess
import sys
import zlib
from pathlib import Path

import pytest

from cluster.api.storage.local_volumes import Backing
from cluster.data.copies.instant.copies import common_base
from cluster.data.copies.instant.relay import Relay
from cluster.data.errors import BackupError, Reason
from cluster.kubelet.volumes.btrfs import checkpoints, frames, subvolumes, transfers, trees
from cluster.kubelet.volumes.btrfs.store import MAX_COPIES
from cluster.kubelet.volumes.local_directories import LocalDirectories
from cluster.kubelet.volumes.volume import VolumeError
from cluster.machinery.status_errors import ApiError
from provisioner.operations import clean_host
from tests.copies.kills import KEY, update_until_killed
from tests.copies.links import linked
from tests.copies.sites import MIB, cgroup_versions, own_cgroup, running_site, sh, transfer
from tests.copies.streams import command, framed, stream_of
from tests.lossy_disk import cut_power
from tests.waiting import cancel_and_wait, eventually, until

pytestmark = pytest.mark.timeout(300)

FILL = """
mkdir -m 2750 private; head -c 7400000 /dev/urandom > private/table; chown -R 70:71 private; chmod 4600 private/table
ln private/table hard; ln -s /etc/passwd soft; chown -h 72 soft; mkfifo pipe; touch 'a b*' $'\\xff'; mknod gone c 0 0
truncate -s 64M sparse; echo end >> sparse; chown 1001:5 .; chmod 750 .; cp --reflink private/table twin
touch raw; chattr +C raw; head -c 100000 /dev/urandom >> raw; fallocate -l 1M reserved; mkdir -p a/b/c; echo 1 > a/b/c/d
python3 -c 'import os; [os.setxattr(path, "user.note", b"kept") for path in (".", "hard")]'
"""
CHANGE = """
mv a/b b; mv a b/c/a; rm soft pipe; mkdir soft; truncate -s 100 sparse; cp --reflink private/table third; rm hard
dd if=/dev/urandom of=raw bs=8k count=1 conv=notrunc; fallocate -p -o 8192 -l 65536 twin; echo x >> reserved
python3 -c 'import os; os.removexattr(".", "user.note")'
"""
DESCRIBE = """
find . -printf '%p %y %m %U:%G %l %T@\\n' | sort; find . -type f -printf '%n ' -exec cksum {} \\; | sort
python3 -c 'import os; print([os.listxattr(path) for path in (".", "private/table") if os.path.exists(path)])'
"""
COUNTER = """
import mmap, sys
files = [open(f"{directory}/count", "w+b") for directory in sys.argv[1:]]
first, second = (mmap.mmap(file.fileno(), file.truncate(8)) for file in files)
first, second = memoryview(first).cast("Q"), memoryview(second).cast("Q")
print(flush=True)
for count in range(10**9):
    first[0] = count
    second[0] = count
"""


@pytest.fixture
async def east(tmp_path):
    async with running_site(tmp_path / "east", disk=("ext4", "4G")) as site:
        yield site


@pytest.fixture
async def west(tmp_path):
    async with running_site(tmp_path / "west", disk=("btrfs", "400M")) as site:
        yield site


async def with_standby(east, west, claims=("data",), size=64 * MIB):
    for claim in claims:
        sh(FILL, await east.make(claim, size))
        await west.make(claim, 16 * MIB, Backing.DIRECTORY)
    await east.take(claims, "a")
    for claim in claims:
        await transfer(east, west, claim, "a")


def described(site, copy="", claim="data"):
    return sh(DESCRIBE, site.files(claim, copy))


def scatter(path, pages):
    with path.open("r+b") as file:
        for page in random.Random(1).sample(range(900), pages):
            os.pwrite(file.fileno(), os.urandom(8192), 8192 * page)


async def test_files_go_to_the_standby_and_back_as_differences(east, west):
    await with_standby(east, west)
    assert described(west, "a") == described(east)
    sh(CHANGE, east.files("data"))
    scatter(east.files("data") / "private/table", 50)
    taken = await east.take(["data"], "b")
    assert taken.files["data"].count == 9
    assert await transfer(east, west, "data", "b", "a") < 1.5 * 50 * 8192
    await transfer(east, west, "data", "b", "a")
    assert not list(west.files("data").iterdir())

    await west.activate("data", "b")
    assert described(west) == described(east)
    scatter(west.files("data") / "third", 20)
    sh("cp --reflink raw unlike", west.files("data"))
    await west.activate("data", "b")  # a repeated call keeps these writes
    await west.take(["data"], "c")
    await east.make("new")
    base = common_base(await west.names("data"), await east.names("data"))
    assert await transfer(west, east, "data", "c", base) < 1.5 * 20 * 8192
    with pytest.raises(BackupError) as refused:
        await east.activate("data", "c")
    assert refused.value.reason is Reason.EXISTING_DATA
    await east.share("data", "c", "new")
    await east.activate("new", "c")
    assert described(east, claim="new") == described(west) != described(east)
    assert (await east.take(["data"], "b")).time == taken.time == (await west.complete(["data"]))[1].time


async def test_an_earlier_copy_of_a_database_is_sent_as_the_pages_that_have_changed(east, west):
    """The kernel alone sends each of its large extents in full."""
    files = await east.make("data", 256 * MIB)
    await west.make("data", 256 * MIB)
    sh("head -c 50000001 /dev/urandom > table; head -c 1M /dev/urandom > program; chmod u+s program", files)
    await east.take(["data"], "earlier")
    pages = "for n in $(seq 0 61 6100); do dd if=/dev/urandom of=table bs=8k seek=$n count=1 conv=notrunc; done"
    sh(f"{pages}; echo more >> table; mv table renamed; echo x | dd of=program conv=notrunc", files)
    await east.take(["data"], "later")
    await Relay(east, west).send("data", "data", "later")

    await (relay := Relay(east, west)).send("data", "data", "earlier")

    assert described(west, "earlier") == described(east, "earlier")
    assert relay.sent < 3 * MIB


@pytest.mark.parametrize("order", ["ab", "ba"])
async def test_a_discarded_part_of_a_sparse_file_is_sent_without_the_hole_around_it(east, west, order):
    files = await east.make("data")
    await west.make("data")
    fill = "for at in 0 9000 20000 20002 40959; do dd if=/dev/urandom of=vm/disk bs=1M seek=$at count=1; done"
    sh(f"mkdir vm; {fill}; truncate -s 9G new emptied; echo x >> emptied; ln vm/disk link", files)
    await east.take(["data"], order[0])
    sh("for at in 9000 20000 40959; do fallocate -p -o ${at}M -l 1M vm/disk; done; mv vm moved", files)
    sh("truncate -s 0 emptied; truncate -s 10G emptied; rm new; truncate -s 8G other", files)
    await east.take(["data"], order[1])
    await transfer(east, west, "data", "a")

    assert await transfer(east, west, "data", "b", "a") < 4 * MIB  # even compressed, 1 GiB of zeros is more

    assert sparse_files(west.files("data", "b")) == sparse_files(east.files("data", "b"))


def sparse_files(root):
    def parts(file):
        end = 0
        with contextlib.suppress(OSError):  # the rest is a hole
            while True:
                end = os.lseek(file, start := os.lseek(file, end, os.SEEK_DATA), os.SEEK_HOLE)
                yield start, zlib.crc32(os.pread(file, end - start, start))

    found = {}
    for path in filter(Path.is_file, root.rglob("*")):
        with path.open("rb") as file:
            status = path.stat()
            found[path.relative_to(root)] = status.st_size, status.st_mtime_ns, list(parts(file.fileno()))
    return found


async def test_every_kind_of_write_counts_as_a_change(east):
    sh("head -c 64K /dev/urandom > file; touch raw; chattr +C raw; cat file > raw", files := await east.make("data"))
    neighbour = await east.make("other")
    with (files / "file").open("r+b", buffering=0) as file, mmap.mmap(file.fileno(), 0) as mapped:
        changes = (
            lambda: mapped.write(b"mapped"),
            lambda: mapped.write(b"the same page"),
            lambda: file.write(b"not flushed"),
            lambda: sh("dd if=/dev/zero of=raw bs=4k count=1 conv=notrunc oflag=direct", files),
            lambda: os.setxattr(files / "file", "user.a", b"b"),
            lambda: (files / "raw").chmod(0o600),
            lambda: (files / "raw").rename(files / "renamed"),
        )
        for number, change in enumerate(changes):
            await east.take(["data"], name := f"copy-{number}")
            sh(f"cat {files}/* > written", neighbour)
            assert await east.is_unchanged("data", name), number
            change()
            assert not await east.is_unchanged("data", name), number
    await east.take(["data"], "last")
    await east.activate("data", "copy-0", replace=True)
    assert not await east.is_unchanged("data", "last")
    assert not await east.is_unchanged("data", "missing")


async def test_an_alias_has_the_age_of_its_copy_and_is_unchanged_with_it(east):
    sh("echo first > file", files := await east.make("data"))
    taken = await east.take(["data"], "replica-1")
    alias = await east.alias("data", "replica-1", "standby-1")
    assert (alias.time, alias.files, alias.age > 0) == (taken.time, taken.files, True)
    assert await east.is_unchanged("data", "standby-1")

    sh("echo second > file", files)
    await east.take(["data"], "replica-2")
    assert not await east.is_unchanged("data", "standby-1")


async def test_snapshots_clones_and_a_reboot(east):
    path = await east.make("data")
    sh(FILL, path)
    before = described(east)
    await east.disks.copy("node", "snap-1", MIB, "pvc-data", Backing.DIRECTORY)
    sh(CHANGE, path)
    for name, source, backing in (
        ("clone", "snap-1", Backing.BTRFS),
        ("plain", "snap-1", Backing.DIRECTORY),
        ("again", "pvc-plain", Backing.BTRFS),
    ):
        while not (copy := await east.disks.copy("node", f"pvc-{name}", 200 * MIB, source, backing)):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
        assert sh(DESCRIBE, copy.path) == before
        assert copy.path.endswith("/subvolume") == (backing is Backing.BTRFS)
    assert east.store.pool.free_bytes() > 800 * MIB
    with pytest.raises(ApiError, match="not enough free storage"):
        await east.make("large", (await east.disks.disk_capacity("node")).available_for_btrfs + MIB)
    await east.make("large", (await east.disks.disk_capacity("node")).available_for_btrfs)

    east.kill()
    sh(f"umount {east.store.pool.path}")
    east.start()
    await east.take(["clone"], "a")
    assert described(east, "a", "clone") == before

    subvolumes.create(path / "nested")
    with pytest.raises(BackupError, match="contains Btrfs subvolumes"):
        await east.take(["data"], "a")
    for name in (await east.disks.disk_capacity("node")).volumes:
        await east.disks.remove("node", name)
    eventually(lambda: not east.store.pool.size, "the image is deleted")


async def test_copies_are_bounded_and_stay_while_mounted(west, tmp_path):
    sh("echo kept > file", await west.make("data"))
    for number in range(MAX_COPIES):
        await west.take(["data"], f"old-{number}")
    with pytest.raises(BackupError, match=f"already has {MAX_COPIES} copies"):
        await west.take(["data"], "new")
    sh(f"mkdir pod; mount --bind {west.files('data', 'old-0')} pod", tmp_path / "west")
    await west.prune(["data"], "old-", keep=["old-7"])
    assert await west.names("data") == ["old-7"]
    eventually(lambda: len(west.garbage()) == 1, "the other copies are deleted")
    assert (tmp_path / "west/pod/file").read_text() == "kept\n"

    west.kill()
    sh("umount pod", tmp_path / "west")
    clean_host.remove_subvolumes(str(west.root.parent / clean_host.BTRFS_VOLUMES))
    sh("find . -mindepth 1 -delete", west.root)


@pytest.mark.parametrize("version", cgroup_versions())
async def test_mapped_files_of_two_volumes_are_from_one_instant(tmp_path, version):
    with own_cgroup(version) as cgroup:
        async with running_site(tmp_path / "site", cgroup.freezer) as site:
            command = cgroup.command(sys.executable, "-c", COUNTER, await site.make("a"), await site.make("b"))
            with subprocess.Popen(command, stdout=subprocess.PIPE) as writer:  # noqa: ASYNC220
                try:
                    writer.stdout.readline()
                    seen = []
                    for name in map(str, range(8)):
                        assert (await site.take("ab", name)).pause > 0
                        seen += [
                            struct.unpack("Q", (site.files(each, name) / "count").read_bytes())[0] for each in "ab"
                        ]
                        assert seen[-2] - seen[-1] in (0, 1)
                        assert cgroup.is_thawed()
                    assert seen[0] < seen[-1]
                finally:
                    writer.kill()


@pytest.mark.parametrize("version", cgroup_versions())
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
def test_pod_is_thawed_without_the_kubelet(version, fault):
    with own_cgroup(version) as cgroup:
        script = f"""
from pathlib import Path
from cluster.kubelet.volumes.btrfs.freezer import frozen
with frozen([Path("{cgroup.freezer}")], {3 if fault == signal.SIGSTOP else 1000}):
    print(flush=True)
    input()
"""
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        with subprocess.Popen([sys.executable, "-c", script], **pipes) as kubelet:
            kubelet.stdout.readline()
            kubelet.send_signal(fault)
            eventually(cgroup.is_thawed, "the Pod is thawed")
            kubelet.send_signal(signal.SIGCONT)
            assert fault == signal.SIGKILL or b"so its Pods were thawed" in kubelet.communicate(b"\n")[1]


async def test_starting_kubelet_thaws_pods(tmp_path):
    with own_cgroup(cgroup_versions()[0]) as cgroup:
        async with running_site(tmp_path / "site", cgroup.freezer) as site:
            await site.make("data")
            site.kill()
            cgroup.freezer.write_text("FROZEN" if cgroup.freezer.name == "freezer.state" else "1")
            site.start()
            eventually(cgroup.is_thawed, "the Pod is thawed")


async def test_full_disk_leaves_the_last_complete_copy(east, west):
    claims = ["log", "data"]
    await with_standby(east, west, claims)
    before = described(west, "a")
    await east.make("data", 500 * MIB)
    sh("head -c 450M /dev/urandom > large", east.files("data"))
    await east.take(claims, "b")
    await transfer(east, west, "log", "b", "a")
    with pytest.raises(BackupError, match=r"not enough free storage|No space left"):
        await transfer(east, west, "data", "b", "a")
    assert [copy.name for copy in await west.complete(claims)] == ["a"]
    await west.activate("data", "a")
    assert described(west) == before

    # Something else fills the disk completely.
    await until(lambda: ".btrfs/work/" not in sh("btrfs subvolume list .", west.root), "the replaced files are deleted")
    sh("btrfs subvolume sync .; sync -f .; cat /dev/zero > filler || sync -f .", west.root)
    sh("rm large; head -c 5M /dev/urandom > small", east.files("data"))
    await east.take(claims, "c")
    with pytest.raises(BackupError, match=r"not enough free storage|No space left"):
        await transfer(east, west, "data", "c", "a")
    await west.activate("log", "a")
    assert described(west, claim="log") == described(east, "a", "log")
    sh("rm filler; sync -f .", west.root)
    await transfer(east, west, "data", "c", "a")
    assert described(west, "c") == described(east)


async def test_image_grows_for_copies_up_to_a_limit(east, tmp_path):
    async with running_site(tmp_path / "source") as source:
        await east.make("data", 200 * MIB)
        size, path = east.store.pool.size, await source.make("data", 2000 * MIB)
        sh("head -c 600M /dev/zero > file", path)
        await source.take(["data"], "a")
        await transfer(source, east, "data", "a")
        assert east.store.pool.size > size
        sh("head -c 850M /dev/zero > more", path)
        await source.take(["data"], "b")
        with pytest.raises(BackupError, match=r"not enough free storage|No space left"):
            await transfer(source, east, "data", "b", "a")
        assert await east.names("data") == ["a"]


async def test_streams_are_limited_by_the_size_of_the_claim(east, west):
    await west.make("data")
    await east.make("other")
    volumes, base = LocalDirectories(east.root).btrfs, ""
    east.process.send_signal(signal.SIGSTOP)  # it would take this process's work for garbage

    async def room(_):
        return 2**40

    async def receive(name, base):
        async with contextlib.aclosing(west.send("data", name, base, key=KEY)) as chunks:
            await transfers.receive(
                volumes.store, transfers.Transfer("pvc-other", name, base, KEY), chunks, room, 50 * MIB
            )

    for name in "cde":  # rewriting a file does not add up
        sh("head -c 20M /dev/zero > file", west.files("data"))
        await west.take(["data"], name)
        await receive(name, base)
        base = name
    sh("head -c 40M /dev/zero > more", west.files("data"))
    await west.take(["data"], "f")
    with pytest.raises(VolumeError, match="expand the claim"):
        await receive("f", base)


async def test_recovery_points_stay_within_their_bound_and_never_fail_an_update(east, west):
    """Each update rewrites a fifth of the volume."""
    size, names = 200 * MIB, [f"n{number}" for number in range(12)]
    path = await east.make("data", size)
    await west.make("data", size)
    for base, name in zip(["", *names], names, strict=False):
        sh("head -c 40M /dev/urandom > file", path)
        await east.take(["data"], name)
        await transfer(east, west, "data", name, base)
        if base:
            await west.make_expendable("data", base, 100)
            await east.drop("data", base)
        kept = await west.names("data")
        assert trees.held_bytes(west.store.copy_files("pvc-data", each) for each in kept) <= size
    assert kept == names[-len(kept) :]
    assert len(kept) >= 3

    # The way back begins with the newest copy, and so is a difference from a later one.
    await transfer(west, east, "data", kept[0], kept[-1])
    assert described(east, kept[0]) == described(west, kept[0])
    await west.activate("data", kept[1], replace=True)
    assert await west.names("data") == kept
    assert [copy.name for copy in await west.copies("data") if not copy.space_percent] == [kept[1], kept[-1]]


async def test_recovery_points_give_way_when_the_disk_is_short(east, west):
    path = await east.make("data", 150 * MIB)
    await west.make("data", 150 * MIB)
    for base, name in (("", "a"), ("a", "b"), ("b", "c")):
        sh("head -c 60M /dev/urandom > file", path)
        await east.take(["data"], name)
        await transfer(east, west, "data", name, base)
        if base:
            await west.make_expendable("data", base, 250)

    sh("cat /dev/zero > filler || sync -f .", west.root)

    async def has_only_the_newest():
        return await west.names("data") == ["c"]

    await until(has_only_the_newest, "the recovery points are deleted", 100)


async def test_power_cut_keeps_what_was_called_complete(east, tmp_path):
    def cut(site):
        site.kill()
        cut_power(site.root.with_name("disk"), site.root)
        site.start()
        assert site.store.pool.open()

    async with running_site(tmp_path / "north", disk=("ext4", "4G")) as north:
        sh(FILL, await east.make("data"))
        expected = described(east)
        await east.take(["data"], "a")
        cut(east)
        await north.make("data")
        await transfer(east, north, "data", "a")
        cut(north)
        assert described(north, "a") == expected

        await north.activate("data", "a")
        cut(north)
        assert described(north) == expected

        sh("head -c 3M /dev/urandom > table", plain := await north.make("plain", backing=Backing.DIRECTORY))
        checksum = sh("cksum table", plain)
        await until(lambda: north.disks.copy("node", "pvc-clone", 64 * MIB, "pvc-plain", Backing.BTRFS), "it is cloned")
        await north.disks.remove("node", "pvc-data")
        cut(north)
        assert (north.store.volumes(), sh("cksum table", north.files("clone"))) == (["pvc-clone"], checksum)


async def test_kill_at_each_step_leaves_a_complete_copy(east, west, tmp_path, request):
    claims = ["log", "data"]
    await with_standby(east, west, claims)
    for claim in claims:
        sh(CHANGE, east.files(claim))
    await east.take(claims, "b")
    for claim in claims:
        (tmp_path / claim).write_bytes(b"".join([chunk async for chunk in east.send(claim, "b", "a", key=KEY)]))
        await west.make(f"seed-{claim}", MIB)
        await west.share(claim, "a", f"seed-{claim}")
    expected, seen = {(claim, name): described(east, name, claim) for claim in claims for name in "ab"}, set()
    processes = multiprocessing.get_context("forkserver")
    processes.set_forkserver_preload(["tests.copies.kills"])
    request.addfinalizer(multiprocessing.forkserver._forkserver._stop)
    for step in range(1, 200):
        for claim in claims:
            await west.share(f"seed-{claim}", "a", claim)
            await west.drop(claim, "b")
        await west.activate("data", "a", replace=True)
        eventually(lambda: not west.garbage(), "the garbage is deleted")
        west.process.send_signal(signal.SIGSTOP)  # it would take the other process's work for garbage
        process = processes.Process(target=update_until_killed, args=(west.root, tmp_path, step))
        process.start()
        process.join()
        code = process.exitcode
        west.process.send_signal(signal.SIGCONT)
        assert code in (0, -9)
        seen.add(name := (await west.complete(claims))[-1].name)
        assert [described(west, name, claim) for claim in claims] == [expected[claim, name] for claim in claims]
        assert described(west) in (expected["data", "a"], expected["data", "b"])
        if code == 0:
            break
    assert (code, seen) == (0, {"a", "b"})


@pytest.mark.parametrize("victim", ["source", "target"])
async def test_kill_during_a_stream(east, west, victim):
    await with_standby(east, west, size=256 * MIB)
    sh("head -c 60M /dev/urandom > large", east.files("data"))
    await east.take(["data"], "b")
    site = east if victim == "source" else west

    async def killing(chunks):
        size = 0
        async for chunk in chunks:
            if (size := size + len(chunk)) > 10 * MIB:
                site.kill()
            yield chunk

    with pytest.raises(ApiError):
        await transfer(east, west, "data", "b", "a", killing)
    site.start()
    assert await west.names("data") == ["a"]
    eventually(lambda: not west.garbage(), "the incomplete copy is deleted")
    await transfer(east, west, "data", "b", "a")
    assert described(west, "b") == described(east)


async def with_large_copy(east, west, base):
    """The checkpoints fall between the commands of many kinds."""
    await with_standby(east, west, size=256 * MIB)
    sh(
        CHANGE + "for n in $(seq 12); do mkdir d$n; head -c 7M /dev/urandom > d$n/f; cp --reflink d$n/f .; done",
        east.files("data"),
    )
    await east.take(["data"], "b")
    if not base:
        await west.drop("data", "a")


@pytest.mark.parametrize("base", ["", "a"])
async def test_stream_continues_after_its_link_breaks(east, west, base):
    await with_large_copy(east, west, base)
    async with linked(west, 17 * MIB) as (target, link):
        await Relay(east, target).send("data", "data", "b")
    assert described(west, "b") == described(east)
    assert link.breaks >= 4
    assert link.sent < 1.2 * (84 + 9 * (not base)) * MIB
    assert not west.store.checkpoint("pvc-data").exists()


async def test_copies_share_a_connection_and_replace_one_that_has_ended(east, west):
    await with_standby(east, west)
    async with linked(west, 2**40) as (target, link):
        connections = []
        for base, name in ("ab", "bc", "cd"):
            scatter(east.files("data") / "private/table", 5)
            await east.take(["data"], name)
            if name == "d":
                link.ends[0].transport.abort()
            await transfer(east, target, "data", name, base)
            connections.append(len(link.ends) // 2)
    assert connections == [1, 1, 2]
    assert described(west, "d") == described(east)


async def interrupted(east, west):
    """The relay is canceled, as when its leader ends."""
    async with linked(west, 10**9, 50 * MIB) as (target, link):
        sending = asyncio.create_task(Relay(east, target).send("data", "data", "b"))
        await until(lambda: link.sent > 50 * MIB, "half has arrived", timeout=60)
        await cancel_and_wait(sending)
    await until(lambda: checkpoints.read(west.store, "pvc-data"), "there is a checkpoint", timeout=60)


async def test_next_copy_continues_the_stream_after_both_kubelets_have_restarted(east, west):
    await with_large_copy(east, west, "")
    await interrupted(east, west)
    for site in (east, west):
        site.kill()
        site.start()
    sh("echo later > d1/f", east.files("data"))
    await east.take(["data"], "c")
    await (relay := Relay(east, west)).send("data", "data", "c")
    assert described(west, "c") == described(east)
    assert relay.sent < 55 * MIB


async def test_stream_begins_again_if_it_differs_from_what_has_arrived(east, west):
    await with_large_copy(east, west, "a")
    await interrupted(east, west)
    record = west.store.checkpoint("pvc-data") / "checkpoint.json"
    saved = json.loads(record.read_text())
    saved["progress"][1] ^= 1
    record.write_text(json.dumps(saved))
    await (relay := Relay(east, west)).send("data", "data", "b")
    assert described(west, "b") == described(east)
    assert relay.sent > 84 * MIB


async def one_by_one(*chunks):
    for chunk in chunks:
        yield chunk


async def test_stream_must_be_the_requested_one(east, west):
    await with_standby(east, west)
    sh("head -c 3M /dev/urandom > large", east.files("data"))
    await east.take(["data"], "b")
    await west.take(["data"], "other")
    await east.take(["data"], "other")
    whole = b"".join([chunk async for chunk in east.send("data", "b", "a", key=KEY)])
    first, size = 37 + int.from_bytes(whole[:4]), frames.MAX_BYTES + 37
    swapped = whole[:first] + whole[first + size : first + 2 * size] + whole[first : first + size]
    for name, base, key, data, message in (
        ("c", "a", KEY, whole, "another transfer"),
        ("b", "other", KEY, whole, "another transfer"),
        ("b", "a", b"k" * 32, whole, "another transfer"),
        ("b", "a", KEY, whole[:-1], "ended early"),
        ("b", "a", KEY, whole[:9000] + bytes([whole[9000] ^ 1]) + whole[9001:], "damaged"),
        ("b", "a", KEY, swapped, "damaged"),
    ):
        with pytest.raises(BackupError, match=message):
            await west.receive("data", name, base, one_by_one(data), key=key)
    with pytest.raises(BackupError, match="is not the one that the source has"):
        await transfer(east, west, "data", "b", "other")
    with pytest.raises(BackupError, match="has no copy missing"):
        await transfer(east, west, "data", "missing")
    assert await west.names("data") == ["a", "other"]


async def test_stream_cannot_reach_beyond_its_volume(west):
    await west.make("data", MIB)
    other = await west.make("other", MIB)
    sh("echo secret > file; chmod 600 file", other)
    before, outside = described(west, claim="other"), "../../../volumes/pvc-other/current/files"

    async def apply(*commands):
        await west.receive("data", "a", "", framed(stream_of(commands), KEY, "a"), key=KEY)

    write, clone = {"offset": 0, "data": "x"}, {"offset": 0, "source_offset": 0, "length": 7, "source_uuid": "v"}
    for commands in (
        [command(15, path=f"{outside}/file", **write)],
        [command(15, path=f"{other}/file", **write)],
        [command(8, path="l", link=str(other)), command(15, path="l/file", **write)],
        [command(8, path="l", link=f"{other}/file"), command(15, path="l", **write)],
        [command(8, path="l", link=f"{other}/file"), command(18, path="l", mode=0o777)],
        [command(10, path="l", link=f"{outside}/file")],
        [command(3, path="f"), command(9, path="f", to=f"{outside}/file")],
        [command(3, path="f"), command(16, path="f", source=f"{outside}/file", **clone)],
        [command(5, path="d", mode=0o60666, rdev=0x700), command(15, path="d", **write)],
        [command(6, path="p"), command(15, path="p", **write)],
        [command(1, path="second", uuid="u")],
    ):
        with pytest.raises(BackupError, match=r"the stream is invalid|cannot apply the stream"):
            await apply(*commands)
    await apply(command(5, path="d", mode=0o60666, rdev=0x700), command(13, path="", name="security.ima", value="y"))
    device = (west.files("data", "a") / "d").stat()
    assert (stat.S_ISCHR(device.st_mode), device.st_rdev, os.listxattr(west.files("data", "a"))) == (True, 0, [])
    assert described(west, claim="other") == before
