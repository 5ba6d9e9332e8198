"""Plans a BackupSchedule and the objects that follow its data. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from msgspec import structs

from cluster.data.applications.operated_claims import is_named_after
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Object, name_of
from federation.api.records.state import DataState, Following
from federation.applications.decisions.start_order import stale_claims_of
from federation.placement.affinity import Affinity
from federation.placement.dependencies import dependencies_of
from federation.placement.members import Demand, Member
from federation.placement.plan import plan
from federation.placement.plans import Assignment, Eviction, Plan, PlanInput
from federation.placement.policies import DIRECTLY, DUPLICATED, Division, PropagationPolicy
from federation.placement.record import Record
from federation.placement.select import LOST, NO_NODES, SelectionRequest, select
from federation.placement.split_replicas import tie_breaker
from federation.placement.volumes.patterns import claims_of, is_opaque, matches, may_have_data, missing_claims
from federation.placement.workloads import is_divided


def candidates_for(
    key: str, members: Sequence[Member], policy: PropagationPolicy, demands: Collection[Demand]
) -> tuple[list[str], dict[str, str]]:
    """Return the clusters that can take the application, the best first, and the reason for each of the others."""
    without_nodes = {member.name: NO_NODES for member in members if member.capacity.nodes == 0}
    suspended = dict.fromkeys(policy.suspended_in, "its policy suspends propagation there")
    request = SelectionRequest(SCHEDULES.api_version, SCHEDULES.kind, key, barred=without_nodes | suspended)
    eligible: dict[str, Member] = {}
    reasons: dict[str, str] = {}
    for group in policy.affinities:
        selection = select(request, members, replace(policy, spread=()), group)
        in_order = sorted(selection.members, key=lambda member: tie_breaker(member.name, key))
        eligible |= {member.name: member for member in in_order}
        own = {member.name for member in members if group.matches(member)}
        reasons |= {name: why for name, why in selection.passed_over.items() if name in own or name not in reasons}

    def lacks_room(name: str) -> bool:
        return any(eligible[name].capacity.free_replicas(demand) == 0 for demand in demands)

    return sorted(eligible, key=lacks_room), {name: why for name, why in reasons.items() if name not in eligible}


def schedule_plan(state: DataState, assigned_before: tuple[Assignment, ...], reasons: Mapping[str, str]) -> Plan:
    """Plan the schedule into the cluster with the data. In a cluster that restores, it becomes a VolumeRestore."""
    if not state.cluster and state.restore is None:
        return Plan(() if state.is_new else assigned_before, passed_over=reasons, fault=state.message)
    wanted = (
        {state.cluster: "it has the current data"}
        if state.cluster
        else {assignment.cluster: assignment.why for assignment in assigned_before}
    )
    if state.restore is not None:
        wanted[state.restore.cluster] = "it restores the data"
    return Plan(
        tuple(Assignment(name, why=why) for name, why in sorted(wanted.items())),
        tuple(
            Eviction(assignment.cluster, None, LOST)
            for assignment in assigned_before
            if assignment.cluster not in wanted
        ),
        passed_over={name: why for name, why in reasons.items() if name not in wanted},
    )


def with_unmerged_tombstones(record: Record, state: DataState) -> Record:
    """Ask each cluster that a schedule leaves to mark its claims. Unlike the state, that outlasts any deletion."""
    since = {each.cluster: each.since for each in state.unmerged if not each.until and each.cluster != state.cluster}
    tombstones = (
        structs.replace(each, unmerged_since=since[each.cluster]) if each.cluster in since else each
        for each in record.tombstones
    )
    return structs.replace(record, tombstones=tuple(tombstones))


def running_clusters(record: Record | None) -> set[str]:
    """Return the clusters with replicas, or all assigned ones if it is scaled to zero. Standbys do not count."""
    assigned = record.clusters if record is not None else ()
    replicas = (record.follows.replicas if record is not None and record.follows else None) or ()
    assigned = tuple(assignment for assignment in assigned if assignment.cluster not in replicas)
    running = [assignment for assignment in assigned if assignment.running != 0]
    return {assignment.cluster for assignment in running or assigned}


def next_following(
    template: Object, before: Record | None, schedule: str, state: DataState | None, *, is_replicated: bool = False
) -> Following | str:
    """Return where the object belongs, or the reason why it must stay as it is."""
    if state is None:
        return f"BackupSchedule {schedule} does not exist, or the policy does not select it"
    if not state.cluster:
        return f"BackupSchedule {schedule}: {state.message}"
    old = before.follows if before is not None else None
    own = set(claims_of(template))
    given_up = {
        entry.cluster
        for entry in state.unmerged
        if not entry.until or any(matches(claim, own) for claim in entry.claims)
    }
    elsewhere = ", ".join(sorted(running_clusters(before) - {state.cluster} - given_up))
    conflict = f"it runs in {elsewhere}, but the data of BackupSchedule {schedule} is in {state.cluster}"
    # An unknown kind is copied to every cluster by default, and could otherwise never join its application.
    is_duplicate = not is_divided(template) and is_opaque(template) and state.cluster in running_clusters(before)
    if elsewhere and (old is None or old.schedule != schedule) and may_have_data(template) and not is_duplicate:
        return f"{conflict}; move it there with its data first"
    if elsewhere and old is not None and not old.cluster and old.origin == state.origin:
        return f"{conflict}; confirm or correct that with `federate data use`"
    has_moved = state.restored is not None or (old is not None and (old.has_moved or old.cluster != state.cluster))
    has_moved = has_moved or bool(given_up & running_clusters(before))
    own = own.intersection(state.claims or own)  # with an operator, all that the schedule selects may count
    saved = own.difference(
        missing_claims(own, set(state.backup.claims if state.backup else ()) - state.deleted_in_backup)
    )
    replicas = tuple(replica.cluster for replica in state.replicas if replica.is_running) if is_replicated else None
    claims, stale = tuple(sorted(saved)), stale_claims_of(template, state)
    return Following(schedule, state.origin, state.cluster, has_moved, claims, state.returns, replicas, stale)


def with_awaited_claims(follows: Following, template: Object, awaited: Collection[str]) -> Following:
    """Let the object wait for those of these claims that it would otherwise create empty."""
    own = set(claims_of(template))
    if is_opaque(template):
        needed = {claim for claim in awaited if is_named_after(claim, name_of(template))}
    else:
        needed = {claim for claim in awaited if matches(claim, own)}
    return structs.replace(follows, claims=tuple(sorted({*follows.claims, *needed})))


def local_secrets(templates: Iterable[Object], schedule: Object, federated: Collection[str]) -> list[str]:
    """Return the Secrets that the Pods use, and that a standby gets neither from the federation nor from a backup."""
    used = {needed.name for template in templates for needed in dependencies_of(template) if needed.kind == "Secret"}
    return sorted(used.difference(federated, schedule["spec"].get("secrets") or ()))


def follower_policy(policy: PropagationPolicy) -> PropagationPolicy:
    """Return the policy without the rules that would separate an object from its data, or keep it beside stale data."""
    return replace(
        policy,
        affinities=(Affinity(allowed=policy.affinities[0].allowed),),
        tolerations=({"operator": "Exists"},),
        spread=(),
        division=Division(policy.division.mode),
        failover=replace(policy.failover, failback=False, purge=DIRECTLY),
    )


def follower_plan(
    template: Object, members: Iterable[Member], policy: PropagationPolicy, plan_input: PlanInput, follows: Following
) -> Plan:
    """Plan the object into the cluster with its data. It leaves a cluster with older data without waiting."""
    known = [replace(member, unschedulable=False) for member in members]
    others = frozenset(member.name for member in known) - {follows.cluster, *(follows.replicas or ())}
    if follows.replicas is not None:
        policy = replace(policy, division=Division(DUPLICATED), schedules_replicas=True, cron_jobs="InEachCluster")
    has_older_data = follows.has_moved or follows.replicas is not None
    stale = others.intersection(assignment.cluster for assignment in plan_input.held if has_older_data)
    why = f"the current data is in {follows.cluster}"
    if not policy.failover.backup_schedule:
        why += "; `federate rebalance --leave-data` places it regardless"
    barred, nowhere = dict.fromkeys(others, why), frozenset[str]()
    plan_input = replace(plan_input, barred=barred, lost=stale, unready=nowhere, together=None, apart=nowhere)
    result = plan(template, known, policy, plan_input)
    return replace(
        result,
        evictions=tuple(replace(gone, reason=LOST) if gone.cluster in stale else gone for gone in result.evictions),
        passed_over={name: barred.get(name, reason) for name, reason in result.passed_over.items()},
    )
