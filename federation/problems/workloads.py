"""The problems of workloads across their clusters, and of changes that do not reach those. Pure."""

import datetime as dt
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from cluster.machinery.objects import Object, name_of
from cluster.machinery.timestamps import format_time
from cluster.problems import Problem, Ref, Severity
from cluster.wording import printable
from federation.membership.health import UNREACHABLE
from federation.membership.isolation.holds import is_isolated_from
from federation.membership.reported_problems import WORKLOAD_KINDS, Reported
from federation.membership.turns import turn_of
from federation.placement.rollout.phases import Phase
from federation.placement.status.conditions import conditions_in, number
from federation.placement.status.holds import holds_of
from federation.problems.members import current_report, member_ref, phase_of
from federation.problems.wording import MINUTE, describe_command, template_ref

START_SECONDS = 3 * MINUTE
"""Pods that are not ready for a reason that no member names may still be starting."""
_ORDINARY = (Phase.PROGRESSING, Phase.SOAKING, "Moving")
"""The holds that end by themselves."""
_MAX_NAMED, _MAX_TEXT = 3, 300


class Fleet(NamedTuple):
    """What the Clusters say, as far as it concerns workloads."""

    lost: frozenset[str]
    doubtful: frozenset[str]
    """The lost ones that probably still run, because the federation seems to be cut off."""
    reported: Mapping[tuple[str, Ref], Reported]
    """The most urgent problem of each workload in each member."""
    tolerated: Mapping[str, float]
    """The seconds for which each member that is being maintained may interrupt its workloads."""
    evicted_after: str
    """A workload that has left a lost member before this time should have started by now."""


def fleet_of(clusters: Sequence[Object], now: dt.datetime) -> Fleet:
    turns = {name_of(cluster): turn_of(cluster) for cluster in clusters}
    return Fleet(
        frozenset(name_of(cluster) for cluster in clusters if phase_of(cluster) == UNREACHABLE),
        frozenset(name_of(cluster) for cluster in clusters if is_isolated_from(cluster)),
        {
            (name_of(cluster), each.about): each
            for cluster in clusters
            for each in reversed(current_report(cluster).items)
            if each.about
        },
        {name: turn.tolerated_seconds for name, turn in turns.items() if turn and turn.is_active},
        format_time(now - dt.timedelta(seconds=START_SECONDS)),
    )


class _Obstacle(NamedTuple):
    """Why a member that responds does not run its part."""

    cause: str
    text: str
    is_sent: bool = False
    """The member has a problem that stands for it, such as that of a dead node."""


class _Copy(NamedTuple):
    cluster: str
    wanted: int
    ready: int
    entry: Object
    """That of the Placement's status."""


def of_placement(placement: Object, fleet: Fleet) -> list[Problem]:
    """Return the problems of one object. Those of an application that follows its data are found with that data."""
    spec, ref = placement["spec"], template_ref(placement)
    copies = list(_copies(placement, fleet)) if ref.kind in WORKLOAD_KINDS else []
    has_own_problem = spec.get("follows") or (spec.get("volumes") or {}).get("wait") or spec.get("suspended")
    is_judged = ref.kind in WORKLOAD_KINDS and spec["template"].get("apiVersion") in ("apps/v1", "v1")
    shortage = _shortage(placement, copies, fleet) if is_judged and not has_own_problem else None
    held = _held(placement, copies, fleet, is_explained=shortage is not None and shortage.severity is Severity.CRITICAL)
    return list(filter(None, (shortage, held, _failed_job(placement))))


def reported_for(placements: Sequence[Object], cluster: str, fleet: Fleet) -> str:
    """Return a sentence with what a member reports about one of these workloads, or an empty string."""
    found = (fleet.reported.get((cluster, template_ref(placement))) for placement in placements)
    return next((f"{cluster} reports: {each.message}" for each in found if each), "")


def _copies(placement: Object, fleet: Fleet) -> Iterator[_Copy]:
    """Yield the assigned copies. The last status of a lost member counts for nothing."""
    spec, entries = placement["spec"], _entries(placement)
    for assigned in spec.get("clusters") or ():
        name, entry = assigned["name"], entries.get(assigned["name"], {})
        own = number(entry.get("status"), "desiredNumberScheduled") or number(entry.get("status"), "replicas")
        wanted = 0 if name in (spec.get("stoppedIn") or ()) else assigned.get("replicas", own)
        yield _Copy(name, wanted, 0 if name in fleet.lost - fleet.doubtful else _ready(entry), entry)


def _entries(placement: Object) -> dict[str, Object]:
    return {entry["name"]: entry for entry in (placement.get("status") or {}).get("clusters") or ()}


def _ready(entry: Object) -> int:
    return number(entry.get("status"), "readyReplicas") or number(entry.get("status"), "numberReady")


def _shortage(placement: Object, copies: Sequence[_Copy], fleet: Fleet) -> Problem | None:
    """Return the problem of a workload that has no ready Pod, or too few."""
    spec, ref, entries = placement["spec"], template_ref(placement), _entries(placement)
    leaving = [each["name"] for each in spec.get("evicting") or ()]
    ready = sum(copy.ready for copy in copies)
    ready += sum(_ready(entries.get(name, {})) for name in leaving if name not in fleet.lost)
    is_deleted = any(each.get("why") in ("Deleted", "Missing") for each in spec.get("tombstones") or ())
    is_nowhere = not copies and bool(spec.get("passedOver")) and not is_deleted
    if ready >= sum(copy.wanted for copy in copies) + (spec.get("unplaced") or is_nowhere):
        return None
    short = [copy for copy in copies if copy.ready < copy.wanted]
    former = (
        each["cluster"]
        for each in spec.get("tombstones") or ()
        if not copies or each.get("since", "") > fleet.evicted_after
    )
    lost = sorted(fleet.lost.intersection((*(copy.cluster for copy in short), *leaving, *former)))
    obstacles = list(filter(None, (_obstacle(ref, copy, fleet) for copy in short if copy.cluster not in fleet.lost)))
    if ready and not short:
        return None  # `RolloutHeld` says that replicas are unplaced
    texts = [f"{name} is unreachable" for name in lost] + [each.text for each in obstacles]
    is_unplaced = is_nowhere or bool(spec.get("unplaced"))
    if is_unplaced or (lost and all(copy.cluster in lost for copy in short)):
        others = [f"{each['cluster']}: {each.get('why')}" for each in spec.get("passedOver") or ()]
        others = [each for each in others if each.partition(":")[0] not in lost][:_MAX_NAMED]
        texts += [f"no other cluster takes it ({'; '.join(others)})"] if others else []
        texts += ["no cluster can take it"] if is_unplaced and not others else []
    elif not obstacles:
        texts.append(f"its Pods in {', '.join(copy.cluster for copy in short[:_MAX_NAMED])} are not ready")
    is_certain = bool(lost or obstacles or is_unplaced)
    tolerated = max((fleet.tolerated.get(name, 0.0) for name in (*lost, *(each.cluster for each in short))), default=0)
    is_sent = any(fleet.reported.get((copy.cluster, ref), _NOTHING).is_urgent for copy in short)
    return Problem(
        "ReplicasMissing" if ready else "ApplicationDown",
        f"{ref} has {'too few ready Pods' if ready else 'no ready Pod'}: {'; '.join(texts[: 2 * _MAX_NAMED])}.",
        describe_command(placement),
        about=ref,
        cause=obstacles[0].cause if obstacles else "MemberLost" if lost else "NoClusterFits" if is_unplaced else "",
        caused_by=member_ref(lost[0]) if lost and not obstacles else None,
        severity=Severity.WARNING if ready else Severity.CRITICAL,
        grace=0.0 if lost else MINUTE / 4 if is_certain else START_SECONDS,
        delay=max(tolerated, 15 * MINUTE if ready else MINUTE / 2 if is_certain else 5 * MINUTE),
        is_explained=bool(ready and is_sent) or (bool(obstacles) and all(each.is_sent for each in obstacles)),
    )


_NOTHING = Reported("", "")


def _obstacle(ref: Ref, copy: _Copy, fleet: Fleet) -> _Obstacle | None:
    if copy.entry.get("state") in ("Failed", "Conflict"):
        return _Obstacle("Rejected", f"{copy.cluster} rejects it: {_text(copy.entry)}")
    if reported := fleet.reported.get((copy.cluster, ref)):
        text = f"{copy.cluster} reports: {reported.message.rstrip('.')}"
        return _Obstacle(reported.cause or reported.reason, text, reported.is_explained)
    if refusal := _condition(copy.entry, "ReplicaFailure", "True"):
        return _Obstacle("PodsRejected", f"{copy.cluster} rejects its Pods: {_text(refusal)}")
    return None


def _condition(entry: Object, kind: str, status: str) -> Object | None:
    found = conditions_in(entry.get("status"))
    return next((each for each in found if (each.get("type"), each.get("status")) == (kind, status)), None)


def _text(reported: Object) -> str:
    """Return the message of a member's condition or report, which no schema limits."""
    return printable(str(reported.get("message") or reported.get("reason") or "no reason"))[:_MAX_TEXT].rstrip(".")


def _held(placement: Object, copies: Sequence[_Copy], fleet: Fleet, *, is_explained: bool) -> Problem | None:
    """Return the problem of a change that has not reached its clusters. An ordinary rollout has none for a while."""
    ref, holds = template_ref(placement), list(holds_of(placement))
    texts = [": ".join(filter(None, (hold["phase"], hold["message"]))) for hold in holds]
    stuck = [
        obstacle
        for copy in copies
        if copy.cluster not in fleet.lost and (obstacle := _stuck(ref, copy, fleet, is_updating=bool(holds)))
    ]
    if not (holds or stuck):
        return None
    is_ordinary = not stuck and all(hold["phase"] in _ORDINARY for hold in holds)
    if stuck:
        texts = [f"the rollout is stuck: {each.text}" for each in stuck[:_MAX_NAMED]]
    return Problem(
        "RolloutHeld",
        f"{ref}: {'; '.join(texts)}.",
        describe_command(placement),
        about=ref,
        cause=stuck[0].cause if stuck else holds[0]["phase"],
        remedy="Correct the object, or undo the change." if stuck or holds[0]["phase"] == Phase.HALTED else "",
        grace=10 * MINUTE if is_ordinary else 0.0,
        delay=(5 if stuck else 15) * MINUTE,
        is_explained=is_explained,
    )


def _stuck(ref: Ref, copy: _Copy, fleet: Fleet, *, is_updating: bool) -> _Obstacle | None:
    """Return why a member's rollout does not advance, if its deadline has passed or the member knows the cause."""
    late, status = _condition(copy.entry, "Progressing", "False"), copy.entry.get("status")
    has_old_pods = number(status, "replicas") > min(copy.wanted, number(status, "updatedReplicas"))
    obstacle = _obstacle(ref, copy, fleet) if late or (is_updating and has_old_pods) else None
    if obstacle and obstacle.cause != "Rejected" and not obstacle.is_sent:
        return obstacle
    return _Obstacle("ProgressDeadlineExceeded", f"{copy.cluster} reports: {_text(late)}") if late else None


def _failed_job(placement: Object) -> Problem | None:
    ref = template_ref(placement)
    for name, entry in _entries(placement).items() if ref.kind == "Job" else ():
        if failure := _condition(entry, "Failed", "True"):
            message, remedy = f"{ref} has failed in {name}: {_text(failure)}.", "Read its logs, and then delete it."
            return Problem("JobFailed", message, describe_command(placement), about=ref, remedy=remedy, delay=MINUTE)
    return None
