"""
The names of a node's recovery points, and which points of any series stay. Pure.

See cluster/decisions/0131-recovery-points.md.
"""

import contextlib
import datetime as dt
import re
from collections.abc import Mapping

from cluster.data.kinds import GROUP
from cluster.durations import parse_duration
from cluster.machinery.objects import Object, annotations_of

KEEP_POINTS = f"{GROUP}/keep-points"
"""Annotation of a Namespace: how far back its points reach. That of kube-deleted is the default for the others."""
DEFAULT_SPAN, LONGEST_SPAN = dt.timedelta(days=1), dt.timedelta(days=7)
GAP, DENSE = dt.timedelta(minutes=1), dt.timedelta(minutes=15)
_QUARTERS, _COARSE_POINTS = dt.timedelta(hours=2), 12
_FORMAT, _REPLACED = "point-%Y%m%d-%H%M%S", "-replaced"
_NAME = re.compile(rf"(point-[0-9]{{8}}-[0-9]{{6}})({_REPLACED})?")


def point_name(time: dt.datetime, *, is_replaced: bool = False) -> str:
    """The names sort by their time. One that `is_replaced` has the files that a restore has replaced."""
    return time.astimezone(dt.UTC).strftime(_FORMAT) + _REPLACED * is_replaced


def is_point(name: str) -> bool:
    if match := _NAME.fullmatch(name):
        with contextlib.suppress(ValueError):
            return bool(time_of(match[1]))
    return False


def is_replaced(name: str) -> bool:
    return name.endswith(_REPLACED)


def time_of(name: str) -> dt.datetime:
    """Return when the point was due. Its copies are taken a moment later."""
    return dt.datetime.strptime(name.removesuffix(_REPLACED), _FORMAT).replace(tzinfo=dt.UTC)


def span_of(*namespaces: Object) -> dt.timedelta:
    """Return the setting of the first namespace that has one. Raises ValueError."""
    texts = (annotations_of(each)[KEEP_POINTS] for each in namespaces if KEEP_POINTS in annotations_of(each))
    if (text := next(texts, None)) is None:
        return DEFAULT_SPAN
    if (span := dt.timedelta() if text == "0" else parse_duration(text)) > LONGEST_SPAN:
        raise ValueError(f"the duration {text!r} is longer than {LONGEST_SPAN.days} days")
    return span


def thinned(times: Mapping[str, dt.datetime], now: dt.datetime, span: dt.timedelta) -> set[str]:
    """
    Return the points to keep: all of the last 15 minutes, one for each quarter of two hours, and twelve for the span.

    `times` has them oldest first. The first point of a period stays the first, so each one is thinned only once. The
    periods follow the clock, so all nodes keep the same times without asking each other.
    """
    kept = {name for name, time in times.items() if now - time <= DENSE + GAP}
    for step, reach in ((DENSE, _QUARTERS), (span / _COARSE_POINTS, span)):
        first = {time.timestamp() // step.total_seconds(): name for name, time in reversed(list(times.items()))}
        kept |= {name for name in first.values() if now - times[name] <= reach}
    return kept
