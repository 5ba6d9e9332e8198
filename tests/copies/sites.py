"""Nodes with real Btrfs volumes, and a cgroup that they freeze. They need root, but no cluster."""

import contextlib
import os
import secrets
import subprocess
import sys
from pathlib import Path

import msgspec

from cluster.api.storage.local_volumes import Backing
from cluster.api.storage.volume_problems import VolumeProblem
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.controller_manager.volumes.local_volumes import NodeDisks
from cluster.data.copies.instant import copies
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.volumes.btrfs.freezer import thaw
from cluster.kubelet.volumes.btrfs.pool import Pool
from cluster.kubelet.volumes.btrfs.store import Store
from cluster.kubelet.volumes.mounts import mounts_below
from tests.ports import free_ports
from tests.waiting import eventually

MIB = 2**20
KUBECONFIG = """
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: "http://127.0.0.1:PORT"}}]
users: [{name: test, user: {}}]
"""


def sh(script, directory=None):
    done = subprocess.run(["bash", "-ec", script], cwd=directory, capture_output=True, text=True, errors="replace")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def write(directory, name, mebibytes):
    """Return the error. An existing file is overwritten in place."""
    command = f"dd if=/dev/zero of={name} bs=1M count={mebibytes} conv=fsync,notrunc status=none"
    return subprocess.run(command.split(), cwd=directory, capture_output=True, text=True).stderr


def offer(capacity, backing):
    return {Backing.BTRFS: capacity.available_for_btrfs, Backing.IMAGE: capacity.available_for_images}.get(
        backing, capacity.available
    )


class Claims(copies.InstantCopies):
    """The claim NAME has the volume pvc-NAME."""

    async def _volume(self, name, namespace=""):
        return copies.LocatedVolume("node", f"pvc-{name}")


class Site(Claims):
    """One node."""

    def __init__(self, directory, freezer):
        self.root, self.port, self._freezer = directory / "volumes", free_ports(1)[0], freezer
        (directory / "kubeconfig").write_text(KUBECONFIG.replace("PORT", str(self.port)))
        self.client, self.store = ApiClient(load_kubeconfig(directory / "kubeconfig")), Store(Pool(self.root))
        self.disks = NodeDisks(self.client)
        super().__init__(self.client, "default")

    def start(self, source=None):
        """`source` is a directory with the code of another release."""
        command = [
            sys.executable,
            "-m",
            "tests.copies.node",
            self.root,
            str(self.port),
            *filter(None, [self._freezer]),
        ]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, cwd=source)
        with self.process.stdout:
            assert self.process.stdout.readline()

    def kill(self):
        self.process.kill()
        self.process.wait()

    async def make(self, claim, size=64 * MIB, backing=Backing.BTRFS):
        return Path((await self.disks.make("node", f"pvc-{claim}", size, backing)).path)

    def files(self, claim, copy=""):
        return self.store.copy_files(f"pvc-{claim}", copy) if copy else self.store.files(f"pvc-{claim}")

    async def problems(self, claim=None):
        found = msgspec.json.decode(await self.client.request("GET", "/problems"), type=list[VolumeProblem])
        return [each for each in found if claim is None or each.volume == (claim and f"pvc-{claim}")]

    def garbage(self):
        return list((self.store.pool.path / "work").iterdir())


@contextlib.asynccontextmanager
async def running_site(directory, freezer=None, disk=None, source=None):
    """`disk` is the file system and the size of a disk for the node. Otherwise it uses that of `directory`."""
    directory.mkdir()
    try:
        if disk:
            sh(f"truncate -s {disk[1]} disk; mkfs.{disk[0]} -q disk; mkdir volumes; mount disk volumes", directory)
        site = Site(directory, freezer)
        site.start(source)
        try:
            async with site.client:
                yield site
        finally:
            site.kill()
    finally:
        for point in mounts_below(directory):
            sh(f"umount --lazy {point}")
        sh(f"rm -rf {directory}")


async def transfer(source, target, claim, name, base="", change=lambda chunks: chunks):
    """Return the number of bytes sent. `change` wraps the stream."""
    key, sizes = secrets.token_bytes(32), []

    async def counted(chunks):
        async for chunk in chunks:
            sizes.append(len(chunk))
            yield chunk

    async with contextlib.aclosing(source.send(claim, name, base, key=key)) as chunks:
        await target.receive(claim, name, base, change(counted(chunks)), key=key)
    return sum(sizes)


class Cgroup:
    def __init__(self, directory, file):
        self._directory, self.freezer = directory, directory / file

    def command(self, *argv):
        return ["sh", "-c", f'echo $$ > {self._directory}/cgroup.procs; exec "$@"', "sh", *map(str, argv)]

    def processes(self):
        return list(map(int, (self._directory / "cgroup.procs").read_text().split()))

    def kill(self):
        def is_empty():
            for process in (processes := self.processes()):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(process, 9)
            return not processes

        eventually(is_empty, "the cgroup is empty")

    def is_thawed(self):
        return self.freezer.read_text().strip() in ("THAWED", "0")


def cgroup_versions():
    return [2] if CgroupTree().version == 2 else [1, *([2] if Path("/sys/fs/cgroup/unified").is_dir() else [])]


@contextlib.contextmanager
def own_cgroup(version):
    mount = "" if CgroupTree().version == 2 else "freezer" if version == 1 else "unified"
    directory = Path("/sys/fs/cgroup", mount, f"hanse-copies-{secrets.token_hex(4)}")
    directory.mkdir()
    cgroup = Cgroup(directory, "freezer.state" if version == 1 else "cgroup.freeze")
    try:
        yield cgroup
    finally:
        thaw([cgroup.freezer])
        cgroup.kill()
        directory.rmdir()
