"""Divide the CPU time of the whole machine among its programs, including those of local machines and their Pods."""

import contextlib
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path, PurePath

from tests.bench.figures import machine_cpu_seconds, process_cpu_seconds

ENDED = "processes that have ended"


@contextlib.contextmanager
def cpu_profile() -> Iterator[Counter[str]]:
    """Yield a counter that has the CPU seconds of each program after the block. Its total is that of the machine."""
    seconds, before, total = Counter(), _processes(), machine_cpu_seconds()
    yield seconds
    for (pid, program), used in _processes().items():
        seconds[program] += used - before.get((pid, program), 0)
    seconds[ENDED] = machine_cpu_seconds() - total - seconds.total()


def _processes() -> dict[tuple[int, str], float]:
    found = {}
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            pid, argv = int(folder.name), (folder / "cmdline").read_text(errors="replace").replace("\0", " ").split()
            found[pid, _program(argv)] = process_cpu_seconds(pid)
    return found


def _program(argv: list[str]) -> str:
    """Return the name of the program, or for an interpreter or a loader, of what it runs."""
    names = (PurePath(each).name for each in argv if not each.startswith("-"))
    return (
        next((name for name in names if not re.match(r"python|ld-|lib", name)), "python") if argv else "kernel threads"
    )
