"""NFS mounts, with scripts that record their arguments in place of the host's programs. No server is used."""

from pathlib import Path

import pytest

from cluster.kubelet.volumes import nfs
from cluster.kubelet.volumes.volume import VolumeError


def _program(folder: Path, name: str, script: str) -> None:
    file = folder / name
    file.write_text(f"#!/bin/sh\n{script}\n")
    file.chmod(0o755)


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "bin"
    folder.mkdir()
    _program(folder, "mount", f'echo "$@" > {tmp_path}/asked')
    _program(folder, "stat", "exit 0")
    monkeypatch.setenv("PATH", f"{folder}:/usr/bin:/bin")
    return folder


@pytest.mark.parametrize(
    ("server", "options", "read_only", "asked"),
    [
        ("files.example.com", (), False, "-t nfs files.example.com:/export"),
        ("192.0.2.7", ("nfsvers=4.1", "hard"), True, "-t nfs -o nfsvers=4.1,hard,ro 192.0.2.7:/export"),
        ("2001:db8::7", ("ro",), True, "-t nfs -o ro [2001:db8::7]:/export"),
    ],
)
async def test_mount_arguments(tmp_path, programs, server, options, read_only, asked):
    target = tmp_path / "volume"
    source = {"server": server, "path": "/export"}
    volume = await nfs.mount_nfs(source, target, options, read_only=read_only)
    assert (tmp_path / "asked").read_text() == f"{asked} {target}\n"
    assert (volume.read_only, volume.is_remote) == (read_only, True)


async def test_mount_failure_is_reported_and_leaves_nothing(tmp_path, programs):
    _program(programs, "mount", "echo 'bad option; you might need a /sbin/mount.nfs helper program' >&2; exit 32")
    with pytest.raises(VolumeError, match=r"exit status 32: bad option.*install nfs-common"):
        await nfs.mount_nfs({"server": "s", "path": "/"}, tmp_path / "volume", (), read_only=False)
    assert not (tmp_path / "volume").exists()


async def test_unresponsive_server_does_not_block(tmp_path, programs, monkeypatch):
    monkeypatch.setattr(nfs, "STAT_SECONDS", 0.05)
    _program(programs, "stat", "exec sleep 1000")
    with pytest.raises(VolumeError, match="is the NFS server reachable"):
        await nfs.mount_nfs({"server": "s", "path": "/"}, tmp_path / "volume", (), read_only=False)


async def test_failed_unmount_falls_back_to_lazy(tmp_path, programs, monkeypatch):
    monkeypatch.setattr(nfs, "mounts_below", lambda root, kind: [f"{root}/a"])
    _program(programs, "umount", f'echo "$@" >> {tmp_path}/asked; test "$1" = --lazy')
    await nfs.unmount_nfs(tmp_path)
    assert (tmp_path / "asked").read_text() == f"{tmp_path}/a\n--lazy {tmp_path}/a\n"


async def test_server_cannot_be_an_option_of_mount(tmp_path, programs):
    with pytest.raises(VolumeError, match="not a host name"):
        await nfs.mount_nfs({"server": "--verbose", "path": "/export"}, tmp_path / "volume", (), read_only=False)

    assert not (tmp_path / "asked").exists()
