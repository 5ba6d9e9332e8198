"""
A package built from a clean clone with standard tools is complete and works outside the source tree.

The slow test that provisions a cluster from the package on a fresh Debian is tests/soak/test_fresh_debian.py.
"""

import pathlib
import subprocess
import tarfile
import zipfile

import pytest

from tests.long_runs import long_run
from tests.packages import ROOT, UV, call, cloned, installed, outside

pytestmark = pytest.mark.timeout(600)
PACKAGES = ("inventory", "provisioner", "playbooks", "cluster", "federation")
SUITE = """
import ssl, urllib.request

def test_it_serves(hanse_control_plane):
    trust = ssl.create_default_context(cafile=hanse_control_plane.ca_file)
    login = {"Authorization": f"Bearer {hanse_control_plane.token}"}
    asked = urllib.request.Request(hanse_control_plane.url + "/readyz", headers=login)
    assert urllib.request.urlopen(asked, context=trust).read() == b"ok"
"""


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    return cloned(tmp_path_factory.mktemp("a clone"))


@pytest.fixture(scope="module")
def built(source: pathlib.Path, tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """Return a directory with the sdist and the wheel built from it."""
    target = tmp_path_factory.mktemp("dist")
    call(UV, "build", "--quiet", "--out-dir", target, source)
    return target


@pytest.fixture(scope="module")
def programs(built: pathlib.Path, tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """Return the bin directory of an environment with only the package, without extras."""
    (wheel,) = built.glob("*.whl")
    return installed(tmp_path_factory.mktemp("elsewhere") / "an env", wheel, "pytest")


@pytest.fixture
def folder(tmp_path: pathlib.Path) -> pathlib.Path:
    """Return a user project whose packages have the same names as Hanse's."""
    for name in ("cluster", "inventory"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("raise RuntimeError('imported the user package')")
    return tmp_path


def contents(wheel: pathlib.Path) -> dict[str, bytes]:
    with zipfile.ZipFile(wheel) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def test_wheel_and_sdist_contain_all_source_and_generated_files(source: pathlib.Path, built: pathlib.Path) -> None:
    (wheel,), (sdist,) = built.glob("*.whl"), built.glob("*.tar.gz")
    committed = set(call("git", "ls-files", *PACKAGES, cwd=source).split())
    packed = contents(wheel)
    with tarfile.open(sdist) as archive:
        carried = {member.name.partition("/")[2] for member in archive if member.isfile()}

    assert {name for name in committed if not ("/decisions/" in name and name.endswith(".md"))} <= packed.keys()
    assert committed <= carried
    generated = {str(path.relative_to(ROOT)) for path in ROOT.glob("cluster/**/generated/*.*")}
    assert generated
    assert {name for name in packed if "/generated/" in name} == generated
    assert {name for name in carried if "/generated/" in name} == generated


@long_run
def test_the_sdist_builds_the_same_wheel_as_the_clone(
    source: pathlib.Path, built: pathlib.Path, tmp_path: pathlib.Path
) -> None:
    call(UV, "build", "--quiet", "--wheel", "--out-dir", tmp_path, source)
    (direct,), (by_sdist,) = tmp_path.glob("*.whl"), built.glob("*.whl")
    assert contents(direct) == contents(by_sdist)


def test_pytest_fixtures_work_with_conflicting_package_names(programs: pathlib.Path, folder: pathlib.Path) -> None:
    (folder / "test_own.py").write_text(SUITE)
    argv = [programs / "pytest", "-q", "-p", "no:cacheprovider", "test_own.py"]
    done = subprocess.run(argv, cwd=folder, env=outside(), capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr


def test_single_process_starts_with_conflicting_package_names(programs: pathlib.Path, folder: pathlib.Path) -> None:
    argv = [programs / "hanse-cluster", "--secure-port=0", "--stop-on-eof"]
    done = subprocess.run(
        argv, cwd=folder, env=outside(), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[0].endswith(" is ready")


@pytest.mark.parametrize("program", ["provision", "federate"])
def test_missing_extra_is_reported_in_one_line(programs: pathlib.Path, folder: pathlib.Path, program: str) -> None:
    argv = [programs / program, "--help"]
    done = subprocess.run(argv, cwd=folder, env=outside(), capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr == f'{program} needs more packages: pip install "hanse[operator]"\n'
