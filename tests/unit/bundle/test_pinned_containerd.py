"""Users' hosts get the pinned containerd, or Debian's if this machine has no access to it."""

import dataclasses
import hashlib
import socket
import threading

import pytest

from inventory.load import load_cluster
from inventory.sources.nspawn import local_cluster
from provisioner.bundle import build, builds, download
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.builds import CONTAINERD_VERSION, DEBIAN, MIRROR_VARIABLE, Builds, Pinned, builds_of
from provisioner.bundle.errors import DownloadError
from provisioner.bundle.model import Bundle
from provisioner.bundle.upstream_builds import available_builds, upstream_programs
from provisioner.bundle.versions import ReleaseVersions
from provisioner.releases import bundle_of, find_bundle, keep_release, with_architectures
from provisioner.state import ClusterHome
from tests.file_server import serving_files

AMD64, ARM64 = Architecture.AMD64, Architecture.ARM64
PREFERRED = Builds(pinned=Pinned.PREFERRED)
HOSTS = "hosts: [{name: a, address: 192.0.2.1}]\n"
CONTENT = b"an archive"


def path_of(architecture):
    return f"/v{CONTAINERD_VERSION}/containerd-{CONTAINERD_VERSION}-linux-{architecture}.tar.gz"


@pytest.fixture
def files(monkeypatch):
    """The files of the mirror. A release is empty, and has the version of its containerd."""

    def add_archive(bundle, index, layers, _, components):
        version = next((each.version for each in components if each.name == "containerd"), "2.1.9")
        bundle = bundle or Bundle(build.hash_of(index.stem, {}), index.parent, {}, ReleaseVersions(containerd=version))
        index.parent.mkdir(exist_ok=True)
        bundle.archive(layers.architecture).touch()
        return dataclasses.replace(bundle, checksums={**bundle.checksums, layers.architecture: "checksum"})

    served = dict.fromkeys(map(path_of, Architecture), CONTENT)
    monkeypatch.setattr(build, "_add_archive", add_archive)
    monkeypatch.setattr(build, "_sources_hash", lambda: "sources")
    monkeypatch.setattr(builds, "_CHECKSUMS", dict.fromkeys(Architecture, hashlib.sha256(CONTENT).hexdigest()))
    with serving_files(served) as url:
        monkeypatch.setenv(MIRROR_VARIABLE, url)
        yield served


def test_only_users_hosts_get_it_and_only_unless_the_inventory_has_its_own(monkeypatch):
    monkeypatch.delenv(MIRROR_VARIABLE)
    own = f"components: {{containerd: {{version: 2.4.0, amd64: {{url: 'file:///a', sha256: {'a' * 64}}}}}}}"

    [pinned] = builds_of(load_cluster(HOSTS, "inventory")).components

    assert pinned.downloads[1].url == f"https://github.com/containerd/containerd/releases/download{path_of(ARM64)}"
    assert [each.version for each in builds_of(load_cluster(HOSTS + own, "inventory")).components] == ["2.4.0"]
    assert builds_of(local_cluster("dev", 1, "10.89.0.0/24", "/key")).components == ()


def test_a_fallback_is_reported_and_ends_when_access_returns(files, tmp_path):
    messages, content = [], files.pop(path_of(ARM64))

    without = build.ensure_bundle(tmp_path, messages.append, [AMD64, ARM64], PREFERRED)
    files[path_of(ARM64)] = content
    assert build.built_bundle(tmp_path, PREFERRED) is None
    with_access = build.ensure_bundle(tmp_path, messages.append, [AMD64, ARM64], PREFERRED)

    assert (without.versions.containerd, with_access.versions.containerd) == ("2.1.9", CONTAINERD_VERSION)
    assert [("Debian's containerd" in message, "404" in message) for message in messages] == [(True, True)]


def test_a_built_release_needs_no_access(files, tmp_path):
    built = build.ensure_bundle(tmp_path, pytest.fail, [AMD64], PREFERRED)
    files.clear()

    assert build.ensure_bundle(tmp_path, pytest.fail, [AMD64], PREFERRED) == built


def test_a_wrong_checksum_is_no_lack_of_access(files, tmp_path):
    files[path_of(AMD64)] = b"another archive"

    [pinned] = available_builds(PREFERRED, [AMD64], tmp_path, pytest.fail).components

    with pytest.raises(DownloadError, match="checksum mismatch"):
        upstream_programs(pinned, AMD64, tmp_path)


@pytest.mark.parametrize("is_disabled", [False, True])
def test_hosts_with_a_newer_containerd_do_not_fall_back(is_disabled, files, tmp_path, monkeypatch):
    files.clear()
    if is_disabled:
        monkeypatch.setenv(MIRROR_VARIABLE, "none")

    assert (
        available_builds(PREFERRED.not_older_than(["2.1.9", "1.7.24", ""]), [AMD64], tmp_path, print).components == ()
    )
    with pytest.raises(DownloadError, match="would be a downgrade"):
        available_builds(PREFERRED.not_older_than(["2.1.9", "2.3.0"]), [AMD64], tmp_path, pytest.fail)


@pytest.mark.parametrize("first", [DEBIAN, PREFERRED])
def test_a_cluster_keeps_its_containerd_on_hosts_of_another_architecture(first, files, tmp_path):
    home = ClusterHome(tmp_path, "prod")
    home.path.mkdir(parents=True)
    built = build.ensure_bundle(home.cache, pytest.fail, [AMD64], first)
    assert find_bundle(home, built.digest, {}, PREFERRED) == built
    keep_release(home, built)

    both = with_architectures(home, bundle_of(home, pytest.fail, PREFERRED), [ARM64], PREFERRED, pytest.fail)

    assert (both.digest, both.architectures) == (built.digest, [AMD64, ARM64])


def test_a_name_lookup_that_never_ends_counts_as_no_access(monkeypatch):
    ended = threading.Event()
    monkeypatch.setattr(download, "_ACCESS_TIMEOUT", 0.01)
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: ended.wait() and [])
    try:
        assert download.access_error("http://localhost/file") == "timed out"
    finally:
        ended.set()
