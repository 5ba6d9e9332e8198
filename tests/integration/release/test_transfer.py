"""
Send small releases with the real commands and sockets. Each host is a directory and a loopback address of this machine.
"""

import asyncio
import contextlib
import dataclasses
import hashlib
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from cluster import settings
from inventory.model import ClusterSpec, HostSpec
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.archive import join_segments, write_segment
from provisioner.bundle.download import file_sha256
from provisioner.bundle.model import Bundle
from provisioner.bundle.versions import ReleaseVersions
from provisioner.errors import ProvisionError
from provisioner.facts.host_facts import HostFacts
from provisioner.machines.existing import ExistingMachines
from provisioner.phases import push_bundle
from provisioner.phases.distribution import host_script, relay
from provisioner.polling import still_pending
from provisioner.progress import PlainProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.base import CommandResult
from provisioner.transports.login import SshAccess
from tests.fakes.fake_transport import FakeTransport
from tests.ports import free_ports

OLD, NEW = "a" * 16, "b" * 16
LARGE = hashlib.shake_128().digest(300_000)
FILES = {OLD: {"bin/large": LARGE, "changed": b"1", "removed": b""}, NEW: {"bin/large": LARGE, "changed": b"2"}}


class DirectoryHost(FakeTransport):
    """Runs commands on this machine, with a directory in place of /opt/hanse."""

    def __init__(self, name: str, root: Path) -> None:
        super().__init__(name)
        self.root = root
        self.uploaded = 0

    async def run(self, argv: Sequence[str], *, stdin: bytes = b"", once: bool = False) -> CommandResult:
        self.commands.append(list(argv))
        words = [word.replace(str(settings.INSTALL_ROOT), str(self.root)) for word in argv]
        if argv[0] == "python3":
            words[0], stdin = sys.executable, stdin.replace(bytes(settings.INSTALL_ROOT), bytes(self.root))
        pipe = subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *words, stdin=pipe, stdout=pipe, stderr=pipe, start_new_session=True
        )
        try:
            out, err = await process.communicate(stdin)
        except asyncio.CancelledError:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # as the helper does
            await process.communicate()
            raise
        return CommandResult(await process.wait(), out.decode(), err.decode())

    async def stream_in(self, argv: Sequence[str], content: Iterator[bytes]) -> CommandResult:
        data = b"".join(content)
        self.uploaded += len(data)
        return await self.run(argv, stdin=data)


def listing(tree: Path) -> dict[str, object]:
    return {
        str(path.relative_to(tree)): (path.lstat().st_mode, path.is_file() and path.read_bytes())
        for path in tree.rglob("*")
    }


class Site:
    def __init__(self, folder: Path, count: int) -> None:
        self.folder = folder
        specs = tuple(HostSpec(name=f"h{n}", address=f"127.3.0.{n + 1}") for n in range(count))
        self.hosts = [DirectoryHost(host.name, folder / host.name) for host in specs]
        home = ClusterHome(folder, "c")
        self.run = Run(
            spec=ClusterSpec(name="c", hosts=specs),
            home=home,
            provider=ExistingMachines(),
            access=SshAccess(known_hosts=home.known_hosts),
            progress=PlainProgress(),
            transports={host.host: host for host in self.hosts},
            facts={host.name: HostFacts(architecture="x86_64") for host in specs},
        )
        self.bundles = {digest: self._bundle(digest) for digest in FILES}

    def _bundle(self, digest: str) -> Bundle:
        tree = self.folder / digest
        for directory in (tree / "bin", tree / "empty"):
            directory.mkdir(parents=True)
            directory.chmod(0o755)
        for name, content in FILES[digest].items():
            (tree / name).write_bytes(content)
            (tree / name).chmod(0o755 if name.startswith("bin/") else 0o644)
        (tree / "link").symlink_to("bin/large")
        archive = Bundle(digest, self.folder).archive(Architecture.AMD64)
        write_segment(tree, self.folder / "segment")
        join_segments([self.folder / "segment"], archive)
        return Bundle(digest, self.folder, {Architecture.AMD64: file_sha256(archive)})

    def install_old(self) -> None:
        for host in self.hosts:
            shutil.copytree(self.folder / OLD, host.root / "releases" / OLD, symlinks=True)
            installed = {OLD: ReleaseVersions()}
            self.run.facts[host.host] = dataclasses.replace(self.run.facts[host.host], release=OLD, releases=installed)

    async def push(self) -> float:
        """Send the new release and check the result. Return the uploaded bytes in multiples of its archive."""
        await push_bundle.push_bundle(self.run, self.bundles[NEW], self.run.spec.hosts)
        for host in self.hosts:
            assert listing(host.root / "releases" / NEW) == listing(self.folder / NEW)

        async def leftovers() -> str:
            return " ".join(map(str, [*self.folder.glob("*/releases/.transfer*"), *self.folder.rglob("delta-*")]))

        assert not await still_pending(leftovers, 20)
        return sum(host.uploaded for host in self.hosts) / self.bundles[NEW].archive(Architecture.AMD64).stat().st_size


@pytest.fixture(autouse=True)
def on_loopback(monkeypatch: pytest.MonkeyPatch) -> None:
    async def keep_facts(*_: object) -> None:
        """The facts of this machine are not those of the hosts."""

    monkeypatch.setattr(push_bundle, "gather_facts", keep_facts)
    monkeypatch.setattr(relay, "PORT", free_ports(1)[0])
    monkeypatch.setattr(relay, "CONNECT_SECONDS", 30.0)


@contextlib.contextmanager
def port_taken(hosts: Sequence[HostSpec]) -> Iterator[None]:
    with contextlib.ExitStack() as sockets:
        for host in hosts:
            sockets.enter_context(socket.create_server((host.address, relay.PORT)))
        yield


async def test_hosts_pass_one_upload_on(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert await Site(tmp_path, 7).push() == 1

    senders = [line.rpartition(" from ")[2] for line in capsys.readouterr().out.splitlines() if " from " in line]
    assert len(senders) == 6
    assert len(set(senders)) > 1


async def test_hosts_that_cannot_receive_get_uploads(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    site = Site(tmp_path, 6)
    with port_taken(site.run.spec.hosts):
        assert await site.push() == 6

    messages = capsys.readouterr().out
    assert messages.count("cannot get the release from") == 3, "the other hosts do not try"
    assert messages.count(f"allow TCP port {relay.PORT}") == 1


async def test_upgrade_sends_only_changed_files(tmp_path: Path) -> None:
    site = Site(tmp_path, 3)
    site.install_old()

    assert await site.push() < 0.05
    old, new = (site.hosts[0].root / "releases" / digest for digest in (OLD, NEW))
    assert listing(old) == listing(tmp_path / OLD)
    assert not (old / "bin/large").samefile(new / "bin/large")


@pytest.mark.parametrize("damage", ["modified", "missing"])
async def test_damaged_file_is_not_reused(tmp_path: Path, capsys: pytest.CaptureFixture[str], damage: str) -> None:
    site = Site(tmp_path, 2)
    site.install_old()
    file = site.hosts[1].root / "releases" / OLD / "bin/large"
    file.unlink()
    if damage == "modified":
        file.write_bytes(LARGE[::-1])

    async with push_bundle.ReleaseSender(site.run, site.bundles[NEW], site.run.spec.hosts) as sender:
        for host in site.run.spec.hosts:
            await sender.send(host)

    assert 1 < await site.push() < 1.1
    assert "uploading the whole release instead" in capsys.readouterr().out


@pytest.mark.parametrize("count", [1, 3])
async def test_damaged_archive_is_installed_nowhere(tmp_path: Path, count: int) -> None:
    site = Site(tmp_path, count)
    site.install_old()
    shutil.copy(*(site.bundles[digest].archive(Architecture.AMD64) for digest in (OLD, NEW)))

    with pytest.raises(ProvisionError, match="sha256 is"):
        await site.push()

    assert [path for host in site.hosts for path in host.root.glob(f"releases/{NEW}*")] == []


def start_receiver(target: Path, content: bytes) -> asyncio.Task[None]:
    sha256 = hashlib.sha256(content).hexdigest()
    arguments = ("127.3.0.1", relay.PORT, "key", 30.0, str(target), len(content), sha256)
    return asyncio.create_task(asyncio.to_thread(host_script.receive, *arguments))


async def send(source: Path, key: str) -> None:
    await asyncio.to_thread(host_script.send, "127.3.0.1", relay.PORT, key, 30.0, str(source))


async def test_receiver_ignores_connections_without_the_key(tmp_path: Path) -> None:
    (tmp_path / "right").write_bytes(b"right")
    (tmp_path / "wrong").write_bytes(b"wrong")
    receiver = start_receiver(tmp_path / "received", b"right")
    with contextlib.suppress(ConnectionError):  # whether the sender notices depends on timing
        await send(tmp_path / "wrong", "another key")

    with socket.create_connection(("127.3.0.1", relay.PORT)):  # stays silent
        await send(tmp_path / "right", "key")
        await receiver

    assert (tmp_path / "received").read_bytes() == b"right"
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.3.0.1", relay.PORT))


@pytest.mark.parametrize(("sent", "error"), [(b"wrong", "checksum is wrong"), (b"rig", "2 bytes are missing")])
async def test_receiver_deletes_other_content(tmp_path: Path, sent: bytes, error: str) -> None:
    (tmp_path / "sent").write_bytes(sent)
    receiver = start_receiver(tmp_path / "received", b"right")
    await send(tmp_path / "sent", "key")

    with pytest.raises(host_script.TransferError, match=error):
        await receiver
    assert not (tmp_path / "received").exists()


def test_listener_ends_without_a_sender(tmp_path: Path) -> None:
    with pytest.raises(host_script.TransferError, match="did not connect"):
        host_script.receive("127.3.0.1", relay.PORT, "key", 0.05, str(tmp_path / "received"), 1, "")
