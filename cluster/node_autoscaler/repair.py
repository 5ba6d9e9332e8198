"""Decide which members to remove because they did not join or have failed. Pure."""

from collections import defaultdict

from cluster.machinery.objects import labels_of
from cluster.node_autoscaler.model import Cause, Member, MemberPhase, Pool
from cluster.node_autoscaler.situation import Situation, time_text
from cluster.node_autoscaler.snapshot import is_cordoned, is_ready
from cluster.scheduler.node_info import ZONE_LABEL


def check_new_members(situation: Situation) -> None:
    """Follow each new member until its Node matches the template, and back off if that does not happen."""
    history, policy, now = situation.history, situation.policy, situation.now
    for pool, member in situation.all_staying():
        if member.phase is MemberPhase.JOINING:
            history.starting_since.setdefault(member.name, now)
        if member.name not in history.starting_since:
            continue
        is_late = now - history.starting_since[member.name] >= policy.join_timeout
        if member.phase is MemberPhase.JOINING:
            _check_joining(situation, pool, member, is_late=is_late)
            continue
        shortfall = situation.templates.shortfall(situation.templates.of(pool, member.zone), member.name)
        if shortfall and not is_late and not member.lost:
            situation.explain(pool, f"Waiting for {member.name}, which {shortfall}.")
            continue
        del history.starting_since[member.name]
        history.pools[pool.name].last_growth = now
        if shortfall and is_late:
            history.back_off(pool.name, member.zone, f"{member.name} {shortfall}", policy, now)
        elif history.backoff(pool.name, member.zone, now) is None:
            history.pools[pool.name].backoffs.pop(member.zone, None)


def _check_joining(situation: Situation, pool: Pool, member: Member, *, is_late: bool) -> None:
    if not member.failure and not is_late:
        situation.explain(pool, f"Waiting for {member.name} to join.")
    elif obstacle := situation.data_obstacle(member):
        situation.explain(pool, f"Keeping {member.name}, which did not finish joining: {obstacle}.")
    else:
        detail = f"({member.failure})" if member.failure else f"within {situation.policy.join_timeout:g} s"
        situation.remove(pool, member, Cause.NOT_JOINED, f"it did not join {detail}")
        reason = f"{member.name} did not join {detail}"
        situation.history.back_off(pool.name, member.zone, reason, situation.policy, situation.now)


def repair(situation: Situation) -> set[str]:
    """Remove failed members. Return the names of the pools in which repairs have stopped."""
    history, now = situation.history, situation.now
    _remove_reclaimed(situation)
    outages = _outages(situation)
    failed = [
        (pool, member)
        for pool, member in situation.all_staying()
        if member.phase is MemberPhase.READY and not situation.is_healthy(member)
    ]
    # An outage or maintenance restarts the timer, so a node that is the last to come back is not replaced.
    previous, history.not_ready_since = history.not_ready_since, {}
    stopped: set[str] = set()
    for pool, member in sorted(failed, key=lambda entry: previous.get(entry[1].name, now)):
        scopes = ("the cluster", f"zone {member.zone}", f"pool {pool.name}")
        if outage := next((outages[scope] for scope in scopes if scope in outages), ""):
            if pool.name not in stopped:
                situation.explain(pool, f"Repairs have stopped: {outage}.")
            stopped.add(pool.name)
        elif obstacle := _obstacle(situation, pool, member):
            situation.explain(pool, f"Not repairing {member.name}: {obstacle}.")
        else:
            history.not_ready_since[member.name] = previous.get(member.name, now)
            _remove_when_due(situation, pool, member)
    return stopped


def _remove_reclaimed(situation: Situation) -> None:
    """Spot machines are often reclaimed together, and waiting brings none of them back."""
    for pool, member in situation.all_staying():
        is_gone = member.lost and member.phase is MemberPhase.READY and not is_ready(situation.nodes.get(member.name))
        if pool.spot and pool.repair and is_gone:
            situation.remove(pool, member, Cause.LOST, "its spot machine no longer exists")
        elif member.interrupted and not member.lost:
            situation.remove(pool, member, Cause.INTERRUPTED, "the provider is reclaiming its machine")


def _outages(situation: Situation) -> dict[str, str]:
    """Describe each pool or zone, or the cluster, in which so many nodes have failed that they share a cause."""
    health: defaultdict[str, list[bool]] = defaultdict(list)
    others = situation.nodes.keys() - situation.leaving
    for pool, member in situation.all_staying():
        others.discard(member.name)
        if member.phase is MemberPhase.READY:
            for scope in ("the cluster", f"zone {member.zone}", f"pool {pool.name}"):
                health[scope].append(situation.is_healthy(member))
    for name in others:
        node = situation.nodes[name]
        for scope in ("the cluster", f"zone {labels_of(node).get(ZONE_LABEL, '')}"):
            health[scope].append(is_ready(node))
    health.pop("zone ", None)
    return {
        scope: f"{failed} of the {len(nodes)} nodes of {scope} have failed"
        for scope, nodes in health.items()
        if (failed := nodes.count(False)) > max(1, situation.policy.unhealthy_limit * len(nodes))
    }


def _obstacle(situation: Situation, pool: Pool, member: Member) -> str:
    if not pool.repair:
        return "automatic repair is off"
    if member.lost:
        return ""
    return "it is cordoned" if is_cordoned(situation.nodes.get(member.name)) else situation.data_obstacle(member)


def _remove_when_due(situation: Situation, pool: Pool, member: Member) -> None:
    history, policy = situation.history, situation.policy
    since = history.not_ready_since[member.name]
    if member.lost:
        cause, reason, due = Cause.LOST, "its machine no longer exists", since
    else:
        cause, reason = Cause.NOT_READY, f"it has not been ready since {time_text(since)}"
        due = since + policy.not_ready_time
    if history.last_repair is not None:
        due = max(due, history.last_repair + policy.repair_interval)
    if situation.now < due:
        situation.explain(pool, f"Repairing {member.name} after {time_text(due)}: {reason}.")
    else:
        history.last_repair = situation.now
        situation.remove(pool, member, cause, reason)
