"""An inventory can replace Debian's containerd, runc and Prometheus by upstream builds."""

import hashlib
import pathlib
import platform
import sys
import tarfile

import pytest

from inventory.errors import InvalidInventoryError
from inventory.load import load_cluster
from provisioner.bundle.architectures import Architecture, architecture_of
from provisioner.bundle.errors import DownloadError
from provisioner.bundle.upstream_builds import upstream_programs
from provisioner.errors import InventoryError

NATIVE = architecture_of(platform.machine())
[OTHER] = set(Architecture) - {NATIVE}
PROGRAM = pathlib.Path(sys.executable).resolve()


def build(name, file, *, version="2.3.4", architecture=NATIVE, sha256=""):
    sha256 = sha256 or hashlib.sha256(file.read_bytes()).hexdigest().upper()
    download = f"{architecture}: {{url: '{file.as_uri()}', sha256: '{sha256}'}}"
    text = f"hosts: [{{name: a, address: 192.0.2.1}}]\ncomponents: {{{name}: {{version: {version}, {download}}}}}"
    [component] = load_cluster(text, "inventory").components
    return component


def tarball(directory, *names):
    with tarfile.open(directory / "containerd.tar.gz", "w:gz", compresslevel=0, dereference=True) as tar:
        for name in names:
            tar.add(PROGRAM, f"bin/{name}")
    return directory / "containerd.tar.gz"


def test_programs_are_taken_from_upstreams_archive(tmp_path):
    file = tarball(tmp_path, "containerd", "containerd-shim-runc-v2", "containerd-stress", "ctr")

    programs = upstream_programs(build("containerd", file), NATIVE, tmp_path)

    assert programs == dict.fromkeys(("containerd", "containerd-shim-runc-v2", "ctr"), PROGRAM.read_bytes())


def test_prometheus_is_taken_from_upstreams_archive(tmp_path):
    file = tarball(tmp_path, "promtool", "prometheus")

    programs = upstream_programs(build("prometheus", file, version="3.13.1"), NATIVE, tmp_path)

    assert programs == {"prometheus": PROGRAM.read_bytes()}


def test_archive_without_the_shim_is_rejected(tmp_path):
    with pytest.raises(InventoryError, match="does not contain containerd-shim-runc-v2"):
        upstream_programs(build("containerd", tarball(tmp_path, "containerd", "ctr")), NATIVE, tmp_path)


def test_wrong_checksum_is_rejected(tmp_path):
    with pytest.raises(DownloadError, match="checksum mismatch"):
        upstream_programs(build("runc", PROGRAM, version="v1.4.1", sha256="a" * 64), NATIVE, tmp_path)


def test_build_for_another_architecture_is_rejected(tmp_path):
    with pytest.raises(InventoryError, match=f"runc is not a Linux program for {OTHER}"):
        upstream_programs(build("runc", PROGRAM, version="1.4.1", architecture=OTHER), OTHER, tmp_path)


def test_missing_architecture_is_named(tmp_path):
    with pytest.raises(InventoryError, match=rf"components\.runc\.{OTHER} is missing"):
        upstream_programs(build("runc", PROGRAM, version="1.4.1"), OTHER, tmp_path)


@pytest.mark.parametrize(
    ("name", "version"), [("containerd", "1.7.24"), ("runc", "1.1.15"), ("runc", "latest"), ("prometheus", "2.53.0")]
)
def test_unsupported_version_is_rejected_offline(name, version):
    with pytest.raises(InvalidInventoryError, match="not older than that"):
        build(name, PROGRAM, version=version)
