"""
What the operator's own machine refuses, in words: a folder that cannot be written, a disk that is full, an output
that nobody reads any more. No fault of a host, and none of ours.

Called by   the frames of all commands of `provision` and `federate`.
"""

import errno
import os
import select
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

_REFUSALS = frozenset(
    {
        errno.EACCES, errno.EDQUOT, errno.EEXIST, errno.EISDIR, errno.ELOOP, errno.ENAMETOOLONG, errno.ENOSPC,
        errno.ENOTDIR, errno.EPERM, errno.EROFS,
    }
)  # fmt: skip


class Refusal(NamedTuple):
    what: str
    why: str
    next_step: str


class NoHomeError(OSError):
    """This user has no home folder."""


def state_folder() -> Path:
    """$HANSE_HOME, else ~/.hanse. Raises NoHomeError."""
    given = os.environ.get("HANSE_HOME", "")
    return _expanded(Path(given)).absolute() if given else home_folder() / ".hanse"


def home_folder() -> Path:
    """Raises NoHomeError."""
    return _expanded(Path("~"))


def _expanded(path: Path) -> Path:
    try:
        return path.expanduser()
    except RuntimeError:
        raise NoHomeError(f"{path}: this user has no home folder") from None


def refusal(error: OSError) -> Refusal | None:
    """None for an error that has another cause, and is a fault of ours."""
    if isinstance(error, NoHomeError):
        return Refusal("there is no place to keep anything", str(error), "Set HANSE_HOME, or HOME.")
    if error.errno not in _REFUSALS:
        return None
    folder = state_folder()
    named = Path(os.fsdecode(error.filename)) if isinstance(error.filename, str | bytes) else None
    why = f"{named}: {error.strerror}" if named else error.strerror or str(error)
    if named is None:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            return None
        return Refusal("something cannot be written on this machine", why, f"Look at the space below {folder}.")
    if named == folder or folder in named.parents or named in folder.parents:
        cure = "Make it a folder that you may write to, or set HANSE_HOME to one."
        return Refusal(f"{folder} cannot be used", why, cure)
    return Refusal(f"{named} cannot be used", why, "Correct that, then run again.")


def run_command(command: Callable[[], object]) -> None:
    """The whole of a program; ends it with a sentence where this machine refuses something outside of its frames."""
    try:
        command()
    except OSError as error:
        if (refused := refusal(error)) is None:
            raise
        sys.exit(f"Error: {refused.what}: {refused.why}. {refused.next_step}")


def is_output_closed() -> bool:
    """Whether who read our output has gone, as `head` does."""
    outputs = select.poll()
    for number in (1, 2):
        outputs.register(number, 0)
    return any(event & select.POLLERR for _, event in outputs.poll(0))
