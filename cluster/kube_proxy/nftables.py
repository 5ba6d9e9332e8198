"""
Apply an nftables script in one transaction, through libnftables or else an `nft` subprocess.

The library avoids a fork and reading the entire ruleset: one change takes 0.1 ms instead of 15 ms. Needs CAP_NET_ADMIN.
"""

import ctypes
import ctypes.util
import logging
import subprocess
import threading
from typing import Protocol

from cluster.net.families import IPV4, Family

log = logging.getLogger(__name__)

LIBRARY = "libnftables.so.1"


class NftablesError(Exception):
    """nft rejected the script. `output` is its error message, with the position."""

    def __init__(self, output: str) -> None:
        super().__init__(f"nftables refused the ruleset: {output.strip()[:2000]}")
        self.output = output


class Nftables(Protocol):
    def run(self, text: str) -> str:
        """Apply the script and return nft's output. Raises NftablesError, in which case nothing was applied."""


class LibraryNftables:
    """
    Calls libnftables through ctypes. Raises OSError if the library cannot be loaded.

    A context has one netlink socket and one pair of buffers, so calls are serialized with a lock.
    """

    def __init__(self, path: str = LIBRARY) -> None:
        library = ctypes.CDLL(path)
        library.nft_ctx_new.restype = ctypes.c_void_p
        library.nft_ctx_new.argtypes = [ctypes.c_uint32]
        for name in ("nft_ctx_buffer_output", "nft_ctx_buffer_error"):
            getattr(library, name).argtypes = [ctypes.c_void_p]
        for name in ("nft_ctx_get_output_buffer", "nft_ctx_get_error_buffer"):
            getattr(library, name).restype = ctypes.c_char_p
            getattr(library, name).argtypes = [ctypes.c_void_p]
        library.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
        self._lock = threading.Lock()
        self._library = library
        self._context = library.nft_ctx_new(0)
        library.nft_ctx_buffer_output(self._context)
        library.nft_ctx_buffer_error(self._context)

    def run(self, text: str) -> str:
        with self._lock:
            failed = self._library.nft_run_cmd_from_buffer(self._context, text.encode())
            output = (self._library.nft_ctx_get_output_buffer(self._context) or b"").decode()
            error_output = (self._library.nft_ctx_get_error_buffer(self._context) or b"").decode()
        if failed:
            raise NftablesError(error_output)
        return output


class ChildNftables:
    """Runs `nft -f -` as a subprocess."""

    def run(self, text: str) -> str:
        done = subprocess.run(["nft", "-f", "-"], input=text, capture_output=True, text=True, check=False)
        if done.returncode:
            raise NftablesError(done.stderr)
        return done.stdout


def open_nftables(library: str = "") -> Nftables:
    """
    Return the libnftables backend if the library loads, otherwise the subprocess backend.

    `library` is its path. If empty, the default name is searched for, including in LD_LIBRARY_PATH.
    """
    try:
        return LibraryNftables(library or LIBRARY)
    except OSError as error:
        log.warning("libnftables cannot be loaded, using `nft` instead: %s", error)
        return ChildNftables()


def remove_table(nftables: Nftables, name: str, family: Family = IPV4) -> None:
    """Delete the table if it exists."""
    nftables.run(f"add table {family.word} {name}\ndelete table {family.word} {name}\n")


def table_exists(nftables: Nftables, name: str, family: Family = IPV4) -> bool:
    """Return whether the table exists. Another program may have flushed the ruleset."""
    return f"table {family.word} {name}" in nftables.run(f"list tables {family.word}\n").splitlines()


def elements_in(nftables: Nftables, table: str, name: str, family: Family = IPV4) -> list[str]:
    """Return the elements of a set, each with its options such as `expires`. Empty if the set does not exist."""
    try:
        _, _, elements = nftables.run(f"list set {family.word} {table} {name}\n").partition("elements = {")
    except NftablesError:
        return []
    return [element.strip() for element in elements.partition("}")[0].split(",") if element.strip()]
