"""When a maintenance window is open. Pure, and quick to import, because each host evaluates it every minute."""

import datetime as dt
from collections.abc import Iterator
from dataclasses import dataclass
from zoneinfo import ZoneInfo

DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")


@dataclass(frozen=True, kw_only=True)
class Window:
    """The inventory's `maintenance_window`. One that ends at or before its start ends on the next day."""

    days: tuple[str, ...]
    start: str
    end: str
    time_zone: str
    updates: str
    reboot_seconds: int

    def opened_at(self, now: dt.datetime, overtime: dt.timedelta = dt.timedelta()) -> dt.datetime | None:
        """Return when the window opened, or None if it has been closed for `overtime`."""
        return max((start for start, end in self._around(now) if start <= now < end + overtime), default=None)

    def seconds_left(self, now: dt.datetime) -> float:
        return max(((end - now).total_seconds() for start, end in self._around(now) if start <= now < end), default=0.0)

    def next_opening(self, now: dt.datetime) -> dt.datetime:
        return min(start for start, _ in self._around(now) if start > now)

    def _around(self, now: dt.datetime) -> Iterator[tuple[dt.datetime, dt.datetime]]:
        """Yield starts and ends in UTC. A window keeps its length when the clocks skip or repeat an hour."""
        zone = ZoneInfo(self.time_zone)
        for offset in range(-2, 8):
            day = now.astimezone(zone).date() + dt.timedelta(days=offset)
            if DAYS[day.weekday()] in self.days:
                start, end = (
                    dt.datetime.combine(day, dt.time.fromisoformat(at), zone) for at in (self.start, self.end)
                )
                length = end - start + dt.timedelta(days=end <= start)
                yield start.astimezone(dt.UTC), start.astimezone(dt.UTC) + length
