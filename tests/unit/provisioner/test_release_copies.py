"""A machine without the archive of a cluster's release copies it from a host. Each host is a directory."""

import dataclasses
import io
import shutil
import subprocess

import pytest

from cluster import settings
from inventory.model import HostSpec, Role
from provisioner import file_lock, releases
from provisioner.bundle.architectures import Architecture, local_architecture
from provisioner.bundle.archive import content_digest, join_segments, read_members, unpack_archive, write_segment
from provisioner.bundle.build import expected_digest
from provisioner.bundle.builds import DEBIAN
from provisioner.bundle.download import file_sha256
from provisioner.bundle.model import Bundle
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.phases.distribution import from_hosts
from provisioner.phases.distribution.payload import Payload, write_delta
from provisioner.progress import PlainProgress
from provisioner.releases import bundle_of, keep_release, record_contents, recorded_bundle, with_architectures
from provisioner.sharing.archive import read_files, write_files
from provisioner.state import ClusterHome
from provisioner.transports.base import CommandResult
from provisioner.transports.login import SshAccess

DIGEST = "a" * 16
NATIVE = local_architecture()
HOSTS = [
    HostSpec(name="worker", address="127.0.0.1", roles=frozenset({Role.NODE})),
    HostSpec(name="master", address="127.0.0.2", roles=frozenset({Role.CONTROL_PLANE})),
]


class DirectoryHost:
    """Runs commands on this machine, with a directory in place of the host's releases."""

    lost = False
    etcd_port = 2379

    def __init__(self, name, root):
        self.host, self._root = name, root

    def _run(self, argv):
        return subprocess.run(
            [word.replace(str(settings.RELEASES), str(self._root)) for word in argv], capture_output=True, check=False
        )

    async def run(self, argv, *, stdin=b""):
        done = self._run(argv)
        return CommandResult(done.returncode, done.stdout.decode(), done.stderr.decode())

    async def stream_out(self, argv, take):
        done = self._run(argv)
        take(done.stdout)
        return CommandResult(done.returncode, "", done.stderr.decode())

    async def close(self):
        """There is no connection."""


class Team:
    def __init__(self, folder, digest=DIGEST, marker="release.json"):
        self.folder, self.out = folder, io.StringIO()
        tree = folder / "tree"
        (tree / "bin").mkdir(parents=True)
        (tree / "bin" / "program").write_bytes(b"program" * 1000)
        (tree / "bin" / "program").chmod(0o755)
        (tree / "link").symlink_to("bin/program")
        (tree / marker).write_text("{}")
        self.archive = Bundle(digest, folder).archive(NATIVE)
        write_segment(tree, folder / "segment")
        join_segments([folder / "segment"], self.archive)
        self.bundle = Bundle(digest, folder, {NATIVE: file_sha256(self.archive)})
        self.creator, self.colleague = (ClusterHome(folder / name, "dev") for name in ("creator", "colleague"))
        keep_release(self.creator, self.bundle)
        for host in HOSTS:
            unpack_archive(self.archive, self.release_on(host.name))

    def release_on(self, host):
        return self.folder / host / self.bundle.digest

    def share(self, *, with_digest=True):
        if with_digest:
            record_contents(self.creator)
        write_files(self.colleague, read_files(self.creator))

    def get(self, architecture=NATIVE):
        home, progress = self.colleague, PlainProgress(self.out)
        copier = from_hosts.ReleaseCopier(home, HOSTS, SshAccess(known_hosts=home.known_hosts), progress)
        return with_architectures(home, recorded_bundle(home), [architecture], DEBIAN, progress.line, copier)

    def is_intact(self, bundle):
        copy = bundle.archive(NATIVE)
        return (file_sha256(copy), content_digest(copy)) == (bundle.checksums[NATIVE], content_digest(self.archive))


@pytest.fixture(autouse=True)
def directory_hosts(tmp_path, monkeypatch):
    async def connect(host, _):
        if not (tmp_path / host.name).exists():
            raise HostUnreachableError("cannot connect", why="no route", next_step="Start it.", host=host.name)
        return DirectoryHost(host.name, tmp_path / host.name)

    async def accept(*_):
        """The certificates of this machine are not those of the hosts."""

    monkeypatch.setattr(from_hosts, "connect", connect)
    monkeypatch.setattr(from_hosts, "require_own_host", accept)


@pytest.fixture
def team(tmp_path):
    return Team(tmp_path)


def test_copy_is_verified_and_kept_and_leaves_the_shared_state_unchanged(team):
    team.share()

    assert team.is_intact(team.get())
    assert team.is_intact(team.get())

    assert team.out.getvalue().count("copying release") == 1
    assert "warning" not in team.out.getvalue()
    record_contents(team.colleague)
    assert read_files(team.colleague) == read_files(team.creator)


@pytest.mark.parametrize(
    "damage",
    [
        "echo x >> bin/program",
        "chmod -x bin/program",
        "touch extra",
        "rm release.json",
        "ln -sfn other link",
        "rm -r $PWD",
    ],
)
def test_modified_release_is_taken_from_another_host(team, damage):
    team.share()
    subprocess.run(["sh", "-c", damage], cwd=team.release_on("master"), check=True)

    assert team.is_intact(team.get())
    assert "worker: copying release" in team.out.getvalue()


def test_copy_has_no_permission_that_the_digest_does_not_cover(team):
    team.share()
    (team.release_on("master") / "bin" / "program").chmod(0o4777)

    modes = {member.name: member.mode for member, _ in read_members(team.get().archive(NATIVE))}

    assert modes["./bin/program"] == 0o755


def test_bytecode_that_a_host_compiled_is_left_out(tmp_path):
    team = Team(tmp_path, marker="uncompiled")
    team.share()
    (team.release_on("master") / "bin" / "__pycache__").mkdir()

    assert team.is_intact(team.get())
    assert "warning" not in team.out.getvalue()


def test_nothing_is_kept_if_no_host_has_an_intact_release(team):
    team.share()
    shutil.rmtree(team.folder / "master")
    (team.release_on("worker") / "extra").touch()

    with pytest.raises(ProvisionError, match="no host provided it"):
        team.get()

    assert "has been modified" in team.out.getvalue()
    assert not list((team.colleague.path / "bundle").iterdir())


def test_state_without_a_content_digest_trusts_a_master_and_says_so(team):
    team.share(with_digest=False)

    assert team.is_intact(team.get())

    assert "master: warning: the state has no content digest" in team.out.getvalue()
    record_contents(team.colleague)
    assert read_files(team.colleague) == read_files(team.creator), "an unverified copy is not the reference"


def test_state_without_a_content_digest_does_not_trust_a_worker(team):
    team.share(with_digest=False)
    shutil.rmtree(team.folder / "master")

    with pytest.raises(ProvisionError, match="is not available"):
        team.get()


def test_adopted_cluster_has_no_checksum_and_gets_a_copy(team):
    keep_release(team.colleague, releases.unpacked_bundle(team.colleague, DIGEST))

    assert team.is_intact(team.get())


def test_hosts_are_not_asked_for_an_architecture_that_none_has_received(team):
    team.share()
    shutil.rmtree(team.folder / "master")

    with pytest.raises(ProvisionError, match="is not available"):
        team.get(next(architecture for architecture in Architecture if architecture is not NATIVE))

    assert not team.out.getvalue()


def test_installed_release_is_built_if_no_host_provides_it_and_no_upgrade_is_advised(tmp_path, monkeypatch):
    team = Team(tmp_path, expected_digest(tmp_path / "empty"))
    team.share()
    for host in HOSTS:
        shutil.rmtree(tmp_path / host.name)
    rebuilt = dataclasses.replace(team.bundle, checksums={NATIVE: "the checksum of other bytes"})
    monkeypatch.setattr(releases, "ensure_bundle", lambda *_: rebuilt)
    messages = []

    assert bundle_of(team.colleague, messages.append).digest == team.bundle.digest
    assert team.get().checksums == rebuilt.checksums

    assert not messages
    assert read_files(team.colleague) == read_files(team.creator)


def test_no_delta_is_written_if_few_bytes_are_unchanged(team, tmp_path):
    whole = Payload(team.archive, team.bundle.checksums[NATIVE])
    installed = {"release.json": file_sha256(tmp_path / "tree" / "release.json")}

    assert write_delta(whole, "b" * 16, installed, tmp_path / "delta") is None
    assert not (tmp_path / "delta").exists()


def test_wait_for_the_cache_is_reported_and_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(file_lock, "TIMEOUT", 0.0)
    messages = []

    with (
        file_lock.file_lock(tmp_path / "lock", "the cache"),
        pytest.raises(ProvisionError, match="another run is using the cache"),
        file_lock.file_lock(tmp_path / "lock", "the cache", messages.append),
    ):
        pass

    assert messages == ["waiting: another run is using the cache"]
