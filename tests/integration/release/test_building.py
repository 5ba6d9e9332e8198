"""Releases are built from the real mirror without root, apt, dpkg or zstd, and for another architecture."""

import dataclasses
import io
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tarfile
import tempfile

import pytest

from provisioner.bundle import contents, services
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.archive import read_members, unpack_archive
from provisioner.bundle.build import ensure_bundle
from provisioner.bundle.debian.index import PackageIndex
from provisioner.bundle.debian.lock import format_lock, read_lock, read_timestamp
from provisioner.bundle.debian.mirrors import Mirror
from provisioner.bundle.errors import DownloadError
from provisioner.bundle.files import import_bundle
from provisioner.bundle.templates import PLAYBOOKS, read_templates, templates_file, templates_in
from tests.debian_mirror import forwarding_mirror
from tests.long_runs import long_run
from tests.packages import ROOT, outside

UNPRIVILEGED = 65534
AMD64, ARM64 = Architecture.AMD64, Architecture.ARM64


@pytest.fixture
def shared_directory():
    """pytest's own temporary directories are closed to other users."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        os.chmod(directory, 0o777)
        yield pathlib.Path(directory)


def test_index_of_the_real_mirror_is_verified_with_the_included_keys():
    def tamper(path):
        return (lambda content: content.replace(b"Label: Debian", b"Label: Other")) if "forky" in path else None

    with forwarding_mirror(tamper) as url:
        index = PackageIndex(Mirror(url, f"{url}-security"), AMD64, print)

        assert index.newest("trixie", "catatonit").version >= read_lock()[AMD64]["catatonit"].version
        with pytest.raises(DownloadError, match="no valid signature from Debian"):
            index.newest("forky", "runc")


@long_run
@pytest.mark.needs_root
@pytest.mark.timeout(1200)
def test_export_as_a_user_without_tools_from_a_mirror_that_lacks_a_locked_file(shared_directory):
    source = shared_directory / "source"
    for package in ("cluster", "federation", "inventory", "playbooks", "provisioner"):
        shutil.copytree(ROOT / package, source / package)
    lock = {architecture: dict(packages) for architecture, packages in read_lock().items()}
    runc = lock[AMD64]["runc"]
    lock[AMD64]["runc"] = dataclasses.replace(runc, version="1.4.0-1", path="pool/dropped.deb", sha256="0" * 64)
    (source / "provisioner/bundle/packages.lock").write_text(format_lock(lock, read_timestamp()))

    with forwarding_mirror(lambda path: None) as url:
        variables = {"PATH": "/nonexistent", "HOME": str(shared_directory), "HANSE_DEBIAN_MIRROR": url}
        variables["HANSE_DEBIAN_SNAPSHOTS"] = variables["HANSE_CONTAINERD_MIRROR"] = shared_directory.as_uri()
        done = subprocess.run(
            [sys.executable, "-m", "provisioner", "bundle", "export", str(shared_directory / "file")],
            env=outside() | variables,
            cwd=source,
            user=UNPRIVILEGED,
            group=UNPRIVILEGED,
            extra_groups=[],
            capture_output=True,
            text=True,
            check=False,
        )

    assert done.returncode == 0, done.stdout + done.stderr
    assert "runc 1.4.0-1 is no longer on the mirror; using 1." in done.stdout + done.stderr
    assert "the release gets Debian's containerd" in done.stdout + done.stderr
    bundle = import_bundle(shared_directory / "file", shared_directory / "imports")
    members = read_members(bundle.archive(AMD64))
    release = next(json.load(content) for member, content in members if member.name == "./release.json")
    members.close()
    assert release["replaced_packages"]["runc"]["locked"] == "1.4.0-1"
    templates = read_templates(templates_file(bundle.directory, bundle.digest))
    assert (templates, release["templates"]) == (templates_in(PLAYBOOKS), templates.checksum)


@long_run
@pytest.mark.timeout(1800)
def test_arm64_programs_and_services_start_under_emulation(shared_directory):
    tree = shared_directory / "release"
    bundle = ensure_bundle(shared_directory / "cache", print, [ARM64])
    unpack_archive(bundle.archive(ARM64), tree)
    # With -L, the emulator looks for absolute paths below this directory first, so programs start as on a host.
    runtime = shared_directory / "root/opt/hanse/c" / (tree / "runtime/key").read_text().strip()
    runtime.parent.mkdir(parents=True)
    shutil.copytree(tree / "runtime", runtime)

    def output_of(program, *arguments):
        argv = ["qemu-aarch64", "-L", str(shared_directory / "root"), str(program), *arguments]
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    versions = json.loads((tree / "packages.json").read_text())
    for program, option, package in (
        ("bin/etcd", "--version", "etcd-server"),
        ("bin/containerd", "--version", "containerd"),
        ("bin/runc", "--version", "runc"),
        ("bin/prometheus", "--version", "prometheus"),
        ("bin/haproxy", "-v", "haproxy"),
        ("bin/bird", "--version", "bird2"),
        ("runtime/bin/zstd", "--version", "zstd"),
    ):
        assert versions[package][:5] in output_of(tree / program, option)
    assert "CNI" in output_of(tree / "cni/bin/ptp")
    imports = "; ".join(f"import {module}" for module in services.LAUNCHERS.values())
    script = f"import sys; sys.path.insert(0, '{tree}/site-packages'); {imports}"
    script += "; import cluster.apiserver.app, cluster.kubelet.kubelet, confluent_kafka, cel_expr_python.cel, uvloop"
    script += "; import ctypes, platform; ctypes.CDLL('libnftables.so.1'); print(platform.machine(), sys.version[:4])"
    assert output_of(runtime / "bin/python3", "-IS", "-c", script) == f"aarch64 {contents.PYTHON}\n"
    with tarfile.open(fileobj=io.BytesIO((tree / "images/base.tar").read_bytes())) as images:
        manifests = json.load(images.extractfile("index.json"))["manifests"]
    assert {manifest["platform"]["architecture"] for manifest in manifests} == {"arm64"}
