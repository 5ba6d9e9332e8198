"""
The journal of resources that Hanse created, so that `destroy` removes those and nothing else.

Each JSON line is on disk before its resource is created. A killed run may leave an entry without a resource, but never
a resource without an entry. Removing a missing resource is not an error.
"""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from cluster.process.atomic_file import write_atomically
from cluster.stored_formats import JOURNAL, header_line, migrate_lines, missing_header
from provisioner.state_files import append_line, known_format


@dataclass(frozen=True, slots=True)
class JournalEntry:
    """
    One resource. `kind` is bridge, nft_table, sysctl, machine or directory; `before` is a sysctl's previous value.
    """

    kind: str
    name: str
    before: str = ""


class Journal:
    """An append-only file. The cluster lock ensures a single writer."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def entries(self) -> list[JournalEntry]:
        """
        Return the entries in creation order, without duplicates. Raises NewerVersionError.

        A last line truncated by a crash is skipped, because its resource was not created yet.
        """
        if not self._path.exists():
            return []
        found: dict[tuple[str, str], JournalEntry] = {}
        with known_format():
            for reported in migrate_lines(JOURNAL, self._path.read_text(), str(self._path)):
                try:
                    made = JournalEntry(**reported)
                except TypeError:
                    continue
                # The first entry has the value from before Hanse's first run.
                found.setdefault((made.kind, made.name), made)
        return list(found.values())

    def record_creation(self, kind: str, name: str, before: str = "") -> None:
        """Record a resource. Call this before creating it."""
        made = JournalEntry(kind, name, before)
        if any((known.kind, known.name) == (kind, name) for known in self.entries()):
            return
        append_line(self._path, missing_header(JOURNAL, self._path) + json.dumps(asdict(made)) + "\n")

    def record_removal(self, kind: str, name: str) -> None:
        """Delete a resource's entry. Call this after removing it."""
        rest = [made for made in self.entries() if (made.kind, made.name) != (kind, name)]
        lines = [header_line(JOURNAL), *(json.dumps(asdict(made)) + "\n" for made in rest)]
        write_atomically(self._path, "".join(lines).encode())
