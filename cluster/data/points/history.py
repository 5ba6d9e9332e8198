"""The recovery points of an application, as they follow from the copies that its nodes have. Pure."""

import datetime as dt
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.data.errors import BackupError, Reason
from cluster.data.points.series import is_replaced, time_of
from cluster.machinery.timestamps import format_time

_TO_LIST = "`provision backup list` shows the points."


@dataclass(frozen=True, slots=True)
class Source:
    """A copy of one claim. An unchanged claim gets no new one, so it can belong to several points."""

    node: str
    volume: str
    copy: str
    time: dt.datetime
    """It has nothing that was written later."""
    current_until: dt.datetime | None = None
    """The last minute at which the claim still had these files. Not set if it may still have them."""

    def was_current(self, time: dt.datetime) -> bool:
        """Return whether the claim is known not to have changed between the copy and this time."""
        return self.current_until is None or time <= max(self.current_until, self.time)


@dataclass(frozen=True, slots=True)
class Point:
    name: str
    time: dt.datetime
    """It has nothing that was written later."""
    claims: Mapping[str, Source]

    @property
    def earlier(self) -> list[str]:
        """The claims that had changed, but got no copy for this point. They have the files of an earlier one."""
        return [claim for claim, source in self.claims.items() if not source.was_current(time_of(self.name))]

    def only(self, claims: Collection[str]) -> "Point":
        return Point(self.name, self.time, {claim: self.claims[claim] for claim in self.claims if claim in claims})


@dataclass(frozen=True, slots=True)
class History:
    sources: Mapping[str, Sequence[Source]] = field(default_factory=dict)
    """By claim. Of two with the same name, the later one is on the claim's own node."""
    created: Mapping[str, dt.datetime] = field(default_factory=dict)
    """When each claim of the application was created, also one without points."""
    notes: Sequence[str] = ()
    """Why claims have no points, or lack some."""

    @property
    def points(self) -> list[Point]:
        """
        Return the points, oldest first.

        A copy that only stays because a later point needs it is no point itself, unless the other claims fit it.
        """
        names = sorted({source.copy for sources in self.sources.values() for source in sources})
        points, needed = list[Point](), set[Source]()
        for point in map(self._point, reversed(names)):
            own = {source for source in point.claims.values() if source.copy == point.name}
            is_whole = not point.earlier and not any(self.sources.get(claim) for claim in self.lacking(point))
            if is_whole or not own <= needed:
                points.append(point)
                needed |= set(point.claims.values())
        return points[::-1]

    def lacking(self, point: Point) -> list[str]:
        """Return the claims that existed at the time, and of which the point has no files."""
        return [
            claim for claim, time in self.created.items() if claim not in point.claims and time < time_of(point.name)
        ]

    def only(self, claims: Collection[str]) -> "History":
        sources = {claim: sources for claim, sources in self.sources.items() if claim in claims}
        return History(sources, {claim: time for claim, time in self.created.items() if claim in claims}, self.notes)

    def at(self, time: dt.datetime | None) -> Point | None:
        """Return the last routine point that has nothing from after the time."""
        points = (point for point in reversed(self.points) if not is_replaced(point.name))
        return next((point for point in points if time is None or point.time <= time), None)

    def choose(self, name: str = "", at: dt.datetime | None = None) -> Point:
        """Return the point with this name, or else the one for this time. Raises BackupError."""
        if name and any(source.copy == name for sources in self.sources.values() for source in sources):
            return self._point(name)
        if not name and (point := self.at(at)):
            return point
        why = f"there is no point {name}" if name else "there is no recovery point"
        if at and (first := next((each for each in self.points if not is_replaced(each.name)), None)):
            why += f" from before {format_time(at)}; the first one is from {format_time(first.time)}"
        raise BackupError("; ".join((why, *self.notes)), _TO_LIST, Reason.NO_BACKUP)

    def _point(self, name: str) -> Point:
        def belongs(source: Source) -> bool:
            return source.copy == name or not (is_replaced(name) or is_replaced(source.copy) or source.copy > name)

        claims = {}
        for claim, sources in sorted(self.sources.items()):
            if own := [source for source in sources if belongs(source)]:
                claims[claim] = max(reversed(own), key=lambda source: source.copy)
        return Point(name, max(source.time for source in claims.values()), claims)
