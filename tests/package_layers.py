"""
Layers of container images, built from Debian, PyPI, npm and conda-forge packages. `oci_images.py` writes the image.

Each package manager uses this machine's configuration. A layer is cached under a hash of its description.
"""

import dataclasses
import os
import pathlib
import shutil
import tempfile
from typing import Protocol

import pytest

from provisioner.bundle.debian.mirrors import MIRROR_VARIABLE
from provisioner.bundle.layers import hash_of
from tests.packages import UV, call

CONDA_PREFIX = "/opt/conda"
_INSTALL_TIMEOUT = 1800


class Layer(Protocol):
    """Its `repr` must contain everything that determines its files."""

    def install(self, root: pathlib.Path) -> None: ...


@dataclasses.dataclass(frozen=True)
class Debian:
    """A minimal Debian with more packages. `script` runs last, outside the root directory, which it gets as $1."""

    suite: str
    packages: tuple[str, ...]
    script: str = "true"

    def install(self, root: pathlib.Path) -> None:
        mirror = os.environ.get(MIRROR_VARIABLE)
        call(
            _program("mmdebstrap", "Run `make setup`."),
            *("--quiet", "--mode=root", "--variant=minbase", f"--include={','.join(self.packages)}"),
            *(f"--dpkgopt=path-exclude=/usr/share/{folder}/*" for folder in ("doc", "locale")),
            *(self.suite, root, *([mirror] if mirror else [])),
            timeout=_INSTALL_TIMEOUT,
        )
        call("sh", "-euc", self.script, "sh", root)


@dataclasses.dataclass(frozen=True)
class PyPI:
    """Packages for Debian's Python of this version. Start their programs with `python3 -m`."""

    python: str
    packages: tuple[str, ...]
    constraints: str = ""
    """The text of a lock file."""

    def install(self, root: pathlib.Path) -> None:
        constraints = root.with_name("constraints.txt")
        constraints.write_text(self.constraints)
        call(
            *(UV, "pip", "install", "--quiet", f"--constraints={constraints}"),
            *(f"--python-version={self.python}", f"--target={root}/usr/local/lib/python{self.python}/dist-packages"),
            *self.packages,
            timeout=_INSTALL_TIMEOUT,
        )


@dataclasses.dataclass(frozen=True)
class Npm:
    """Packages in /node_modules, where a script in any directory finds them."""

    manifest: str
    lock: str

    @classmethod
    def locked_in(cls, folder: pathlib.Path) -> "Npm":
        return cls((folder / "package.json").read_text(), (folder / "package-lock.json").read_text())

    def install(self, root: pathlib.Path) -> None:
        (root / "package.json").write_text(self.manifest)
        (root / "package-lock.json").write_text(self.lock)
        npm = _program("npm", "Install Debian's package npm.")
        options = ("--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier")
        call(npm, "ci", *options, cwd=root, timeout=_INSTALL_TIMEOUT)


@dataclasses.dataclass(frozen=True)
class CondaForge:
    """Packages in CONDA_PREFIX."""

    packages: tuple[str, ...]
    with_dependencies: bool = True
    keep: tuple[str, ...] = ("bin", "lib", "share")
    """Glob patterns for the files and directories that the layer contains."""

    def install(self, root: pathlib.Path) -> None:
        environment = root.with_name("environment")
        call(
            _program("micromamba", "Install it as described at https://mamba.readthedocs.io."),
            *("create", "--yes", "--quiet", "--no-pyc", "--override-channels", "--channel=conda-forge"),
            *(f"--prefix={environment}", f"--relocate-prefix={CONDA_PREFIX}"),
            *(() if self.with_dependencies else ("--no-deps",)),
            *self.packages,
            timeout=_INSTALL_TIMEOUT,
        )
        for pattern in self.keep:
            paths = list(environment.glob(pattern))
            assert paths, f"{', '.join(self.packages)} contains no {pattern}"
            for path in paths:
                target = root / CONDA_PREFIX.lstrip("/") / path.relative_to(environment)
                target.parent.mkdir(parents=True, exist_ok=True)
                path.rename(target)


def layer_file(cache: pathlib.Path, layer: Layer) -> pathlib.Path:
    """Return the layer as an uncompressed tar file, and build it if it is not cached."""
    cached = cache / "tests" / "layers" / f"{type(layer).__name__.lower()}-{hash_of(layer)}.tar"
    if not cached.exists():
        cached.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cached.parent) as scratch:
            root, partial = pathlib.Path(scratch, "root"), pathlib.Path(scratch, "layer.tar")
            root.mkdir()
            layer.install(root)
            options = ("--numeric-owner", "--exclude=./dev/*")
            call("tar", "--create", f"--file={partial}", *options, f"--directory={root}", ".")
            partial.rename(cached)
    return cached


def _program(name: str, next_step: str) -> str:
    return shutil.which(name) or pytest.fail(f"{name} is needed to build an image, but is not installed. {next_step}")
