"""
The state of the store at each revision, and the range of revisions that an operation can have observed.

etcd's revisions totally order all writes, and an operation takes effect at one revision between its start and its end.
The lower bound is the highest revision that any client had seen before it started. The upper bound is below the
revision of any write that started after it ended.
"""

import bisect
from collections import defaultdict
from collections.abc import Iterable, Iterator

from tests.histories.operations import History, Operation, Stored

FOREVER = 1 << 62
WRITES = frozenset({"create", "update", "patch", "apply", "delete", "bind"})


class Timeline:
    """The states of every key, from etcd's log."""

    def __init__(self, log: Iterable[Stored]) -> None:
        self.log = list(log)
        self.by_name: dict[str, list[Stored]] = defaultdict(list)
        self.by_mark: dict[str, list[Stored]] = defaultdict(list)
        self.deletions: dict[str, int] = {}
        """The deletion revision of each object, by UID."""
        for stored in self.log:
            versions = self.by_name[stored.name]
            if stored.deleted and versions and not versions[-1].deleted:
                self.deletions[versions[-1].uid] = stored.revision
            versions.append(stored)
            if stored.mark:
                self.by_mark[stored.mark].append(stored)
        self._revisions = {name: [v.revision for v in versions] for name, versions in self.by_name.items()}

    def at(self, name: str, revision: int) -> Stored | None:
        """Return the key's state at a revision, or None if it did not exist."""
        location = bisect.bisect_right(self._revisions.get(name, []), revision) - 1
        if location < 0:
            return None
        stored = self.by_name[name][location]
        return None if stored.deleted else stored

    def before(self, stored: Stored) -> Stored | None:
        return self.at(stored.name, stored.revision - 1)

    def exact(self, name: str, revision: int) -> Stored | None:
        """The change of a key at just this revision."""
        revisions = self._revisions.get(name, [])
        location = bisect.bisect_left(revisions, revision)
        return self.by_name[name][location] if location < len(revisions) and revisions[location] == revision else None

    def state(self, revision: int) -> dict[str, Stored]:
        """Return all objects that existed at a revision."""
        entries = ((name, self.at(name, revision)) for name in self.by_name)
        return {name: stored for name, stored in entries if stored is not None}

    def states_within(self, name: str, first: int, last: int) -> Iterator[Stored | None]:
        """Each state the key had at some revision of [first, last]."""
        yield self.at(name, first)
        revisions = self._revisions.get(name, [])
        for location in range(bisect.bisect_right(revisions, first), bisect.bisect_right(revisions, last)):
            stored = self.by_name[name][location]
            yield None if stored.deleted else stored


class Bounds:
    """Least and greatest revision that an operation can have taken effect at."""

    def __init__(self, history: History, timeline: Timeline) -> None:
        proofs = sorted((op.end, proved(op, timeline)) for op in history.operations if op.known)
        self._ends: list[float] = []
        self._proved: list[int] = []
        highest = 0
        for end, revision in proofs:
            highest = max(highest, revision)
            self._ends.append(end)
            self._proved.append(highest)
        begins = sorted((op.begin, wrote(op, timeline)) for op in history.operations if op.verb in WRITES)
        self._begins = [begin for begin, _ in begins]
        self._least: list[int] = [FOREVER] * (len(begins) + 1)
        for at in range(len(begins) - 1, -1, -1):
            self._least[at] = min(self._least[at + 1], begins[at][1] or FOREVER)

    def first(self, op: Operation) -> int:
        """Return the highest revision that any client had seen before the operation started."""
        location = bisect.bisect_left(self._ends, op.begin)
        return self._proved[location - 1] if location else 0

    def last(self, op: Operation) -> int:
        """Below the least revision of a write that began after the operation had ended."""
        return self._least[bisect.bisect_right(self._begins, op.end)] - 1


def wrote(op: Operation, timeline: Timeline) -> int:
    """Return a write's revision from its response or, if that was lost, from the log. 0 if it was never applied."""
    if op.verb == "delete":
        return timeline.deletions.get(op.seen.uid, 0) if op.status == 200 and op.seen else 0
    writes = timeline.by_mark.get(op.mark, ())
    return writes[0].revision if writes else 0


def proved(op: Operation, timeline: Timeline) -> int:
    """Return the revision that the response proves the store had reached."""
    if op.verb in ("list", "list-any", "list-pages"):
        return op.revision if op.status == 200 else 0
    if op.verb in WRITES:
        return wrote(op, timeline) if 200 <= op.status < 300 else 0
    return op.seen.revision if op.seen else 0
