"""A host's snapshots of its etcd member are either complete or absent, whatever fails."""

import datetime as dt
import os
import random
import subprocess
import sys
import time
from pathlib import Path

import pytest

from cluster.snapshots.keep import file_name, snapshots_in
from cluster.snapshots.seal import label_of, make_key, opened, public_key
from cluster.snapshots.take import UNFINISHED
from tests.integration.conftest import etcd_program
from tests.long_runs import LONG

PRIVATE = make_key()
KEYS = 20
SIZE = 250_000  # bytes of a value


@pytest.fixture(scope="module")
def filled(etcd_url: str) -> str:
    """Fill etcd with a few incompressible megabytes, so that a snapshot takes measurable time."""
    for number in range(KEYS):
        value = random.Random(number).randbytes(SIZE // 2).hex()
        etcdctl(etcd_url, "put", f"/registry/configmaps/kept/{number}", stdin=value)
    return etcd_url


def etcdctl(url: str, *arguments: str, stdin: str) -> None:
    program = Path(etcd_program()).with_name("etcdctl")
    subprocess.run([program, f"--endpoints={url}", *arguments], input=stdin.encode(), check=True, capture_output=True)


def argv(url: str, folder: Path, *, keep: int = 5) -> list[str]:
    key = folder.parent / "public.key"
    key.write_bytes(public_key(PRIVATE))
    return [
        sys.executable, "-m", "cluster.snapshots", "--cluster=dev", f"--seal-key={key}", f"--folder={folder}",
        f"--keep={keep}", f"--endpoint={url}", f"--etcd-programs={Path(etcd_program()).parent}",
    ]  # fmt: skip


def taken(url: str, folder: Path, *, keep: int = 5) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(argv(url, folder, keep=keep), capture_output=True, text=True, check=False, timeout=60)


def test_snapshot_can_be_restored_with_the_private_key(filled: str, tmp_path: Path) -> None:
    folder = tmp_path / "snapshots"
    done = taken(filled, folder)

    assert done.returncode == 0, done.stderr
    [snapshot] = snapshots_in(folder)
    label = label_of(snapshot.path, PRIVATE)
    assert (label.cluster, label.revision, label.objects) == ("dev", snapshot.revision, KEYS)
    assert abs(dt.datetime.now(dt.UTC) - snapshot.taken) < dt.timedelta(minutes=10)
    assert f"{KEYS} objects" in done.stdout
    assert [entry.name for entry in folder.iterdir()] == [snapshot.name]
    assert folder.stat().st_mode & 0o777 == 0o700
    raw = tmp_path / "raw.db"
    raw.write_bytes(b"".join(opened(snapshot.path, PRIVATE)))
    etcdutl = Path(etcd_program()).with_name("etcdutl")
    restored = subprocess.run(
        [etcdutl, "snapshot", "restore", raw, f"--data-dir={tmp_path / 'data'}"], capture_output=True, check=False
    )
    assert restored.returncode == 0, restored.stderr


def test_old_snapshots_are_pruned_only_after_a_successful_one(filled: str, tmp_path: Path) -> None:
    folder = tmp_path / "snapshots"
    for _ in range(2):
        assert taken(filled, folder, keep=2).returncode == 0
        time.sleep(1)  # file names have one-second resolution
    before = snapshots_in(folder)
    assert taken("http://127.0.0.1:1", folder, keep=2).returncode == 1
    assert snapshots_in(folder) == before

    assert taken(filled, folder, keep=2).returncode == 0
    assert [snapshot.name for snapshot in snapshots_in(folder)][:-1] == [before[-1].name]


def test_unreachable_member_fails_before_the_long_timeout_of_saving(tmp_path: Path) -> None:
    done = taken("http://127.0.0.1:1", tmp_path / "snapshots")

    assert done.returncode == 1
    assert "no snapshot was taken: cannot get the etcd member's status" in done.stderr
    assert list((tmp_path / "snapshots").iterdir()) == []


def test_new_snapshot_is_kept_when_the_clock_went_back(filled: str, tmp_path: Path) -> None:
    folder = tmp_path / "snapshots"
    folder.mkdir()
    tomorrow = file_name("dev", dt.datetime.now(dt.UTC) + dt.timedelta(days=1), 1)
    (folder / tomorrow).touch()

    assert taken(filled, folder, keep=1).returncode == 0
    assert [snapshot.name for snapshot in snapshots_in(folder)][1:] == [tomorrow]


def test_killed_run_leaves_no_partial_snapshot(filled: str, tmp_path: Path) -> None:
    folder = tmp_path / "snapshots"
    began = time.monotonic()
    assert taken(filled, folder).returncode == 0
    whole = time.monotonic() - began
    chance = random.Random(5)
    for _ in range(6 if LONG else 2):
        process = subprocess.Popen(argv(filled, folder), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        time.sleep(chance.uniform(0.2, 1) * whole)
        process.kill()
        process.wait()
        for snapshot in snapshots_in(folder):
            assert label_of(snapshot.path, PRIVATE).revision == snapshot.revision
            assert sum(map(len, opened(snapshot.path, PRIVATE))) > KEYS * SIZE

    # Orphaned child processes exit soon, because their output directory was deleted.
    assert taken(filled, folder).returncode == 0
    assert not (folder / UNFINISHED).exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small disk: run as root")
def test_full_disk_is_left_unchanged(filled: str, tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", disk], check=True)
    try:
        done = taken(filled, disk / "snapshots")
        left = list((disk / "snapshots").iterdir())
    finally:
        subprocess.run(["umount", disk], check=True)

    assert done.returncode == 1
    assert "not enough space in" in done.stderr
    assert "snapshots_kept" in done.stderr
    assert left == []
