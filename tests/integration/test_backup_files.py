"""The commands of a copy Pod, with the real restic and BusyBox on this machine's files."""

import asyncio
import mmap
import os
import subprocess

import pytest

from cluster.data.applications.claim_groups import ClaimGroup
from cluster.data.backups import catalog
from cluster.data.copies.pods.manifests import REPOSITORY, SCRATCH, Substitutes
from cluster.data.copies.pods.start import UPSTREAM_IMAGE
from cluster.data.copies.restic import scans
from cluster.data.copies.restic.process import Restic, Result, _text_of
from cluster.data.copies.restic.volumes import Volumes
from cluster.data.errors import BackupError, Reason
from cluster.data.repositories.repository import ClaimDirectory, Repository
from provisioner.bundle.debian.versions import upstream_version
from provisioner.bundle.versions import minor_of
from tests.released_restic import LOCKED, released_restic

pytestmark = pytest.mark.timeout(240)
DATA = "/claims/data-0/data"


@pytest.fixture
def volumes(tmp_path):
    for folder in ("/bin", SCRATCH, REPOSITORY, DATA):
        (tmp_path / folder[1:]).mkdir(parents=True)
    subprocess.run(["busybox", "--install", "-s", tmp_path / "bin"], check=True)
    (tmp_path / "bin/restic").symlink_to(released_restic(tmp_path))

    class Local(Restic):
        async def _execute(self, argv, data, server, into=None):
            for path in (SCRATCH, REPOSITORY, "/claims"):
                argv = [word.replace(path, f"{tmp_path}{path}") for word in argv]
            environment = {"PATH": str(tmp_path / "bin"), "HOME": str(tmp_path), "RESTIC_PASSWORD": "a"}
            done = subprocess.run(argv, env=environment, capture_output=True, check=False)  # noqa: ASYNC221
            return Result(
                done.returncode, done.stdout, list(map(_text_of, filter(None, done.stderr.decode().split("\n"))))
            )

    restic = Local(None, None, Repository(ClaimDirectory("store"), "a"), is_root=True)
    return Volumes(None, [(restic, ClaimGroup(("data-0",)))])


async def test_last_pass_has_a_write_that_changed_no_timestamp(volumes, tmp_path, monkeypatch):
    name = "a [mapped]\nfile of $HOME"
    with (tmp_path / DATA[1:] / name).open("w+b") as file:
        file.truncate(3)
        with mmap.mmap(file.fileno(), 3) as memory:
            run = volumes.restic.run

            async def write_after_the_flush(_, *arguments, **options):
                memory[:] = b"old"
                return await run(*arguments, **options)

            with monkeypatch.context() as patch:
                patch.setattr(type(volumes.restic), "run", write_after_the_flush)
                await volumes.back_up()
            memory[:] = b"new"

    snapshot = (await volumes.back_up(live=False))["data-0"]

    assert (await run("dump", snapshot.id, f"{DATA}/{name}")).output == b"new"
    files = (await volumes.survey())["data-0"]
    assert (files.count, files.bytes) == (1, 3)


@pytest.mark.parametrize(
    "change", ["echo b >d/f; touch -d @1 d/f", "mv d/f d/g", "touch d/t; rm d/t", "rm d/f", "mmap"]
)
async def test_a_change_during_each_pass_is_found(volumes, tmp_path, monkeypatch, change):
    data, passes, run = tmp_path / DATA[1:], [], volumes.restic.run
    (data / "d").mkdir()
    (data / "mapped").write_bytes(b"0")

    async def change_while_reading(_, *arguments, **options):
        result = await run_unchanged(volumes.restic, *arguments, **options)
        if arguments[0] == "backup" and "--tag=preliminary" not in arguments:
            passes.append(1)
            if len(passes) <= changing_passes and change == "mmap":
                memory[:] = b"%d" % len(passes)
            elif len(passes) <= changing_passes:
                await volumes.restic.shell(f'cd "$1"; test -e d/f || echo a >d/f; {change}', DATA)
        return result

    run_unchanged = type(volumes.restic).run
    monkeypatch.setattr(type(volumes.restic), "run", change_while_reading)
    with (data / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 1) as memory:
        memory[:] = b"x"  # the page is dirty, so that another write alone would set no timestamp
        changing_passes = 3
        assert (await volumes.back_up_checked([], ["data-0"]))[1] == ["data-0"]
        passes.clear()
        changing_passes = 1
        snapshots, changed = await volumes.back_up_checked([], ["data-0"])

    assert (changed, len(passes)) == ([], 2)
    assert (await run("dump", snapshots["data-0"].id, f"{DATA}/mapped")).output == (data / "mapped").read_bytes()


async def test_a_claim_must_match_the_instant_copy_beside_it(volumes, tmp_path):
    (log := tmp_path / DATA[1:] / "log").touch()
    for seconds, expected in ((0.1, []), (-0.1, ["data-0"])):
        beside = Volumes(None, volumes._pods, Substitutes(time=log.stat().st_ctime + seconds))
        assert (await beside.back_up_checked([], ["data-0"], beside_copies=["data-0"]))[1] == expected


@pytest.mark.needs_root
async def test_a_write_through_a_memory_map_is_found_on_tmpfs(volumes, tmp_path):
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", data := tmp_path / DATA[1:]], check=True)  # noqa: ASYNC221
    try:
        (data / "mapped").write_bytes(b"0")
        with (data / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 1) as memory:
            memory[:] = b"1"
            before = await scans.state(volumes.restic, "data-0")
            assert await scans.state(volumes.restic, "data-0") == before
            memory[:] = b"2"
            assert await scans.state(volumes.restic, "data-0") != before
    finally:
        subprocess.run(["umount", data], check=True)  # noqa: ASYNC221


async def test_every_kind_of_change_alters_the_fingerprint(volumes, tmp_path):
    changes = [
        "true",
        "echo b >d/f; touch -d @1 d/f",
        "chmod 600 d/f",
        "mv d/f d/g",
        "rm d/f",
        "ln -sf b link",
        "chmod 700 .",
    ]

    async def fingerprints():
        return [await scans.fingerprint(volumes.restic, str(number), None) for number in range(len(changes))]

    async def run(scripts):
        for number, script in enumerate(scripts):
            await volumes.restic.shell(f'mkdir -p "$1/d"; cd "$1"; {script}', f"/claims/{number}/data")
        await asyncio.sleep(scans.MARGIN + 1)
        return await fingerprints()

    before, after = await run(["echo a >d/f; touch -d @1 d/f; ln -s a link"] * len(changes)), await run(changes)

    assert all(before + after)
    assert [change for change, old, new in zip(changes, before, after, strict=True) if old == new] == ["true"]
    just_written = int((tmp_path / "claims/1/data/d/f").stat().st_ctime)
    assert not await scans.fingerprint(volumes.restic, "1", copied_at=just_written)


async def test_lost_data_is_found_and_uploaded_again(volumes, tmp_path):
    (table := tmp_path / DATA[1:] / "table").write_bytes(os.urandom(300_000))
    os.utime(table, (1e9, 1e9))
    damaged = (await volumes.back_up())["data-0"]
    max((tmp_path / "repository/data").glob("*/*"), key=lambda pack: pack.stat().st_size).unlink()

    def restore(snapshot):
        return volumes.restic.run(
            "restore", "--json", "--no-lock", f"{snapshot.id}:{DATA}", f"--target={SCRATCH}/files"
        )

    for step in (restore, lambda _: catalog.check(volumes.restic), restore):
        with pytest.raises(BackupError) as caught:
            await step(damaged)
        assert caught.value.reason is Reason.DAMAGED

    await restore((await volumes.back_up())["data-0"])
    assert (tmp_path / SCRATCH[1:] / "files/table").read_bytes() == table.read_bytes()


def test_restic_can_write_to_file_systems_that_reject_chmod():
    """Before 0.19, it could neither write to some SMB and WebDAV mounts nor remove its locks there."""
    version = upstream_version(LOCKED.version)
    assert minor_of(version) >= (0, 19)
    assert UPSTREAM_IMAGE.endswith(f":{version}")
