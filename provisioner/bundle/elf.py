"""Read the dependencies of ELF files, and change the paths that are compiled into them."""

import io
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from provisioner.bundle.architectures import Architecture

if TYPE_CHECKING:
    from elftools.elf.elffile import ELFFile

_MACHINES = {"EM_X86_64": Architecture.AMD64, "EM_AARCH64": Architecture.ARM64}
_MAGIC = b"\x7fELF"


def parse_elf(content: bytes) -> "ELFFile":
    from elftools.elf.elffile import ELFFile  # imported late because only builds need it

    return ELFFile(io.BytesIO(content))


def elf_architecture(content: bytes) -> Architecture | None:
    """Return None for other architectures and for files that are not in the ELF format."""
    return _MACHINES.get(parse_elf(content)["e_machine"]) if content.startswith(_MAGIC) else None


def needed_libraries(content: bytes) -> list[str]:
    """Return the names of the shared libraries that a program or library links directly."""
    return [
        tag.needed
        for section in parse_elf(content).iter_sections("SHT_DYNAMIC")
        for tag in section.iter_tags("DT_NEEDED")  # type: ignore[attr-defined]  # this type of section has tags
    ]


def library_closure(names: Iterable[str], read: Callable[[str], bytes]) -> dict[str, bytes]:
    """Return the content of these libraries and of all that they link, by name. The loader is left out."""
    libraries: dict[str, bytes] = {}
    pending = list(names)
    while pending:
        name = pending.pop()
        if name not in libraries and not name.startswith("ld-linux"):
            libraries[name] = read(name)
            pending += needed_libraries(libraries[name])
    return dict(sorted(libraries.items()))


def with_interpreter(content: bytes, loader: str) -> bytes:
    """Return a program that starts with another dynamic loader. A static program is returned unchanged."""
    for segment in parse_elf(content).iter_segments("PT_INTERP"):
        start, size = segment["p_offset"], segment["p_filesz"]
        return b"".join((content[:start], _padded(loader.encode(), size - 1, b"\0"), content[start + size - 1 :]))
    return content


def with_string(content: bytes, old: str, new: str, *, padding: bytes = b"\0") -> bytes:
    """Replace every occurrence of a C string by one that is not longer. Raise ValueError if there is none."""
    terminated = old.encode() + b"\0"
    if terminated not in content:
        raise ValueError(f"the file does not contain the string {old!r}")
    return content.replace(terminated, _padded(new.encode(), len(terminated) - 1, padding) + b"\0")


def _padded(value: bytes, size: int, padding: bytes) -> bytes:
    if len(value) > size:
        raise ValueError(f"{value!r} does not fit into {size} bytes")
    return value.ljust(size, padding)
