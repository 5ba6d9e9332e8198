"""
Which versions of its objects make a repository what it was at an earlier time. Pure.

See cluster/decisions/0082-backups-survive-their-keys.md for the objects that are treated differently.
"""

import datetime as dt
import itertools
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from cluster.data.leases.witness import REVOCATION

_ID = "[0-9a-fA-F]{64}"
_KINDS = {
    "revocation": re.compile(f"fencing/[^/]+/{REVOCATION}"),
    "data": re.compile(f"data/[0-9a-f]{{2}}/{_ID}"),
    **{kind: re.compile(f"{kind}/{_ID}") for kind in ("keys", "index", "snapshots", "locks")},
    "config": re.compile("config"),
}
RESTORE, HIDE = "restore", "hide"
_STEPS = (
    (RESTORE, "revocation"),
    (RESTORE, "keys"),  # restic then refuses to create a new repository
    (HIDE, "snapshots"),
    (HIDE, "index"),
    (HIDE, "data"),
    (RESTORE, "data"),
    (RESTORE, "index"),
    (RESTORE, "snapshots"),
    (HIDE, "locks"),
    (HIDE, "keys"),
    (RESTORE, "config"),  # a failover that waits for an emptied repository sees all of it or nothing
)
LOCK_REFRESH = dt.timedelta(minutes=6)
"""A running restic replaces its lock every five minutes."""
_PAUSE = dt.timedelta(seconds=10)


@dataclass(frozen=True, slots=True)
class Version:
    name: str
    """Relative to the repository."""
    id: str
    time: dt.datetime
    is_latest: bool
    digest: str | None
    """None for a delete marker."""

    @property
    def kind(self) -> str:
        """Empty for an object that a rewind leaves alone."""
        return next((kind for kind, pattern in _KINDS.items() if pattern.fullmatch(self.name)), "")


@dataclass(frozen=True, slots=True)
class Step:
    """Its versions can be handled in any order. Restoring copies a version, and hiding adds a delete marker."""

    action: str
    kind: str
    versions: list[Version]


@dataclass(frozen=True, slots=True)
class Rewind:
    steps: list[Step]
    had_repository: bool
    expired: int
    """The number of objects that were deleted later, and of which no version is left."""

    def count(self, action: str, kind: str = "") -> int:
        return sum(len(step.versions) for step in self.steps if step.action == action and kind in ("", step.kind))


@dataclass(frozen=True, slots=True)
class Loss:
    """Objects that were deleted or overwritten without a pause."""

    first: dt.datetime
    last: dt.datetime
    count: int
    has_config: bool
    """Pruning never changes that object."""


def plan_rewind(versions: Iterable[Version], time: dt.datetime, sources: Mapping[tuple[str, str], str]) -> Rewind:
    """
    Return what undoes each change at or after `time`.

    `sources` has the version from which a name's version was copied, because a copy may get another digest.
    """
    changes: dict[tuple[str, str], list[Version]] = defaultdict(list)
    present, expired = set(), 0
    for history in _histories(versions):
        current, kind = history[-1], history[-1].kind
        wanted = next((version for version in reversed(history) if version.time < time), None)
        if kind == "revocation":
            wanted = next((version for version in reversed(history) if version.digest is not None), None)
        elif kind == "locks":
            wanted = None
        elif wanted is None and history[0].digest is None:
            expired += 1
        if wanted is None or wanted.digest is None:
            changes[HIDE, kind] += [current] * (current.digest is not None)
            continue
        present.add(kind)
        if current.digest != wanted.digest and sources.get((current.name, current.id)) != wanted.id:
            changes[RESTORE, kind].append(wanted)
    steps = [Step(*step, changes[step]) for step in _STEPS if changes[step]]
    return Rewind(steps, present >= {"config", "keys"}, expired)


def last_lock(versions: Iterable[Version]) -> dt.datetime | None:
    """Return when the newest lock that still exists was written."""
    locks = (each for each in versions if each.is_latest and each.digest is not None and each.kind == "locks")
    return max((lock.time for lock in locks), default=None)


def losses(versions: Iterable[Version]) -> list[Loss]:
    """Return when objects were deleted or overwritten, oldest first."""
    changes = [
        version
        for history in _histories(versions)
        if history[0].kind not in ("locks", "revocation")
        for before, version in itertools.pairwise(history)
        if before.digest not in (None, version.digest)
    ]
    found: list[Loss] = []
    for change in sorted(changes, key=lambda version: version.time):
        is_continued = found and change.time - found[-1].last < _PAUSE
        loss = found.pop() if is_continued else Loss(change.time, change.time, 0, False)
        found.append(Loss(loss.first, change.time, loss.count + 1, loss.has_config or change.kind == "config"))
    return found


def _histories(versions: Iterable[Version]) -> Iterator[list[Version]]:
    """Yield the versions of each object, oldest first. S3 lists the newest first, and may give only whole seconds."""
    by_name: dict[str, list[Version]] = defaultdict(list)
    for version in versions:
        by_name[version.name].append(version)
    for history in by_name.values():
        if history[0].kind:
            history.reverse()
            yield sorted(history, key=lambda each: (each.is_latest, each.time, each.digest is None))
