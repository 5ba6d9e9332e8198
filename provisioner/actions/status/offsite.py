"""Summarize what the etcd hosts report about the off-site copy. Pure."""

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass

from cluster.snapshots.keep import MISSED
from provisioner.operations.host_offsite import HostCopy
from provisioner.operations.host_snapshots import describe_age


@dataclass(frozen=True, slots=True)
class OffsiteStatus:
    location: str
    said: str
    taken: str = ""
    """The time of the newest snapshot in the bucket, in RFC 3339; empty if there is none or it is unknown."""
    problems: tuple[str, ...] = ()
    key_id: str = ""
    """The ID of the recovery key."""
    is_key_saved: bool = True


def summarize_copy(
    copies: Mapping[str, HostCopy | None], location: str, digest: str, interval: int, now: dt.datetime
) -> OffsiteStatus:
    """`copies` has the reachable etcd hosts, `digest` is that of this machine's state, and `interval` is in minutes."""
    if not copies:
        return OffsiteStatus(location, f"The off-site copy in {location} is unknown, because no etcd host responds.")
    known = {name: copy for name, copy in copies.items() if copy}
    reports = [copy.report for copy in known.values() if copy.report.location == location and copy.report.taken]
    problems = [f"The last upload of {name} failed: {c.report.error}." for name, c in known.items() if c.report.error]
    if not reports:
        problems.insert(0, "There is no off-site copy.")
        return OffsiteStatus(location, f"No snapshot has reached {location}.", problems=tuple(problems))
    taken = dt.datetime.fromtimestamp(max(report.taken for report in reports), dt.UTC)
    minutes = max(0, int((now - taken).total_seconds() // 60))
    if minutes > MISSED * interval:
        problems.insert(0, f"The off-site copy is {describe_age(minutes)} old.")
    if all(report.state != digest for report in reports):
        problems.append("The state in the off-site copy differs from the one on this machine.")
    elif behind := [name for name, copy in known.items() if copy.state is None or copy.state.digest != digest]:
        problems.append(f"The newest state has not reached {', '.join(behind)}.")
    said = f"The newest off-site snapshot is {describe_age(minutes)} old, in {location}."
    return OffsiteStatus(location, said, taken.isoformat(), tuple(problems))
