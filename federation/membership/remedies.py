"""
Computes which ClusterRemedies are active for a member from its conditions. Pure.

They add taints, stop traffic or suspend failover. Maintenance that the member has announced counts as one, and so
does the turn of its window.
"""

import datetime as dt
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from cluster.data.leases.maintenance import keeps_pods_running
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time, parse_time
from federation.membership.turns import REMEDY, WINDOW, Phase, turn_of

STOP, DRAIN, SUSPEND, SUSPEND_DATA = "Stop", "Drain", "Suspend", "SuspendData"
DOWNTIME = "downtimeSeconds"
"""The field with which a ClusterRemedy asks for a turn."""
_UNKNOWN, _ANNOUNCED = "Unknown", "maintenance/"


@dataclass(frozen=True, slots=True)
class InForce:
    entries: tuple[Object, ...]
    """The entries for Cluster.status.remedies, sorted by name."""
    again: float | None = None
    """Seconds until the result may change even without an event."""


def active_remedies(cluster: Object, selecting: Iterable[Object], now: dt.datetime) -> InForce:
    """Return the active entries. `selecting` has the ClusterRemedies that select this cluster."""
    status = cluster.get("status") or {}
    conditions = {condition["type"]: condition for condition in status.get("conditions") or ()}
    before = {entry["name"]: entry for entry in status.get("remedies") or ()}
    entries, waits = [], []
    for remedy in sorted(selecting, key=lambda candidate: str(candidate["metadata"]["name"])):
        spec, name = remedy["spec"], remedy["metadata"]["name"]
        known = before.get(name)
        if known is not None:
            still_active = (
                not _conditions_match(spec["until"], conditions)
                if spec.get("until")
                else _conditions_match(spec.get("when"), conditions)
            )
            if still_active:
                entries.append(_entry(name, spec, known["since"]))
            continue
        if not _conditions_match(spec.get("when"), conditions):
            continue
        left = _seconds_left(spec, conditions, now)
        if left <= 0:
            entries.append(_entry(name, spec, format_time(now)))
        else:
            waits.append(left)
    in_turn = (status.get("turn") or {}).get("announcement")
    for announcement in (*(status.get("maintenance") or ()), *filter(None, [in_turn])):
        name = f"{_ANNOUNCED}{announcement['id']}"
        since = before.get(name, {}).get("since") or format_time(now)
        until = format_time(parse_time(since) + dt.timedelta(seconds=announcement["seconds"]))
        entry = _entry(name, {"failover": SUSPEND_DATA, "suspendUntil": until}, since)
        entries.append({**entry, "reason": announcement["reason"]})
    entries = list(_with_turn(entries, cluster))
    for entry in entries:
        if "suspendUntil" in entry and (left := (parse_time(entry["suspendUntil"]) - now).total_seconds()) > 0:
            waits.append(left)
        elif "suspendUntil" in entry:
            del entry["failover"]
    return InForce(tuple(entries), min(waits, default=None))


def _with_turn(entries: Iterable[Object], cluster: Object) -> Iterator[Object]:
    """A ClusterRemedy that asks for a turn has no effect until it gets it. A window's turn drains the member."""
    turn = turn_of(cluster)
    granted = turn.request if turn and turn.phase == Phase.GRANTED else ""
    for entry in entries:
        is_waiting = DOWNTIME in entry and granted != REMEDY + entry["name"]
        yield {field: entry[field] for field in ("name", "since", DOWNTIME)} if is_waiting else entry
    if turn and granted.startswith(WINDOW):
        until = format_time(parse_time(turn.phase_time) + dt.timedelta(seconds=turn.tolerated_seconds))
        entry = _entry(granted, {"traffic": DRAIN, "failover": SUSPEND, "suspendUntil": until}, turn.phase_time)
        yield {**entry, "reason": "its hosts are being updated"}


def requested_turns(cluster: Object) -> dict[str, int]:
    """Return the requests of the cluster's ClusterRemedies, each with its seconds of downtime."""
    entries = (cluster.get("status") or {}).get("remedies") or ()
    return {REMEDY + entry["name"]: entry[DOWNTIME] for entry in entries if DOWNTIME in entry}


def _announcements(cluster: Object) -> list[Object]:
    entries = (cluster.get("status") or {}).get("remedies") or ()
    return [entry for entry in entries if entry["name"].startswith(_ANNOUNCED) and "failover" in entry]


def is_announced(cluster: Object) -> bool:
    """Return whether the cluster has announced maintenance that has not expired."""
    return bool(_announcements(cluster))


def restarts_only_services(cluster: Object) -> bool:
    """Return whether it has, and none of that maintenance stops its Pods."""
    reasons = [entry.get("reason", "") for entry in _announcements(cluster)]
    return bool(reasons) and all(map(keeps_pods_running, reasons))


def why_data_stays(cluster: Object, now: dt.datetime) -> str:
    """Return what suspends failovers that lose writes, or an empty string."""
    suspending = [
        entry
        for entry in (cluster.get("status") or {}).get("remedies") or ()
        if entry.get("failover") in (SUSPEND, SUSPEND_DATA)
        and ("suspendUntil" not in entry or parse_time(entry["suspendUntil"]) > now)
    ]
    if not suspending:
        return ""
    last = max(suspending, key=lambda entry: ("suspendUntil" not in entry, entry.get("suspendUntil", "")))
    until = f" until {last['suspendUntil']}" if "suspendUntil" in last else ""
    cause = last.get("reason") or f"ClusterRemedy {last['name']}"
    return f"{cluster['metadata']['name']} is under maintenance{until} ({cause})"


def is_without_traffic(cluster: Object) -> bool:
    return _has_traffic_action(cluster, STOP)


def is_drained(cluster: Object) -> bool:
    """Return whether the cluster gets only the traffic that no other cluster can serve."""
    return _has_traffic_action(cluster, DRAIN)


def _has_traffic_action(cluster: Object, action: str) -> bool:
    return any(remedy.get("traffic") == action for remedy in (cluster.get("status") or {}).get("remedies") or ())


def _entry(name: str, spec: Object, since: str) -> Object:
    entry: Object = {"name": name, "since": since}
    if spec.get("traffic") in (STOP, DRAIN):
        entry["traffic"] = spec["traffic"]
    if spec.get("failover") in (SUSPEND, SUSPEND_DATA):
        entry |= {field: spec[field] for field in ("failover", "suspendUntil") if field in spec}
    if DOWNTIME in spec:
        entry[DOWNTIME] = spec[DOWNTIME]
    if spec.get("taints"):
        entry["taints"] = [{**taint, "timeAdded": since} for taint in spec["taints"]]
    return entry


def _conditions_match(wanted: Iterable[Object] | None, conditions: Mapping[str, Object]) -> bool:
    for requirement in wanted or ():
        status = conditions.get(requirement["condition"], {}).get("status") or _UNKNOWN
        if (status == requirement["status"]) != ((requirement.get("operator") or "Equal") == "Equal"):
            return False
    return True


def _seconds_left(spec: Object, conditions: Mapping[str, Object], now: dt.datetime) -> float:
    """Return the seconds until all conditions have held long enough. One without a timestamp always has."""
    times = [
        conditions.get(requirement["condition"], {}).get("lastTransitionTime") for requirement in spec.get("when") or ()
    ]
    began = max((parse_time(time) for time in times if time), default=None)
    return 0.0 if began is None else (spec.get("forSeconds") or 0) - (now - began).total_seconds()
