"""
Decides which namespaces form a group, and what the group means for each of them. Pure.

See federation/decisions/0053-groups-of-namespaces.md.
"""

import dataclasses
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from cluster.machinery.objects import Key
from cluster.problems import Problem
from federation.api.records.operation import Operation
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState, Group, Place
from federation.applications.decisions.availability import needs_failover
from federation.applications.decisions.deleted_claims import has_only_deleted_data
from federation.applications.decisions.situation import Known, Peer, Situation


def linked(own: Key, named: Collection[str], part_in: Callable[[str], tuple[Key, Collection[str]] | None]) -> list[Key]:
    """
    Return the BackupSchedules of a group, in order. Two namespaces are linked only if each names the other.

    `part_in` returns the first BackupSchedule of a namespace whose policy names a group, and the names.
    """
    found, pending = {own.namespace: own}, [(own.namespace, named)]
    if (first := part_in(own.namespace)) is not None and first[0] < own:
        return [own]  # a group has one application of each namespace
    while pending:
        namespace, names = pending.pop()
        for name in set(names) - found.keys():
            if (part := part_in(name)) is not None and namespace in part[1]:
                found[name] = part[0]
                pending.append((name, part[1]))
    return sorted(found.values())


def joined(parts: Sequence[Known]) -> Sequence[Known]:
    """Return the parts of an application with the same candidates, and with what each needs to know of the others."""
    if len(parts) == 1:
        return parts
    parts = [Known(part.state, _with_common_candidates(part, parts)) for part in parts]
    peers = list(map(_as_peer, parts))

    def with_peers(situation: Situation) -> Situation:
        others = [peer for peer in peers if peer.key != situation.key]
        group = situation.group and replace(situation.group, others=dict(peer.key for peer in others))
        serving = (each.situation for each in parts if any(workload.wanted for workload in each.situation.workloads))
        declared = dataclasses.replace(
            situation.declared, has_serving_peer=any(each.key != situation.key for each in serving)
        )
        return dataclasses.replace(situation, peers=others, group=group, declared=declared)

    return [Known(state, with_peers(situation)) for state, situation in parts]


def _with_common_candidates(own: Known, parts: Sequence[Known]) -> Situation:
    """Keep the clusters that can take all parts, in the first part's order. A new part begins beside the others."""
    lists, used = [each.situation.candidates for each in parts], {each.state.cluster for each in parts}
    common = [name for name in lists[0] if all(name in names for names in lists)]
    common.sort(key=lambda name: not own.state.cluster and name not in used)
    lacking = dict.fromkeys(set(own.situation.candidates) - {*common}, "another namespace of the group cannot use it")
    return dataclasses.replace(own.situation, candidates=common, passed_over={**own.situation.passed_over, **lacking})


def _as_peer(part: Known) -> Peer:
    state, situation = part
    return Peer(
        situation.key,
        state.cluster,
        warm=_cluster_with_copy(state),
        has_drill="drill" in situation.schedule["spec"],
        is_left_out=is_left_out(state, situation),
    )


def _cluster_with_copy(state: DataState) -> str:
    return state.standby.cluster if state.standby and state.standby.time else ""


def is_left_out(state: DataState, situation: Situation) -> bool:
    """Return whether a failover would bring back deleted claims. A part that can hand over its claims does not."""
    can_hand_over = situation.is_whole(state) and not needs_failover(state, situation)
    return has_only_deleted_data(state, situation) and not can_hand_over


def common_cluster(options: Sequence[Sequence[str]]) -> str:
    """Return the cluster that each list has, and that the first one prefers, or an empty string."""
    return next((name for name in options[0] if all(name in names for names in options)), "")


def may_begin_in(cluster: str, situation: Situation) -> bool:
    """Return whether a new part may have its first start there. One without claims waits until all are known."""
    if situation.with_claims or situation.group is None:
        return True
    return not _absent(situation) and {peer.cluster for peer in situation.peers} <= {"", cluster}


def stake_of(key: Key, state: DataState) -> tuple[bool, bool, Key]:
    """Return the rank of a part in choosing the group's target. One with a copy loses the most by a wrong choice."""
    return state.is_stateless, not _cluster_with_copy(state), key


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
