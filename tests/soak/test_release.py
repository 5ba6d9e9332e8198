"""The files of `make release` are complete, and work outside the checkout."""

import json
import re
import shutil
import subprocess
import sys

import pytest
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator

from cluster.version import VERSION
from provisioner.bundle import services
from provisioner.bundle.architectures import Architecture, local_architecture
from provisioner.bundle.archive import unpack_archive
from provisioner.bundle.debian.lock import read_lock
from provisioner.bundle.download import file_sha256
from provisioner.bundle.files import import_bundle
from provisioner.bundle.runtime import LOADER
from tests.machines.conftest import NAME, operator as operator
from tests.package_layers import CONDA_PREFIX, CondaForge
from tests.packages import ROOT, call, cloned, installed, outside

pytestmark = pytest.mark.timeout(1800)
RELEASE_COMMAND = (sys.executable, "-m", "tests.distribution")
WHEEL, SDIST = f"hanse-{VERSION}-py3-none-any.whl", f"hanse-{VERSION}.tar.gz"


def host_release(directory, architecture):
    return directory / f"hanse-{VERSION}-{architecture}.bundle"


def output_of(*argv, cwd, **variables):
    done = subprocess.run(
        argv, cwd=cwd, env=outside() | variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def release(operator, tmp_path_factory):
    """The directory with the release's files. The checkout that they were built from no longer exists."""
    checkout, target = cloned(tmp_path_factory.mktemp("checkout")), tmp_path_factory.mktemp("release") / "files"
    output_of(*RELEASE_COMMAND, f"--out-dir={target}", cwd=checkout, **operator.env)
    shutil.rmtree(checkout)
    yield target
    shutil.rmtree(target)


@pytest.fixture(scope="module")
def provision(release, operator, tmp_path_factory):
    """Return a function that runs `provision` from the wheel."""
    directory = tmp_path_factory.mktemp("wheel")
    program = installed(directory / "environment", f"{release / WHEEL}[operator]") / "provision"
    return lambda *arguments: output_of(program, *arguments, cwd=directory, **operator.env)


@pytest.fixture(scope="module")
def digest(release, provision):
    """The digest of the host release for this machine, which is imported."""
    result = provision("bundle", "import", host_release(release, local_architecture()), "--json")
    imported = json.loads(result.splitlines()[-1])["release"]
    yield imported
    provision("bundle", "import", "--undo", imported)


def test_changed_checkout_is_refused_and_nothing_is_written(tmp_path):
    checkout = cloned(tmp_path / "checkout")
    (checkout / "README.md").write_text("changed")

    done = subprocess.run(RELEASE_COMMAND, cwd=checkout, capture_output=True, text=True, check=False)

    assert (done.returncode, done.stderr.splitlines()[-1]) == (1, " M README.md")
    assert not (checkout / "dist").exists()


def test_checksums_cover_every_file(release):
    expected = {WHEEL, SDIST}
    expected |= {f"hanse-{VERSION}-{name}.{suffix}" for name in Architecture for suffix in ("bundle", "cdx.json")}

    verified = call("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=release)

    assert set(verified.splitlines()) == {f"{name}: OK" for name in expected}
    assert {path.name for path in release.iterdir()} == {*expected, "SHA256SUMS"}


@pytest.mark.parametrize("architecture", Architecture)
def test_bill_of_materials_is_valid_and_lists_the_locked_packages(release, architecture):
    text = host_release(release, architecture).with_suffix(".cdx.json").read_text()
    assert JsonStrictValidator(SchemaVersion.V1_6).validate_str(text) is None
    document = json.loads(text)

    def versions(kind):
        return {item["name"]: item["version"] for item in document["components"] if item["purl"].startswith(kind)}

    assert versions("pkg:pypi/") == dict(re.findall(r"^([\w.-]+)==(\S+)", services.LOCK_FILE.read_text(), re.MULTILINE))
    assert versions("pkg:deb/debian/").keys() >= read_lock()[architecture].keys()
    hanse = document["metadata"]["component"]
    assert hanse["version"] == VERSION
    assert hanse["hashes"] == [{"alg": "SHA-256", "content": file_sha256(host_release(release, architecture))}]
    assert {"name": "hanse:architecture", "value": architecture} in hanse["properties"]


def test_sdist_installs_and_serves_the_api(release, tmp_path):
    programs = installed(tmp_path / "environment", f"{release / SDIST}[operator]")

    started = output_of(programs / "hanse-cluster", "--secure-port=0", "--stop-on-eof", cwd=tmp_path)

    assert started.splitlines()[0].endswith(" is ready")
    assert output_of(programs / "federate", "--version", cwd=tmp_path) == f"federate, version {VERSION}\n"


def test_wheel_builds_the_published_host_release(provision, digest, tmp_path):
    result = provision("bundle", "export", tmp_path / "file", f"--arch={local_architecture()}", "--json")
    (tmp_path / "file").unlink()

    assert json.loads(result.splitlines()[-1])["release"] == digest
    assert provision("--version") == f"provision, version {VERSION}\n"


def test_host_release_serves_the_api_with_its_own_python(release, tmp_path):
    architecture, tree = local_architecture(), tmp_path / "tree"
    unpack_archive(import_bundle(host_release(release, architecture), tmp_path).archive(architecture), tree)
    runtime = tree / "runtime"
    python = (runtime / LOADER, "--library-path", runtime, runtime / "bin" / "python3", "-S")

    started = output_of(
        *python,
        "-m",
        "cluster",
        "--secure-port=0",
        "--stop-on-eof",
        cwd=tree / "site-packages",
        PYTHONHOME=str(runtime),
    )

    assert started.splitlines()[0].endswith(" is ready")
    assert json.loads((tree / "release.json").read_text())["version"] == VERSION


def test_wheel_creates_a_cluster_from_the_host_release(operator, provision, digest):
    operator.provision("destroy", NAME, "--purge")
    try:
        provision("cluster", NAME, "--nodes=2", f"--release={digest}", "--no-merge")
        provision("verify", NAME)
        assert digest in provision("status", NAME, "--json")
    finally:
        operator.provision("destroy", NAME, "--purge")


def test_workflows_pass_actionlint(tmp_path):
    CondaForge(("actionlint",), keep=("bin/actionlint",)).install(tmp_path / "root")
    workflows = sorted(ROOT.glob(".github/workflows/*.yml"))

    assert workflows
    call(f"{tmp_path}/root{CONDA_PREFIX}/bin/actionlint", *workflows, cwd=ROOT)
