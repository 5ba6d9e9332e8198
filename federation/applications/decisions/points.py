"""Lists the times that an application can go back to, as copies and backups together, and chooses one. Pure."""

from collections.abc import Collection, Iterable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from cluster.data.backups.drill_schedule import FROM_BACKUP, FROM_COPY
from cluster.machinery.timestamps import format_time
from federation.api.records.state import DataState, ImageChange, Kind, ListedBackup, Point
from federation.applications.decisions.situation import Situation

START_SECONDS, BYTES_PER_SECOND = 8, 50 * 10**6
"""What an estimate assumes where no drill has measured it."""
_SWITCH_SECONDS = 7
"""Stopping Pods that end promptly, the last copy, and exchanging the claims. A drill does none of these."""
_DIFFERENCE_BYTES_PER_SECOND = 8 * 10**6
"""A difference is counted after its compression, and mostly consists of scattered pages."""
_QUIET_SLOWDOWN, _MAX_SLOWDOWN, _SLOWDOWN_STEP = 2.0, 20.0, 1.4
_REPOSITORY_SECONDS = 40
"""Checking the backup, taking a last one and restoring each start a Pod."""
_MAX_IMAGE_CHANGES, _MAX_IMAGE_TEXT = 20, 512


def with_points(state: DataState, situation: Situation) -> DataState:
    """The list outlasts the clusters that have reported its entries."""
    standby, checks, reported = state.standby, situation.checks, situation.checks.points
    copies = [point for point in state.points if point.source == Kind.COPY and point.cluster not in reported]
    copies += [point for points in reported.values() for point in _with_transfers(points, checks.remote_points)]
    points = [point for point in copies if standby and point.cluster in (standby.cluster, *situation.reachable)]
    if "backups" in situation.status:
        listed = msgspec.convert(situation.status["backups"], list[ListedBackup])
        points += [Point(Kind.BACKUP, each.name, each.time, each.until, each.bytes) for each in listed]
        state = replace(state, unlisted_backups=max(0, situation.status.get("backupCount", 0) - len(listed)))
    else:
        points += [point for point in state.points if point.source == Kind.BACKUP]
    timed = (replace(point, seconds=round(_seconds(point, state) * checks.slowdown)) for point in points)
    return _with_images(replace(state, points=tuple(sorted(timed, key=_order))), situation)


def _order(point: Point) -> tuple[str, bool]:
    return point.time, point.source == Kind.COPY


def _seconds(point: Point, state: DataState) -> int:
    drilled = {each.recovery.source: each.recovery.seconds for each in state.drills if each.recovery}
    if point.source == Kind.BACKUP and FROM_BACKUP in drilled:
        return drilled[FROM_BACKUP] + _REPOSITORY_SECONDS
    start = _SWITCH_SECONDS + drilled.get(FROM_COPY, START_SECONDS)
    if point.source == Kind.BACKUP:
        return start + point.bytes // BYTES_PER_SECOND + _REPOSITORY_SECONDS
    return start + point.bytes // _DIFFERENCE_BYTES_PER_SECOND


def _with_transfers(points: Sequence[Point], remote: Collection[str] | None) -> Iterator[Point]:
    """Yield the points with their difference from the next one that the source has, and not from the current copy."""
    base = 0
    for point in reversed(points):
        base = base if remote is None or point.name in remote else point.bytes
        yield replace(point, bytes=max(0, point.bytes - base))


def next_slowdown(before: float, measured: float) -> float:
    """
    Return the factor for the estimates, from what a kubelet has `measured` of its own waits for a core.

    Those are not zero on a quiet machine. Small changes are ignored, because each change rewrites the Placement.
    """
    factor = min(max(measured / _QUIET_SLOWDOWN, 1.0), _MAX_SLOWDOWN)
    return factor if max(factor / before, before / factor) >= _SLOWDOWN_STEP else before


def all_points(state: DataState) -> list[Point]:
    """Return the list with the standby's current copy, oldest first."""
    points = list(state.points)
    if (standby := state.standby) and standby.until and standby.time:
        current = Point(Kind.COPY, "", standby.time, standby.until, cluster=standby.cluster)
        slowdown = max((1, *(point.seconds / _seconds(point, state) for point in points[-1:])))
        points.append(replace(current, seconds=round(_seconds(current, state) * slowdown)))
    return sorted(points, key=_order)


def point_at(points: Iterable[Point], time: str) -> Point | None:
    """Return the point that has the most writes, and none from after `time`."""
    return max((point for point in points if point.until <= time), key=_order, default=None)


def undoing_cluster(state: DataState, point: Point) -> str:
    """Return the standby that gets a last copy before the application goes back to a point, if one is warm."""
    standby = state.standby
    is_warm = standby is not None and (standby.time or standby.cluster == point.cluster)
    return standby.cluster if standby and is_warm and standby.cluster != state.cluster else ""


def why_no_point(points: Iterable[Point], time: str) -> str:
    earliest = min((point.until for point in points), default="")
    known = f"the earliest possible time is {earliest}" if earliest else "no cluster has reported any"
    return f"no copy or backup is from {time} or earlier; {known}"


def describe_point(point: Point) -> str:
    what = f"the copy in {point.cluster}" if point.source == Kind.COPY else f"backup {point.name}"
    return f"{what} from {point.time}"


def _with_images(state: DataState, situation: Situation) -> DataState:
    now, changes = format_time(situation.now), list(state.image_changes)
    images = {title: text[:_MAX_IMAGE_TEXT] for title, text in situation.images.items()}
    changes += [
        ImageChange(now, title, state.images[title])
        for title in sorted(images.keys() & state.images.keys())
        if images[title] != state.images[title]
    ]
    forgotten = [change.time for change in changes[:-_MAX_IMAGE_CHANGES]]
    since = max((state.images_since or now, *forgotten))
    return replace(state, images=images, image_changes=tuple(changes[-_MAX_IMAGE_CHANGES:]), images_since=since)


def image_warnings(state: DataState, time: str) -> Iterator[str]:
    """Say which workloads would start on the files from `time` with other images than they had then."""
    then = {change.workload: change.before for change in reversed(state.image_changes) if change.time >= time}
    for title, before in sorted(then.items()):
        if state.images.get(title, before) != before:
            yield f"{title} had the image {before} then, and has {state.images[title]} now"
    if time < state.images_since:
        yield f"the federation does not know which images the workloads had before {state.images_since}"
