"""Read a point in time as a person writes it. Pure, apart from this machine's time zone."""

import datetime as dt
import re

from cluster.durations import parse_duration

EXAMPLES = "an age such as 10m or 2h30m, a time such as 14:05 or 'yesterday 14:05', or a date and time"
_CLOCK = re.compile(
    r"(?P<day>today|yesterday|[0-9]{4}-[0-9]{2}-[0-9]{2})?(?:t| at | )?"
    r"(?:(?P<hour>[0-9]{1,2})(?::(?P<minute>[0-9]{2})(?::(?P<second>[0-9]{2}(?:\.[0-9]+)?))?)? ?(?P<half>am|pm)?)?"
    r" ?(?P<zone>z|utc|gmt|[+-][0-9]{2}(?::?[0-9]{2})?)?"
)


def parse_time(text: str, now: dt.datetime, zone: dt.tzinfo | None = None) -> dt.datetime:
    """
    Return a time in UTC that is not after `now`. Raises ValueError.

    A time without a zone is in `zone`, by default this machine's. Where clocks change, it has the earlier meaning.
    """
    words = " ".join(text.lower().split())
    try:
        time = (
            now if words == "now" else _from_clock(words, now, zone) or now - parse_duration(words.removesuffix(" ago"))
        )
    except (ValueError, OverflowError):
        raise ValueError(f"{text!r} is not a time; give {EXAMPLES}") from None
    if time > now:
        raise ValueError(f"{text!r} is in the future: it is {now.astimezone(zone):%Y-%m-%d %H:%M:%S %Z} now")
    return time


def _from_clock(words: str, now: dt.datetime, zone: dt.tzinfo | None) -> dt.datetime | None:
    match = _CLOCK.fullmatch(words)
    if match is None or not (match["minute"] or match["half"] or (match["day"] and not match["hour"])):
        return None
    if match["zone"]:
        zone = dt.UTC if match["zone"].isalpha() else dt.datetime.fromisoformat(f"2000-01-01T00{match['zone']}").tzinfo
    today = now.astimezone(zone).date()
    named = {None: today, "today": today, "yesterday": today - dt.timedelta(days=1)}
    day, hour = named.get(match["day"]) or dt.date.fromisoformat(match["day"]), int(match["hour"] or 0)
    if match["half"]:
        if not 1 <= hour <= 12:
            return None
        hour = hour % 12 + 12 * (match["half"] == "pm")
    clock = dt.time.fromisoformat(f"{hour:02}:{match['minute'] or '00'}:{match['second'] or '00'}")
    local = dt.datetime.combine(day, clock, zone)
    return min(local.replace(fold=fold).astimezone(dt.UTC) for fold in (0, 1))
