"""
Parse a cron schedule and compute its run times, which are timezone-aware.

Syntax and error messages are those of the parser that upstream uses, robfig/cron v3. As in cron, if both day of month
and day of week are restricted, a day that matches either one is scheduled.
"""

import datetime
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cluster.durations import go_nanoseconds

_DESCRIPTORS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_MAX_INT64 = 2**63 - 1
YEARS_AHEAD = 5
"""A schedule with no run time within this many years (such as 31 February) never runs."""


class CronError(ValueError):
    """The schedule is invalid."""


class _Bounds(NamedTuple):
    low: int
    high: int
    names: Sequence[str] = ()
    """The names of the values, starting at `low`."""


_FIELDS = (
    _Bounds(0, 59),
    _Bounds(0, 23),
    _Bounds(1, 31),
    _Bounds(1, 12, ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")),
    _Bounds(0, 6, ("sun", "mon", "tue", "wed", "thu", "fri", "sat")),
)


def _parse_field(field: str, bounds: _Bounds) -> tuple[frozenset[int], bool]:
    """Return the values of a field and whether it is a wildcard."""
    ranges = [_parse_range(expression, bounds) for expression in field.split(",") if expression]
    return frozenset(value for values, _ in ranges for value in values), any(wildcard for _, wildcard in ranges)


def _parse_range(expression: str, bounds: _Bounds) -> tuple[range, bool]:
    parts = expression.split("/")
    edges = parts[0].split("-")
    wildcard = edges[0] in ("*", "?")
    if wildcard:
        low, high = bounds.low, bounds.high
    else:
        low = _number_or_name(edges[0], bounds)
        if len(edges) > 2:
            raise CronError(f"too many hyphens: {expression}")
        high = _number_or_name(edges[1], bounds) if len(edges) == 2 else low
    if len(parts) > 2:
        raise CronError(f"too many slashes: {expression}")
    step = _number(parts[1]) if len(parts) == 2 else 1
    if len(parts) == 2 and len(edges) == 1:
        high = bounds.high
    if low < bounds.low:
        raise CronError(f"beginning of range ({low}) below minimum ({bounds.low}): {expression}")
    if high > bounds.high:
        raise CronError(f"end of range ({high}) above maximum ({bounds.high}): {expression}")
    if low > high:
        raise CronError(f"beginning of range ({low}) beyond end of range ({high}): {expression}")
    if step == 0:
        raise CronError(f"step of range should be a positive number: {expression}")
    return range(low, high + 1, step), wildcard and step == 1


def _number_or_name(text: str, bounds: _Bounds) -> int:
    name = text.lower()
    return bounds.low + bounds.names.index(name) if name in bounds.names else _number(text)


def _number(text: str) -> int:
    failure = f'failed to parse int from {text}: strconv.Atoi: parsing "{text}"'
    if not re.fullmatch(r"[+-]?[0-9]+", text):
        raise CronError(f"{failure}: invalid syntax")
    if len(text) > 100 or abs(number := int(text)) > _MAX_INT64:
        raise CronError(f"{failure}: value out of range")
    if number < 0:
        raise CronError(f"negative number ({number}) not allowed: {text}")
    return number


@dataclass(frozen=True, slots=True)
class Schedule:
    minutes: frozenset[int]
    hours: frozenset[int]
    days: frozenset[int]
    months: frozenset[int]
    weekdays: frozenset[int]
    either_day: bool
    """Both day of month and day of week are restricted, so matching either one is enough."""
    every: datetime.timedelta | None = None
    zone: datetime.tzinfo | None = None
    """The zone of a legacy `TZ=` or `CRON_TZ=` prefix. It overrides the zone that the caller passes."""

    @staticmethod
    def parse(text: str) -> "Schedule":
        """Raises CronError."""
        if not text:
            raise CronError("empty spec string")
        if not text.startswith(("TZ=", "CRON_TZ=")):
            return _parse_times(text)
        name, _, times = text.partition("=")[2].partition(" ")
        try:
            zone = zone_of(None if name == "Local" else name)
        except (ZoneInfoNotFoundError, ValueError, OSError):
            raise CronError(f"provided bad location {name}: unknown time zone {name}") from None
        return replace(_parse_times(times.strip()), zone=zone)

    def next_after(self, moment: datetime.datetime, zone: datetime.tzinfo) -> datetime.datetime | None:
        """Return the first scheduled time after `moment`, or None if the schedule never runs."""
        if self.every is not None:
            return moment.replace(microsecond=0) + self.every
        zone = self.zone or zone
        local = moment.astimezone(zone).replace(second=0, microsecond=0, tzinfo=None) + datetime.timedelta(minutes=1)
        end = local.year + YEARS_AHEAD
        while local.year <= end:
            if local.month not in self.months:
                local = (local.replace(day=1, hour=0, minute=0) + datetime.timedelta(days=32)).replace(day=1)
            elif not self._is_day(local):
                local = local.replace(hour=0, minute=0) + datetime.timedelta(days=1)
            elif local.hour not in self.hours:
                local = local.replace(minute=0) + datetime.timedelta(hours=1)
            elif local.minute not in self.minutes:
                local += datetime.timedelta(minutes=1)
            else:
                candidate = local.replace(tzinfo=zone).astimezone(datetime.UTC)
                if candidate > moment:
                    return candidate
                local += datetime.timedelta(minutes=1)  # in the hour repeated by a DST change
        return None

    def _is_day(self, local: datetime.datetime) -> bool:
        day, weekday = local.day in self.days, local.isoweekday() % 7 in self.weekdays
        return day or weekday if self.either_day else day and weekday


def _parse_times(text: str) -> Schedule:
    if text.startswith("@every "):
        try:
            seconds = go_nanoseconds(text.removeprefix("@every ")) // 10**9
        except ValueError as error:
            raise CronError(f"failed to parse duration {text}: {error}") from None
        none: frozenset[int] = frozenset()
        return Schedule(none, none, none, none, none, False, datetime.timedelta(seconds=max(seconds, 1)))
    if text.startswith("@") and text not in _DESCRIPTORS:
        raise CronError(f"unrecognized descriptor: {text}")
    fields = _DESCRIPTORS.get(text, text).split()
    if len(fields) != len(_FIELDS):
        raise CronError(f"expected exactly {len(_FIELDS)} fields, found {len(fields)}: [{' '.join(fields)}]")
    (minutes, _), (hours, _), (days, any_day), (months, _), (weekdays, any_weekday) = map(_parse_field, fields, _FIELDS)
    return Schedule(minutes, hours, days, months, weekdays, either_day=not (any_day or any_weekday))


def zone_of(name: str | None) -> datetime.tzinfo:
    """Return the named time zone, or UTC if no name is given. Raises ZoneInfoNotFoundError."""
    return ZoneInfo(name) if name else datetime.UTC


def latest_scheduled_time(
    schedule: Schedule, after: datetime.datetime, now: datetime.datetime, zone: datetime.tzinfo
) -> tuple[datetime.datetime | None, int]:
    """Return the last scheduled time in (after, now] and the number of such times, capped at 101."""
    if schedule.every is not None:
        start = after.replace(microsecond=0)
        runs = max((now - start) // schedule.every, 0)
        return start + runs * schedule.every if runs else None, min(runs, 101)
    latest, count = None, 0
    scheduled = schedule.next_after(after, zone)
    while scheduled is not None and scheduled <= now:
        latest, count = scheduled, count + 1
        if count > 100:
            # Far behind: skip to shortly before now instead of iterating over every missed run.
            scheduled = schedule.next_after(max(scheduled, now - datetime.timedelta(days=2)), zone)
            count = 101
            while scheduled is not None and scheduled <= now:
                latest, scheduled = scheduled, schedule.next_after(scheduled, zone)
            return latest, count
        scheduled = schedule.next_after(scheduled, zone)
    return latest, count
