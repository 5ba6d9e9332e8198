"""Applies spread constraints: picks eligible clusters that cover enough groups, but not too many. Pure."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from cluster.wording import are, pluralize
from federation.placement.members import Member
from federation.placement.policies import Spread


@dataclass(frozen=True, slots=True)
class Chosen:
    members: tuple[Member, ...]
    passed_over: dict[str, str]
    fault: str = ""


def choose(ranked: Sequence[Member], constraints: Sequence[Spread]) -> Chosen:
    """
    Return the clusters from `ranked` (best first) that the constraints allow.

    Groups are ordered by their best cluster. If the number of clusters is limited, every group gets one before any gets
    two. An unsatisfiable minimum is an error, and no cluster is chosen.
    """
    members = list(ranked)
    passed_over: dict[str, str] = {}
    most = min(
        (candidate.maximum for candidate in constraints if candidate.by == "cluster" and candidate.maximum is not None),
        default=None,
    )
    grouping: Callable[[Member], tuple[str, ...]] = _no_groups
    for constraint in constraints:
        if constraint.by == "cluster":
            continue
        title, grouping = _grouping(constraint)
        groups = list(dict.fromkeys(value for member in members for value in grouping(member)))
        allowed = groups[: min(len(groups) if constraint.maximum is None else constraint.maximum, most or len(groups))]
        if len(allowed) < constraint.minimum:
            listed = f" ({', '.join(groups)})" if groups else ""
            limit = ""
            if most is not None and most < len(groups):
                limit = f", and no more than {pluralize(most, 'cluster')} may be used"
            required = f"{pluralize(constraint.minimum, title)} {are(constraint.minimum)} required"
            error = f"{required}; eligible clusters are in {len(groups)}{listed}{limit}"
            return Chosen((), passed_over, error)
        for member in members:
            values = grouping(member)
            if not any(value in allowed for value in values):
                detail = f"its {title} {', '.join(values)} exceeds maxGroups" if values else f"it has no {title}"
                passed_over[member.name] = f"{detail} for the spread constraint"
        members = [member for member in members if member.name not in passed_over]
    if most is not None and len(members) > most:
        kept = _round_robin_order(members, grouping)[:most]
        for member in members:
            if member not in kept:
                better = f"{pluralize(most, 'better cluster')} {are(most)} enough"
                passed_over[member.name] = f"{better} for the spread constraint"
        members = [member for member in members if member in kept]
    least = max((candidate.minimum for candidate in constraints if candidate.by == "cluster"), default=0)
    if len(members) < least:
        required = f"{pluralize(least, 'cluster')} {are(least)} required"
        return Chosen((), passed_over, f"{required}; eligible: {len(members)}")
    return Chosen(tuple(members), passed_over)


def _no_groups(_member: Member) -> tuple[str, ...]:
    return ()


def _grouping(constraint: Spread) -> tuple[str, Callable[[Member], tuple[str, ...]]]:
    if constraint.label:
        return f"label {constraint.label} value", lambda member: _as_tuple(member.labels.get(constraint.label))
    match constraint.by:
        case "zone":
            return "zone", lambda member: member.zones
        case "region":
            return "region", lambda member: _as_tuple(member.region)
        case _:
            return "provider", lambda member: _as_tuple(member.provider)


def _as_tuple(value: str | None) -> tuple[str, ...]:
    return (value,) if value else ()


def _round_robin_order(members: Sequence[Member], grouping: Callable[[Member], tuple[str, ...]]) -> list[Member]:
    """Order clusters round-robin: the best of every group, then the second best, and so on."""
    rounds: list[tuple[int, Member]] = []
    seen: dict[tuple[str, ...], int] = {}
    for member in members:
        group = grouping(member)
        rounds.append((seen.get(group, 0), member))
        seen[group] = seen.get(group, 0) + 1
    return [member for _, member in sorted(rounds, key=lambda entry: entry[0])]
