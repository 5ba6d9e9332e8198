"""Limits the clusters that a Placement lists as not selected, so that its size depends only on its copies. Pure."""

from collections.abc import Mapping

MAX_PER_REASON = 10
UNLISTED = f" (the same for at least {MAX_PER_REASON} other clusters)"


def summarized(reasons: Mapping[str, str]) -> dict[str, str]:
    """
    Return the reasons by cluster, with only the first cluster of each reason that many have.

    The others are not counted, because every member that joins would then change every Placement.
    """
    clusters: dict[str, list[str]] = {}
    for name, reason in reasons.items():
        clusters.setdefault(reason, []).append(name)
    listed: dict[str, str] = {}
    for reason, names in clusters.items():
        listed |= dict.fromkeys(names, reason) if len(names) <= MAX_PER_REASON else {min(names): reason + UNLISTED}
    return listed
