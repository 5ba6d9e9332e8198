"""Stream a file from a host to this machine. It gets its final name only once it is complete, synced and verified."""

import asyncio
import queue
import tempfile
from collections.abc import Callable, Iterable
from pathlib import Path

from cluster.process.atomic_file import rename_durably
from provisioner.errors import ProvisionError
from provisioner.transports.base import Transport

Through = Callable[[Iterable[bytes]], Iterable[bytes]]


async def fetch_file(
    transport: Transport,
    path: str,
    target: Path,
    size: int,
    *,
    through: Through = iter,
    check: Callable[[Path], None] = lambda file: None,
) -> None:
    """
    Download a file. Raises ProvisionError if the download is incomplete.

    Args:
        transport: The connection to the host.
        path: The path on the host.
        target: The local path. Its directory is created.
        size: The file's size on the host.
        through: Transforms the chunks as they arrive.
        check: Verifies the temporary file before it is renamed. Its exceptions propagate.
    """
    pieces: queue.Queue[bytes | None] = queue.Queue(maxsize=16)
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    writing = asyncio.create_task(asyncio.to_thread(_write, target, through, pieces))
    arrived = 0

    def take(piece: bytes) -> None:
        nonlocal arrived
        arrived += len(piece)
        pieces.put(piece)

    complete, partial = False, None
    try:
        try:
            result = await transport.stream_out(["cat", path], take)
            complete = result.exit_code == 0 and arrived == size
        finally:
            pieces.put(None)
            partial = await writing
        if not complete:
            raise ProvisionError(
                f"the download of {target.name} is incomplete",
                why=f"received {arrived} of {size} bytes; {result.stderr.strip()[-200:]}",
                next_step="Run it again.",
                host=transport.host,
            )
        await asyncio.to_thread(check, partial)
        await asyncio.to_thread(rename_durably, partial, target)
    finally:
        if partial is not None:
            partial.unlink(missing_ok=True)


def _write(target: Path, through: Through, pieces: "queue.Queue[bytes | None]") -> Path:
    """Write the chunks to a temporary file and return its path. Runs in a thread."""
    arriving = iter(pieces.get, None)
    with tempfile.NamedTemporaryFile(dir=target.parent, prefix=f".{target.name}.", delete=False) as file:
        try:
            file.writelines(through(arriving))
            file.flush()
        except BaseException:
            Path(file.name).unlink()
            for _ in arriving:  # drain the queue, or the producer would block forever
                continue
            raise
    return Path(file.name)
