"""Finds the due rule of a ScalingSchedule and the next scheduled time. Pure; times are timezone-aware."""

import datetime as dt
from collections.abc import Iterator
from dataclasses import dataclass
from zoneinfo import ZoneInfoNotFoundError

from cluster.machinery.cron_schedule import Schedule, latest_scheduled_time, zone_of
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from federation.placement.workloads import AUTOSCALER


@dataclass(frozen=True, slots=True)
class Due:
    """The result of evaluating a schedule."""

    rule: Object | None = None
    """The rule to apply now."""
    time: dt.datetime | None = None
    """When it was due."""
    next_time: dt.datetime | None = None
    faults: tuple[str, ...] = ()
    """Errors for invalid rules. The other rules still apply."""


def due(schedule: Object, now: dt.datetime) -> Due:
    """
    Return only the latest trigger since the last evaluation, since it supersedes earlier ones.

    Triggers from before the schedule was created or its rules changed are ignored.
    """
    status, metadata = schedule.get("status") or {}, schedule["metadata"]
    since = max(parse_time(time) for time in (metadata["creationTimestamp"], status.get("lastTime")) if time)
    latest, errors = Due(), []
    for rule in schedule["spec"]["rules"]:
        if rule.get("suspend"):
            continue
        try:
            parsed, zone = Schedule.parse(rule["schedule"]), zone_of(rule.get("timeZone"))
        except (ValueError, ZoneInfoNotFoundError) as error:
            errors.append(f"rule {rule['name']}: {error}")
            continue
        strike, _ = latest_scheduled_time(parsed, since, now, zone)
        if strike is not None and (latest.time is None or strike > latest.time):
            latest = Due(rule, strike, latest.next_time)
        next_time = parsed.next_after(now, zone)
        if next_time is not None and (latest.next_time is None or next_time < latest.next_time):
            latest = Due(latest.rule, latest.time, next_time)
    return Due(latest.rule, latest.time, latest.next_time, tuple(errors))


def change(rule: Object, target: Object) -> Object:
    """Return the merge patch for the target's spec. Raises ValueError if the rule does not fit the target."""
    group_kind = ((target.get("apiVersion") or "").rpartition("/")[0], target.get("kind") or "")
    if group_kind == AUTOSCALER:
        wanted: Object = {field: rule[field] for field in ("minReplicas", "maxReplicas") if field in rule}
        if not wanted:
            raise ValueError(f"rule {rule['name']} sets replicas, but an autoscaler needs minReplicas or maxReplicas")
        return dict(_within_bounds(wanted, target.get("spec") or {}))
    if "replicas" not in rule:
        raise ValueError(f"rule {rule['name']} has no replicas for {target.get('kind')}")
    return {"replicas": rule["replicas"]}


def _within_bounds(wanted: Object, spec: Object) -> Iterator[tuple[str, int]]:
    """Yield the new bounds. If a rule sets only one, the other is adjusted when necessary."""
    least, most = wanted.get("minReplicas"), wanted.get("maxReplicas")
    if least is not None:
        yield "minReplicas", least
        if most is None and (spec.get("maxReplicas") or least) < least:
            yield "maxReplicas", least
    if most is not None:
        yield "maxReplicas", most
        if least is None and (spec.get("minReplicas") or 1) > most:
            yield "minReplicas", most
