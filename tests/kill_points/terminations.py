"""
Ways to terminate a `provision` run early.

    kill        SIGKILL to the process only; its children are left running
    kill all    SIGKILL to the process and all its descendants, except the machines
    interrupt   Ctrl-C

Each happens at a failpoint (an "edge", selected by name or number, where the process pauses itself) or after a delay,
so that it also hits Ansible, streams and waits.
"""

import contextlib
import os
import random
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

Kind = Literal["kill", "kill all", "interrupt"]
RUN_TIMEOUT = 1200.0  # seconds; a longer run counts as hung


@dataclass(frozen=True, slots=True)
class Termination:
    """One termination, either at the failpoint `edge` or `after` a number of seconds."""

    kind: Kind
    edge: str = ""
    """The failpoint's name, or `#N`."""
    after: float = 0.0

    def __str__(self) -> str:
        return f"{self.kind} at edge {self.edge}" if self.edge else f"{self.kind} after {self.after:.1f} s"


@dataclass(frozen=True, slots=True)
class RunResult:
    """The result of a run. `code` is negative if a signal ended it."""

    code: int
    out: str
    err: str
    seconds: float
    struck: bool
    """Whether the run was terminated before it finished."""


def random_terminations(rng: random.Random, edges: int, seconds: float) -> Iterator[Termination]:
    """Yield random terminations forever. `edges` and `seconds` come from an uninterrupted run."""
    while True:
        kind: Kind = rng.choices(("kill", "kill all", "interrupt"), (5, 3, 2))[0]
        if edges and rng.random() < 0.6:
            yield Termination(kind, edge=f"#{rng.randint(1, edges)}")
        else:
            yield Termination(kind, after=rng.uniform(0.3, max(0.5, seconds)))


def one_by_one(rng: random.Random, names: Sequence[str]) -> Iterator[Termination]:
    """
    Yield a termination for each failpoint of a command, in order.

    Completed actions are skipped, so a run may finish before the last failpoint. Some rounds therefore start later.
    """
    edges = list(dict.fromkeys(names))
    for name in edges[len(edges) * rng.randrange(3) // 3 :]:
        yield Termination(rng.choice(("kill", "kill all", "interrupt")), edge=name)


def run_until(argv: Sequence[str], env: Mapping[str, str], blow: Termination | None, folder: Path) -> RunResult:
    """Run a command until it exits or is terminated. Output goes to files, because children may keep pipes open."""
    own = {**os.environ, **env}
    if blow and blow.edge:
        own["PROVISION_FAILPOINT"] = f"{blow.edge}=pause"
    out, err = folder / "stdout", folder / "stderr"
    began = time.monotonic()
    with out.open("w") as stdout, err.open("w") as stderr:
        # Background processes ignore Ctrl-C, and the child would inherit that.
        heeding = ["env", "--default-signal=INT", *argv]
        process = subprocess.Popen(heeding, env=own, stdout=stdout, stderr=stderr, start_new_session=True)
    struck = False
    while process.poll() is None:
        now = time.monotonic() - began
        if blow and not struck and (_is_stopped(process.pid) if blow.edge else now >= blow.after):
            struck = True
            _strike(process.pid, blow.kind)
        if now > RUN_TIMEOUT:
            _strike(process.pid, "kill all")
            raise AssertionError(f"{' '.join(argv)} takes more than {RUN_TIMEOUT:g} s: {err.read_text()[-2000:]}")
        time.sleep(0.02)
    return RunResult(process.returncode, out.read_text(), err.read_text(), time.monotonic() - began, struck)


def _strike(process: int, kind: Kind) -> None:
    if kind == "interrupt":
        os.kill(process, signal.SIGINT)
        os.kill(process, signal.SIGCONT)
        return
    victims = [process, *(_descendants(process) if kind == "kill all" else ())]
    for victim in victims:
        with contextlib.suppress(ProcessLookupError):
            os.kill(victim, signal.SIGKILL)


def _stat(process: int) -> tuple[str, int]:
    """Return a process's state and parent PID. The state is empty if it has exited."""
    try:
        rest = Path(f"/proc/{process}/stat").read_text(errors="replace").rpartition(")")[2].split()
    except OSError:
        return "", 0
    return rest[0], int(rest[1])


def _is_stopped(process: int) -> bool:
    return _stat(process)[0] == "T"


def _descendants(process: int) -> list[int]:
    """Return a process's descendants. Machines are daemonized and not included."""
    parents = {int(entry.name): _stat(int(entry.name))[1] for entry in Path("/proc").iterdir() if entry.name.isdigit()}
    descendants, looking = [], [process]
    while looking:
        parent = looking.pop()
        children = [child for child, its in parents.items() if its == parent]
        descendants += children
        looking += children
    return descendants
