"""
Decides which namespaces form a group, and what the group means for each of them. Pure.

See federation/decisions/0053-groups-of-namespaces.md.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from cluster.machinery.objects import Key
from cluster.problems import Problem
from federation.failover.choice.situation import Peer, Situation
from federation.failover.records.operation import Operation
from federation.failover.records.reasons import Reason
from federation.failover.records.state import DataState, Group, Part, Place


def peer_of(key: Key, state: DataState | None) -> Peer | None:
    """Return what the other parts of a group read from this one. Only a change of that plans them again."""
    if state is None or state.group is None:
        return None
    return Peer(key, state.cluster, state.origin, state.is_stateless, state.group)


def peers_of(own: Key, named: Collection[str], part_in: Callable[[str], Peer | None]) -> list[Peer]:
    """Return the other parts of a group. Two namespaces are linked only if each names the other."""
    found: dict[str, Peer] = {}
    pending = [(own.namespace, named)]
    if (first := part_in(own.namespace)) is not None and first.key < own:
        return []  # a group has one application of each namespace
    while pending:
        namespace, names = pending.pop()
        for name in set(names) - {own.namespace, *found}:
            if (peer := part_in(name)) is not None and namespace in peer.group.namespaces:
                found[name] = peer
                pending.append((name, peer.group.namespaces))
    return [found[name] for name in sorted(found)]


def common_candidates(own: Key, cluster: str, candidates: Sequence[str], peers: Sequence[Peer]) -> list[str]:
    """Return the clusters that can take all parts, in the same order for each. A new part begins beside the others."""
    lists = [names for _, names in sorted([(own, candidates), *((peer.key, peer.group.clusters) for peer in peers)])]
    common = [name for name in lists[0] if all(name in names for names in lists)]
    return sorted(common, key=lambda name: not cluster and all(peer.cluster != name for peer in peers))


def common_cluster(options: Sequence[Sequence[str]]) -> str:
    """Return the cluster that each list has, and that the first one prefers, or an empty string."""
    return next((name for name in options[0] if all(name in names for names in options)), "")


def may_begin_in(cluster: str, situation: Situation) -> bool:
    """Return whether a new part may have its first start there. One without claims waits until all are known."""
    if situation.with_claims or situation.group is None:
        return True
    return not _absent(situation) and {peer.cluster for peer in situation.peers} <= {"", cluster}


def with_group(state: DataState, situation: Situation, *, is_down: bool, delays_failover: bool) -> DataState:
    if situation.group is None:
        return replace(state, group=None)
    group = replace(
        situation.group,
        usable=state.group.usable if state.group else (),
        warm=state.standby.cluster if state.standby and state.standby.time else "",
        has_drill="drill" in situation.schedule["spec"],
        is_down=is_down,
        delays_failover=delays_failover,
    )
    return replace(state, group=group)


def stake_of(key: Key, is_stateless: bool, group: Group | None) -> tuple[bool, bool, Key]:
    """Return the rank of a part in choosing the group's target. One with a copy loses the most by a wrong choice."""
    return is_stateless, not (group and group.warm), key


def parts_to_fail_over(state: DataState, situation: Situation, *, is_down: bool) -> tuple[Part, ...] | None:
    """Return the other parts of the failover that this one has to request, or None. Only the first part asks."""
    peers = [peer for peer in situation.peers if peer.cluster]
    if not state.cluster or any(peer.key < situation.key or peer.group.delays_failover for peer in peers):
        return None
    is_needed = is_down or any(peer.group.is_down for peer in peers)
    return tuple(Part(*peer.key, (peer.origin,)) for peer in peers) if is_needed else None


def with_common_places(
    state: DataState, situation: Situation, listed: Sequence[Place]
) -> tuple[DataState, list[Place]]:
    """Record where this part could continue, and rule out the places in other clusters than the whole group's."""
    if state.group is None:
        return state, list(listed)
    usable = tuple(dict.fromkeys(place.cluster for place in listed if place.obstacle is None))
    parts = [(stake_of(situation.key, state.is_stateless, state.group), usable)]
    placed = (peer for peer in situation.peers if peer.cluster)
    parts += [
        (stake_of(each.key, each.is_stateless, each.group), (*each.group.usable, each.cluster)) for each in placed
    ]
    target = common_cluster([[name for name in names if name != state.cluster] for _, names in sorted(parts)])

    def restricted(place: Place) -> Place:
        lacking = [key.namespace for (*_, key), names in parts if place.cluster not in names]
        return place if place.obstacle or place.cluster == target else outside_group(place, target, lacking)

    return replace(state, group=replace(state.group, usable=usable)), list(map(restricted, listed))


def outside_group(place: Place, target: str, lacking: Sequence[str] = ()) -> Place:
    """Return the place with the obstacle that the group does not go to its cluster."""
    why = f"the group continues in {target}"
    if lacking:
        why = f"namespace {lacking[0]} of the group could not continue in {place.cluster}"
    return replace(place, obstacle=Problem(Reason.GROUP_AT_RISK, why))


def group_holds(state: DataState, situation: Situation) -> Iterator[Problem]:
    """Yield why the namespaces that the policy names would not all fail over together."""
    if situation.group is None:
        return
    own = situation.key.namespace
    for name in _absent(situation):
        why = f"the policy names namespace {name} in its group, and no policy there names {own}"
        remedy = f"join them with `federate protect {own} {name}`, or drop it with `federate protect {own}`"
        yield Problem(Reason.GROUP_INCOMPLETE, f"{why}; {remedy}")
    if state.cluster and (apart := [peer for peer in situation.peers if peer.cluster not in ("", state.cluster)]):
        why = f"namespace {own} is in {state.cluster}, and {apart[0].key.namespace} of its group in {apart[0].cluster}"
        yield Problem(Reason.GROUP_SPLIT, why, situation.command("restore", "--cluster CLUSTER"))


def _absent(situation: Situation) -> list[str]:
    group = situation.group or Group(())
    return sorted(set(group.namespaces) - {situation.key.namespace, *group.others})


def why_splits(operation: Operation, cluster: str, others: Mapping[Key, str]) -> str:
    """Return why the operation does not fit the group. `cluster` has the data, and `others` that of the other parts."""
    spec, own = operation.spec, operation.namespace
    named = {Key(part.namespace, part.schedule) for part in spec.group}
    if unknown := sorted(named - others.keys()):
        return f"BackupSchedule {unknown[0].namespace}/{unknown[0].name} is not in a group with namespace {own}"
    left = sorted(key.namespace for key, where in others.items() if key not in named and where not in ("", spec.target))
    if not left or spec.claims or cluster in ("", spec.target):
        return ""
    return (
        f"namespace {own} is in a group with {', '.join(left)}, which it must not leave behind; name them in the "
        "operation's spec.group, as the `federate` of the federation's release does"
    )
