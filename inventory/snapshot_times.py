"""The snapshot schedule of each etcd host. Hosts take fixed turns, so they need no coordination. Pure."""

SHORTEST, LONGEST = 5, 180
"""Limits of the snapshot interval in minutes. A longer one would give fewer turns per day than there can be members."""


def calendar(interval: int, members: int, position: int) -> list[str]:
    """
    Return one member's snapshot times as systemd OnCalendar= values.

    Args:
        interval: Minutes between snapshots across all members; 0 for none.
        members: The number of members.
        position: The index of this member, from 0.
    """
    if not interval:
        return []
    hours: dict[tuple[int, ...], list[int]] = {}
    for hour in range(24):
        turns = range(-(-hour * 60 // interval), -(-(hour + 1) * 60 // interval))
        if minutes := tuple(turn * interval % 60 for turn in turns if turn % members == position):
            hours.setdefault(minutes, []).append(hour)
    return [f"*-*-* {_join_numbers(at)}:{_join_numbers(minutes)}:00 UTC" for minutes, at in hours.items()]


def _join_numbers(numbers: "list[int] | tuple[int, ...]") -> str:
    return ",".join(f"{number:02}" for number in numbers)
