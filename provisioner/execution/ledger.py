"""
The ledger: a JSON Lines log of what each run did and when. Entries are on disk before the action starts.

The operator's machine has one file per cluster, and each host keeps its own entries. It feeds reports and the support
bundle. Whether an action is done is decided by probes, never by the ledger.
"""

import contextlib
import datetime as dt
import getpass
import json
import secrets
import socket
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Literal

from cluster.clock import utc_now
from cluster.stored_formats import LEDGER, migrate_lines, missing_header
from provisioner.invocation import typed_command
from provisioner.state_files import append_line, known_format

Event = Literal["run-begun", "run-ended", "run-failed", "begun", "done", "failed", "held-already"]
HOST_LEDGER = "/var/lib/hanse/ledger"
KEPT_BYTES = 4 << 20
"""A larger file is rotated to `ledger.1` when the next run starts."""


@dataclass(frozen=True, slots=True)
class Entry:
    """One ledger line. `at` is RFC 3339 in UTC; `action` is empty for entries about the entire run."""

    at: str
    run: str
    verb: str
    event: Event
    action: str = ""
    host: str = ""
    what: str = ""
    why: str = ""
    command: str = ""
    """In a `run-begun` entry, the command that resumes the run."""


@dataclass(slots=True)
class Ledger:
    """Writes the entries of one run. `operator` is the user@host that started it."""

    path: Path
    verb: str
    run: str = field(default_factory=lambda: secrets.token_hex(6))
    operator: str = field(default_factory=lambda: f"{getpass.getuser()}@{socket.gethostname()}")
    clock: Callable[[], dt.datetime] = utc_now
    _is_marked: bool = field(default=False, init=False)
    """Whether this run has ensured that the file has a format marker."""

    @contextlib.contextmanager
    def running(self, description: str) -> Iterator[None]:
        """Record the start and end of a run around the block. A run without an end entry was killed."""
        self._rotate_if_large()
        self.write("run-begun", what=description, why=self.operator, command=typed_command())
        try:
            yield
        except BaseException as error:
            self.write("run-failed", what=description, why=str(error) or type(error).__name__)
            raise
        self.write("run-ended", what=description)

    def write(
        self, event: Event, *, action: str = "", host: str = "", what: str = "", why: str = "", command: str = ""
    ) -> Entry:
        """Append an entry, which is on disk when this returns."""
        entry = replace(self.entry(event, action=action, host=host, what=what, why=why), command=command)
        self.append([entry])
        return entry

    def entry(self, event: Event, *, action: str, host: str, what: str, why: str = "", seconds_ago: float = 0) -> Entry:
        """Return an entry for `append`."""
        at = (self.clock() - dt.timedelta(seconds=seconds_ago)).isoformat(timespec="milliseconds")
        return Entry(at, self.run, self.verb, event, action, host, what, why)

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries in one write."""
        if entries:
            mark = "" if self._is_marked else missing_header(LEDGER, self.path)
            append_line(self.path, mark + "".join(map(line_of, entries)))
            self._is_marked = True

    def _rotate_if_large(self) -> None:
        if self.path.exists() and self.path.stat().st_size > KEPT_BYTES:
            self.path.replace(self.path.with_name(f"{self.path.name}.1"))


def line_of(entry: Entry) -> str:
    return json.dumps({name: value for name, value in asdict(entry).items() if value}) + "\n"


def read_entries(path: Path) -> Iterator[Entry]:
    """Yield entries in order, the rotated file first, skipping lines truncated by a crash. Raises NewerVersionError."""
    for file in (path.with_name(f"{path.name}.1"), path):
        if file.exists():
            with known_format():
                for reported in migrate_lines(LEDGER, file.read_text(errors="replace"), str(file)):
                    with contextlib.suppress(TypeError):
                        yield Entry(**reported)
