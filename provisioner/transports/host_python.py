"""
Provide Python and zstd on hosts that have none.

The helper process uses the host's own Python if that is suitable, and otherwise the runtime of a release on the host.
A host with neither gets a copy of a runtime in a temporary directory, which is deleted when the connection ends.
"""

import contextlib
import gzip
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol

from cluster import settings
from provisioner.background import in_background
from provisioner.errors import HostUnfitError, HostUnreachableError
from provisioner.transports.base import CHUNK_SIZE, CommandResult, file_chunks

RuntimeArchives = Callable[[str], Path | None]
"""Return a tar.gz file with the runtime for the output of `uname -m`, or None for an unsupported architecture."""

PYTHON_CHECK = (
    "import sys;sys.version_info>=(3,9) or sys.exit('Python is older than 3.9');"
    "import ctypes,hashlib,importlib.util as u;u.find_spec('_ssl') and u.find_spec('json') or sys.exit('incomplete')"
)
"""Python statements that fail on an old interpreter, or on Debian's python3-minimal alone."""

_PROBE = f"""
uname -m
command -v gzip || echo
for programs in {settings.RELEASES}/{settings.RUNTIMES_IN_RELEASES}/????????/portable; do
    if [ -x "$programs/python3" ]; then echo "$programs"; break; fi
done
"""
# Hardened hosts mount some of these directories with noexec, so each is tried with a small script.
_UNPACK = """
for parent in /var/tmp /tmp /opt /root; do
    directory=$(mktemp -d "$parent/hanse-runtime.XXXXXXXX" 2>/dev/null) || continue
    if echo '#!/bin/sh' > "$directory/probe" && chmod +x "$directory/probe" && "$directory/probe" 2>/dev/null; then
        if tar "$1" - -C "$directory"; then echo "$directory"; exit; fi
        rm -rf "$directory"; exit 1
    fi
    rm -rf "$directory"
done
echo "none of /var/tmp, /tmp, /opt and /root is writable and allows running programs" >&2; exit 1
"""


class Shell(Protocol):
    """The part of a transport that works without the helper process."""

    host: str

    async def stream_in(self, argv: Sequence[str], content: Iterator[bytes]) -> CommandResult: ...


class HostRuntime(NamedTuple):
    programs: str
    """The directory that contains python3 and zstd."""
    temporary: str = ""
    """The directory to delete afterwards. Empty for the runtime of a release."""


async def provide_runtime(shell: Shell, archives: RuntimeArchives) -> HostRuntime:
    """Find a runtime on the host, or send a temporary one. Raise HostUnfitError."""
    probe = await shell.stream_in(["sh", "-c", _PROBE], iter(()))
    machine, gzip_program, installed = [*probe.stdout.splitlines(), "", "", ""][:3]
    if installed:
        return HostRuntime(installed)
    archive = await in_background(lambda: archives(machine))
    if archive is None:
        raise HostUnfitError(
            "the host has no Python, and Hanse has none for its architecture",
            why=f"`uname -m` prints {machine}" if machine else probe.stderr.strip(),
            next_step="Use an x86-64 or arm64 Linux host.",
            host=shell.host,
        )
    options, content = ("-xzf", file_chunks(archive)) if gzip_program else ("-xf", _decompressed(archive))
    result = await shell.stream_in(["sh", "-c", _UNPACK, "sh", options], content)
    next_step = "Check that the host has tar, and 100 MB of free space in /var/tmp. Then run the command again."
    directory = result.checked(
        "cannot unpack a temporary Python on the host", next_step, shell.host, HostUnfitError
    ).strip()
    return HostRuntime(f"{directory}/portable", directory)


@contextlib.asynccontextmanager
async def temporary_runtime(shell: Shell, archives: RuntimeArchives) -> AsyncIterator[str]:
    """Yield a directory on the host that contains python3 and zstd."""
    runtime = await provide_runtime(shell, archives)
    try:
        yield runtime.programs
    finally:
        if runtime.temporary:
            # If the connection is lost, that error is already being raised, and systemd-tmpfiles cleans up later.
            with contextlib.suppress(HostUnreachableError):
                await shell.stream_in(["rm", "-rf", runtime.temporary], iter(()))


def _decompressed(archive: Path) -> Iterator[bytes]:
    with gzip.open(archive) as file:
        while chunk := file.read(CHUNK_SIZE):
            yield chunk
