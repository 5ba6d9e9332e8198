"""Whether each replicated claim would survive its node, for the problems, the status and the metrics. Pure."""

import datetime as dt
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from cluster.api.storage.claims import is_bound_to
from cluster.api.storage.local_volumes import is_local
from cluster.api.storage.replicas import (
    CAN_SWITCH,
    CONDITION,
    MISSING_WRITES,
    OUTDATED,
    Reason,
    is_replicated,
    survival_of,
)
from cluster.data.applications.contents import is_retained
from cluster.data.kinds import RESTORING, SESSION, STANDBY, VOLUME_MOVE, is_drill_namespace
from cluster.machinery.objects import Key, Object, annotations_of, is_being_deleted, key_of, labels_of, name_of
from cluster.machinery.timestamps import format_time, parse_time
from cluster.wording import printable

NEW, NOT_CHECKED = "New", "NotChecked"
"""The reasons of a claim whose condition is not due yet, and of one whose condition is missing or too old."""
OVERDUE = OUTDATED + dt.timedelta(seconds=30)
"""The controller writes the time of a replica only every 15 seconds."""
WAITS, WAIT_SECONDS = "ClaimWaitsForNode", 300.0
"""The problem of a claim whose node is down, and when it is sent. A promotion or a reboot takes less."""


@dataclass(frozen=True, slots=True)
class Verdict:
    key: Key
    reason: str
    message: str
    since: dt.datetime
    """When it began or ceased to survive."""
    complete_until: dt.datetime | None
    """The replica has all writes before this time. None without a complete replica."""
    missing_writes: str

    @property
    def survives(self) -> bool:
        return self.reason == Reason.REPLICATED

    @property
    def is_down(self) -> bool:
        return self.reason in (Reason.WAITING_FOR_NODE, Reason.PROMOTING)


def needs_replica(claim: Object) -> bool:
    """Return whether a claim is meant to outlast its node. Others hold copies, old files or none yet."""
    is_ephemeral = any(owner["kind"] == "Pod" for owner in claim["metadata"].get("ownerReferences") or ())
    is_filling = VOLUME_MOVE in labels_of(claim) or RESTORING in annotations_of(claim)
    return not (is_ephemeral or is_filling or is_retained(claim) or labels_of(claim).keys() & {STANDBY, SESSION})


def data_claims(
    claims: Iterable[Object], volumes: Iterable[Object], namespaces: Iterable[Object]
) -> Iterator[tuple[Object, Object]]:
    """Yield each claim with its volume, unless it is temporary or has only a copy."""
    by_name = {name_of(volume): volume for volume in volumes}
    drills = {name_of(namespace) for namespace in namespaces if is_drill_namespace(namespace)}
    for claim in claims:
        volume = by_name.get(claim["spec"].get("volumeName") or "")
        is_temporary = is_being_deleted(claim) or key_of(claim).namespace in drills
        if volume is not None and is_bound_to(volume, claim) and needs_replica(claim) and not is_temporary:
            yield claim, volume


def local_claims(
    claims: Iterable[Object], volumes: Iterable[Object], namespaces: Iterable[Object]
) -> Iterator[tuple[Object, Object]]:
    return data_claims(claims, filter(is_local, volumes), namespaces)


def verdicts(pairs: Iterable[tuple[Object, Object]], now: dt.datetime) -> list[Verdict]:
    """Judge the replicated ones of the `local_claims`."""
    found = (verdict_of(claim, volume, now) for claim, volume in pairs if is_replicated(volume))
    return sorted(found, key=lambda verdict: verdict.key)


def verdict_of(claim: Object, volume: Object, now: dt.datetime) -> Verdict:
    key, missing = key_of(claim), printable(annotations_of(claim).get(MISSING_WRITES, ""))
    created = max(parse_time(each["metadata"]["creationTimestamp"]) for each in (claim, volume))
    if (survival := survival_of(claim)) is None:
        if now - created <= OVERDUE:
            return Verdict(key, NEW, "Its first copy has not begun.", created, None, missing)
        return Verdict(key, NOT_CHECKED, "No controller has reported on its replica.", created, None, missing)
    time = survival.complete_until
    if survival.reason in CAN_SWITCH and (time is None or now - time > OVERDUE):
        message = f"No controller has reported on its replica since {format_time(time or created)}."
        return Verdict(key, NOT_CHECKED, message, time or created, time, missing)
    entry = next(each for each in claim["status"]["conditions"] if each.get("type") == CONDITION)
    since = parse_time(entry["lastTransitionTime"]) if entry.get("lastTransitionTime") else created
    return Verdict(key, printable(survival.reason), printable(survival.message), since, time, missing)
