"""
The journal of resources that Hanse created, so that `destroy` removes those and nothing else.

Each JSON line is on disk before its resource is created. A killed run may leave an entry without a resource, but never
a resource without an entry. Removing a missing resource is not an error.
"""

import json
from collections.abc import Callable, Collection, Mapping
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

    def __init__(self, path: Path, checkpoint: Callable[[], None] = lambda: None) -> None:
        """`checkpoint` uploads a shared state, so that colleagues can also remove what a killed run created."""
        self._path = path
        self._checkpoint = checkpoint

    def entries(self) -> list[JournalEntry]:
        """
        Return the entries in creation order, without duplicates. Raises NewerVersionError.

        A last line truncated by a crash is skipped, because its resource was not created yet.
        """
        if not self._path.exists():
            return []
        by_key: dict[tuple[str, str], JournalEntry] = {}
        with known_format():
            for reported in migrate_lines(JOURNAL, self._path.read_text(), str(self._path)):
                try:
                    entry = JournalEntry(**reported)
                except TypeError:
                    continue
                # The first entry has the value from before Hanse's first run.
                by_key.setdefault((entry.kind, entry.name), entry)
        return list(by_key.values())

    def record_creation(self, kind: str, name: str, before: str = "") -> None:
        """Record a resource. Call this before creating it."""
        self.record_creations(kind, {name: before})

    def record_creations(self, kind: str, resources: Mapping[str, str]) -> None:
        """Record resources, given as name -> `before`, in one write. Call this before creating any of them."""
        known = {entry.name for entry in self.entries() if entry.kind == kind}
        new = [JournalEntry(kind, name, before) for name, before in resources.items() if name not in known]
        if new:
            append_line(self._path, missing_header(JOURNAL, self._path) + "".join(map(_line_of, new)))
        self._checkpoint()

    def record_removal(self, kind: str, name: str) -> None:
        """Delete a resource's entry. Call this after removing it."""
        self.record_removals(kind, [name])

    def record_removals(self, kind: str, names: Collection[str]) -> None:
        """Delete the entries of resources in one write. Call this after removing all of them."""
        if removed := {(kind, name) for name in names}:
            rest = [entry for entry in self.entries() if (entry.kind, entry.name) not in removed]
            write_atomically(self._path, "".join([header_line(JOURNAL), *map(_line_of, rest)]).encode())


def _line_of(entry: JournalEntry) -> str:
    return json.dumps(asdict(entry)) + "\n"
