"""A directory with unpacked Debian packages, from which the files of a release and its images are taken."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from provisioner.bundle import elf
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.contents import PYTHON
from provisioner.bundle.errors import BundleBuildError

_USED = re.compile(r"(usr/)?(s?bin|lib|libexec)/.*|usr/share/ca-certificates/.*|usr/share/doc/[^/]+/copyright")
_PROGRAM_DIRECTORIES = ("usr/bin", "usr/sbin", "usr/lib", "usr/libexec", "bin", "sbin")
_UNUSED_MODULES = re.compile(
    r"(ensurepip|idlelib|pydoc_data|test|tkinter|turtledemo|venv|config-[^/]+)/.*|sitecustomize\.py"
    r"|lib-dynload/(_test|_ctypes_test|_xx|xx|_curses|_dbm).*"
)


def is_used(path: str) -> bool:
    """Return whether a file of a package can become part of a release. Manual pages, for example, do not."""
    return _USED.fullmatch(path) is not None


@dataclass(frozen=True, slots=True)
class DebianRoot:
    path: Path
    architecture: Architecture

    def program(self, name: str) -> bytes:
        return self._read(name, _PROGRAM_DIRECTORIES)

    def library(self, name: str) -> bytes:
        return self._read(name, (f"usr/lib/{self.architecture.triplet}", f"lib/{self.architecture.triplet}"))

    def loader(self) -> bytes:
        return self.library(self.architecture.loader.rpartition("/")[2])

    def libraries_for(self, binaries: Iterable[bytes], more: Iterable[str] = ()) -> dict[str, bytes]:
        """Return, by name, every library that these ELF files need, and the libraries in `more` with theirs."""
        needed = [name for content in binaries for name in elf.needed_libraries(content)]
        return elf.library_closure([*needed, *more], self.library)

    def standard_library(self) -> Iterator[tuple[str, bytes]]:
        """Yield the relative path and content of each module of Python's standard library that services can use."""
        directory = self.path / f"usr/lib/python{PYTHON}"
        for path in sorted(directory.rglob("*")):
            name = path.relative_to(directory).as_posix()
            if path.suffix in (".py", ".so") and path.is_file() and not _UNUSED_MODULES.fullmatch(name):
                yield name, path.read_bytes()

    def ca_certificates(self) -> bytes:
        certificates = sorted((self.path / "usr/share/ca-certificates").rglob("*.crt"))
        return b"".join(path.read_bytes().rstrip() + b"\n" for path in certificates)

    def licenses(self) -> Iterator[tuple[str, bytes]]:
        """Yield the name and the copyright file of each package."""
        for path in sorted(self.path.glob("usr/share/doc/*/copyright")):
            yield path.parent.name, path.read_bytes()

    def _read(self, name: str, directories: Iterable[str]) -> bytes:
        for directory in directories:
            if (path := self.path / directory / name).is_file():
                return path.read_bytes()
        raise BundleBuildError(
            "cannot build the release",
            why=f"none of the Debian packages for {self.architecture} contains {name}",
            next_step="Update Hanse, or import a release that was built earlier with `provision bundle import`.",
        )
