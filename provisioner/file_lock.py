"""Take turns with the other `provision` processes on this machine."""

import contextlib
import fcntl
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO

from cluster.waiting import Wait
from provisioner.errors import ProvisionError
from provisioner.phase_status import current_phase

TIMEOUT = 3600.0  # seconds
_POLL_INTERVAL = 0.05  # seconds


@contextlib.contextmanager
def file_lock(path: Path, what: str, report: Callable[[str], None] = lambda _: None) -> Iterator[IO[str]]:
    """
    Lock a file and yield it. The kernel unlocks it if the process dies. Blocks. Raises ProvisionError after TIMEOUT.

    `what` names what the lock protects, such as `the cache`. `report` is called once if the lock is taken.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a+") as file:
        if not try_lock(file):
            reason = f"another run is using {what}"
            report(f"waiting: {reason}")
            with current_phase().waiting(reason):
                if Wait(TIMEOUT, _POLL_INTERVAL).last_obstacle_blocking(lambda: not try_lock(file)):
                    raise ProvisionError(
                        reason,
                        why=f"it has held {path} for more than {TIMEOUT:g} s",
                        next_step="Wait until that run finishes, or stop it. Then run the same command again.",
                    )
        yield file


def try_lock(file: IO[str] | IO[bytes]) -> bool:
    """Take the exclusive lock of a file, unless the file is locked. Return whether that succeeded."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
