"""Running from a copied source tree without generated files produces a clear error."""

import pathlib
import shutil
import subprocess
import sys

import pytest

from cluster.generated_files import missing_generated
from provisioner.bundle import build, services
from provisioner.bundle.errors import BundleBuildError

ROOT = pathlib.Path(__file__).parents[3]


@pytest.fixture
def copied(tmp_path: pathlib.Path) -> pathlib.Path:
    """Copy the package without its generated files."""
    shutil.copytree(ROOT / "cluster", tmp_path / "cluster", ignore=shutil.ignore_patterns("generated", "__pycache__"))
    return tmp_path / "cluster"


def test_every_generator_has_output() -> None:
    assert missing_generated() == []


def test_directory_with_only_empty_module_counts_as_missing(copied: pathlib.Path) -> None:
    (copied / "store" / "generated").mkdir()
    (copied / "store" / "generated" / "__init__.py").touch()

    assert [folder.parent.name for folder in missing_generated(copied)] == ["api", "printers", "kubelet", "store"]


def test_control_plane_reports_missing_files_and_fix(copied: pathlib.Path) -> None:
    argv = [sys.executable, "-m", "cluster", "--secure-port=0"]
    done = subprocess.run(argv, cwd=copied.parent, capture_output=True, text=True, timeout=20)

    assert done.returncode == 1
    (line,) = done.stderr.splitlines()
    assert f"{copied}/api/generated is missing" in line
    assert "pip install" in line


def test_bundle_is_not_built_without_generated_files(copied: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(services, "own_packages", lambda: [copied])

    with pytest.raises(BundleBuildError, match=r"api/generated is missing.*pip install"):
        build.ensure_bundle(copied.parent / "cache", lambda step: pytest.fail(step))

    assert not (copied.parent / "cache").exists()
