"""The problems of objects that a member rejects, or does not delete. Pure."""

import datetime as dt
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from cluster.problems import Problem
from federation.problems.members import member_ref
from federation.problems.wording import MINUTE, describe_command, template_ref

DELETION_SECONDS = MINUTE
"""The time that a member normally needs at most to delete a copy."""


class _Failure(NamedTuple):
    placement: Object
    why: str

    def __str__(self) -> str:
        return f"{template_ref(self.placement)}: {self.why}"


def of_rejections(placements: Sequence[Object], lost: Collection[str]) -> Iterator[Problem]:
    failures = defaultdict(list)
    for placement in placements:
        for entry in (placement.get("status") or {}).get("clusters") or ():
            if entry.get("state") in ("Failed", "Conflict") and entry["name"] not in lost:
                failures[entry["name"]].append(_Failure(placement, entry.get("message") or entry["state"]))
    remedy = "The federation tries again. If the member has its own object, adopt it with `federate migrate promote`."
    return _by_member(failures, "PlacementFailed", "apply", remedy, 5 * MINUTE)


def of_tombstones(placements: Sequence[Object], ready: Collection[str], now: dt.datetime) -> Iterator[Problem]:
    """A copy that a member does not delete may still run, and keeps a new object with its name out."""
    stuck = defaultdict(list)
    for placement in placements:
        overdue = {
            tombstone["cluster"]
            for tombstone in placement["spec"].get("tombstones") or ()
            if tombstone.get("since") and (now - parse_time(tombstone["since"])).total_seconds() >= DELETION_SECONDS
        }
        for entry in (placement.get("status") or {}).get("clusters") or ():
            if entry.get("state") == "Deleting" and entry["name"] in overdue and entry["name"] in ready:
                stuck[entry["name"]].append(_Failure(placement, entry.get("message") or "it still exists"))
    return _by_member(stuck, "DeletionStuck", "delete", "Check the finalizers of the member's object.", 15 * MINUTE)


def _by_member(
    failures: Mapping[str, Sequence[_Failure]], reason: str, verb: str, remedy: str, delay: float
) -> Iterator[Problem]:
    """
    Yield one problem for each member, because its failures usually have one cause.

    If they are in several namespaces, each of those also gets a problem that is not sent, for its own users.
    """

    def problem(member: str, some: Sequence[_Failure], *, is_mixed: bool = False, part: str = "") -> Problem:
        first, more = min(some, key=str), f" (and {len(some) - 1} more)" if some[1:] else ""
        return Problem(
            reason,
            f"The federation cannot {verb} objects in {member}: {first}{more}.",
            describe_command(first.placement) if verb == "apply" else "",
            subject=member,
            about=member_ref(member) if is_mixed else template_ref(first.placement),
            remedy=remedy,
            delay=delay,
            occurrence=part,
            is_explained=bool(part),
        )

    for member, own in failures.items():
        parts = defaultdict(list)
        for failure in own:
            parts[template_ref(failure.placement).namespace].append(failure)
        yield problem(member, own, is_mixed=len(parts) > 1)
        yield from (problem(member, some, part=name) for name, some in parts.items() if name and len(parts) > 1)
