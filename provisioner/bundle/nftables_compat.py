"""
Keep the rules that the release's libnftables writes readable for the host's own, possibly older, nftables.

Since version 1.1.2, libnftables attaches a description of the key expression to every set, even if the key is just a
constant. Version 1.0 crashes on any such set in the kernel (kubernetes/kubernetes#136786). That would break the host's
`nft` and firewalld on Debian 12, Ubuntu 22.04 and RHEL 9, and the kube-proxy of an older release after a rollback.
Shipping version 1.0 instead would crash kube-proxy on hosts whose own nftables is newer.

The description is written by the optional callback `build_udata` of `constant_expr_ops` in src/expression.c. It is
needed only for maps of queue numbers, which Hanse does not use, so the build sets that callback to NULL.
"""

import struct

from provisioner.bundle.elf import parse_elf
from provisioner.bundle.errors import BundleBuildError

_RELOCATION = struct.Struct("<QQq")
"""Elf64_Rela: the address of a pointer, the type of the relocation, and the address that the pointer gets."""
_POINTER_SIZE = 8
_OPS_START = struct.pack("<Q", 4)
"""The first field of the structure is its type, EXPR_VALUE. The second points to its name."""
_OPS_NAME = b"value\0"
_NAME_TO_BUILD_UDATA = 8 * _POINTER_SIZE


def without_constant_descriptions(library: bytes) -> bytes:
    """Return libnftables with the callback removed. Raise BundleBuildError if the structure is not found."""
    elf = parse_elf(library)
    segments = [
        (segment["p_vaddr"], segment["p_filesz"], segment["p_offset"]) for segment in elf.iter_segments("PT_LOAD")
    ]

    def offset_of(address: int) -> int:
        ranges = (offset + address - start for start, size, offset in segments if start <= address < start + size)
        return int(next(ranges, len(library)))

    positions = [
        position
        for section in elf.iter_sections("SHT_RELA")
        for position in range(section["sh_offset"], section["sh_offset"] + section["sh_size"], _RELOCATION.size)
    ]
    relocations = {_RELOCATION.unpack_from(library, position)[0]: position for position in positions}
    names = [
        address
        for address, position in relocations.items()
        if library.startswith(_OPS_START, offset_of(address - _POINTER_SIZE))
        and library.startswith(_OPS_NAME, offset_of(_RELOCATION.unpack_from(library, position)[2]))
        and address + _NAME_TO_BUILD_UDATA in relocations
    ]
    if len(names) != 1:
        raise BundleBuildError(
            "cannot build the release",
            why="libnftables has an unexpected layout, so it cannot be made compatible with older nftables on hosts",
            next_step="Update Hanse, or import a release that was built earlier with `provision bundle import`.",
        )
    callback = names[0] + _NAME_TO_BUILD_UDATA
    patched = bytearray(library)
    # A relocation cannot be removed from the table, so the callback's repeats the one for the name.
    _RELOCATION.pack_into(patched, relocations[callback], *_RELOCATION.unpack_from(library, relocations[names[0]]))
    struct.pack_into("<Q", patched, offset_of(callback), 0)
    return bytes(patched)
