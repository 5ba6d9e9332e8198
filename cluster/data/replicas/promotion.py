"""Decide whether another node may take the place of one that cannot write, which can lose the last writes. Pure."""

import datetime as dt
import itertools
from collections.abc import Collection, Iterator
from typing import NamedTuple

from cluster.api.storage.replicas import GIVE_UP_NODE, WAIVE
from cluster.data.copies.updates import FRESH, NODE_WAIT
from cluster.data.leases import maintenance
from cluster.data.replicas.facts import LEASE_WAIT, Facts, Holding, lapse_of, silence_of, time_without_writes
from cluster.data.replicas.groups import Group
from cluster.data.safeguards import Proof, Safeguard
from cluster.machinery.objects import Object, annotations_of, controller_of, name_of
from cluster.machinery.timestamps import format_time
from cluster.shell_quoting import shell_command

MOST_LOSS = dt.timedelta(hours=1)
"""An older replica is promoted only on request, because a backup may be newer."""
RUNTIME_SECONDS = 90.0
"""A container runtime that is being upgraded or restarted is back sooner."""
_OPTIONS = {safeguard.option: safeguard for safeguard in Safeguard}


class Hold(NamedTuple):
    safeguard: Safeguard
    why: str
    """Sentences without the last period."""


def why_lost(group: Group, facts: Facts) -> str:
    """Return why the Pods cannot write on their node, which completes "node NAME", or ""."""
    host = facts.node(group.node)
    if not host.has_answered:
        is_silent = silence_of(group, facts) >= LEASE_WAIT or group.is_revoked or is_known_off(group, facts)
        return "does not respond" if is_silent else ""
    if host.disk_failure:
        return f"cannot write, because {host.disk_failure}"
    if min(host.unready, host.answered) >= RUNTIME_SECONDS:  # its Pods have left their Services, and cannot restart
        return "cannot run Pods, because its container runtime or its network is not ready"
    if lapse_of(group, facts) >= LEASE_WAIT:
        return "has stopped the Pods, because it reaches neither the API nor the replica's node"
    return ""


def waiver_of(claim: Object, node: str) -> set[Safeguard]:
    """Return the safeguards that the claim's annotation WAIVE waives for this node. A typo waives none."""
    named, _, text = annotations_of(claim).get(WAIVE, "").partition(":")
    options = {option.strip() for option in text.split(",")}
    return {_OPTIONS[option] for option in options} if named == node and options <= _OPTIONS.keys() else set()


def waived(group: Group, facts: Facts) -> set[Safeguard]:
    """Return the safeguards without which a person has asked to give up the group's node."""
    found = set[Safeguard]().union(*(waiver_of(claim, group.node) for claim in group.claims.values()))
    if any(annotations_of(claim).get(GIVE_UP_NODE) == group.node for claim in group.claims.values()):
        # A deleted Node cannot get the taint that says that it is switched off.
        found |= set(Safeguard) - ({Safeguard.FENCING} if facts.node(group.node).exists else set())
    return found


def request_command(
    group: Group, safeguards: Collection[Safeguard] = (Safeguard.LOSS_LIMIT, Safeguard.LAST_WRITES)
) -> str:
    waiver = f"{WAIVE}={group.node}:{','.join(each.option for each in Safeguard if each in safeguards)}"
    return shell_command("kubectl", "annotate", "--overwrite", "pvc", "-n", *group.key, waiver)


def is_fenced(group: Group) -> bool:
    """Return whether the node pauses the Pods of all volumes when neither the API nor the replica's node answers."""
    terms = [record.term for record in group.records.values()]
    return all(term is not None and term.is_enforced and term.witness == group.replica for term in terms)


def is_known_off(group: Group, facts: Facts) -> bool:
    """Return whether a person has confirmed that the node is switched off."""
    host = facts.node(group.node)
    return not host.is_reachable and (host.is_out_of_service or Safeguard.FENCING in waived(group, facts))


def proof_for(group: Group, facts: Facts, successor: str) -> Proof | None:
    """Return how a promotion could rule out that both nodes write. Only the witness can tell that a lease has ended."""
    if successor == group.replica and is_fenced(group):
        return Proof.LEASE_ENDED
    return Proof.WAIVED if is_known_off(group, facts) else None


def has_replica(group: Group, facts: Facts) -> bool:
    return bool(group.replica) and facts.node(group.replica).exists


def successor_of(group: Group, facts: Facts) -> str:
    """
    Return the node with the newest files, or "".

    Nothing takes the place of a replica whose node is only down, because its newer copy would be overwritten later.
    """
    if has_replica(group, facts):
        return group.replica
    others = (node for node in facts.holdings if node != group.node)
    return max(others, key=lambda node: facts.holdings[node].time, default="")


def why_not_promote(group: Group, facts: Facts, *, is_lost: bool) -> str:
    """Return why the Pods must keep waiting for their node, and what a person can do."""
    if not (successor := successor_of(group, facts)):
        return _without_successor(group, facts)
    if not (node := facts.node(successor)).is_up:
        what = "the replica" if successor == group.replica else "older files"
        why = f"Node {successor}, which has {what}, {node.why_unusable()}. Bring one of the two nodes back."
        return f"{why} {_advice_for_both(group, facts, successor)}"
    holds, accepted = list(_holds(group, facts, successor, is_lost=is_lost)), waived(group, facts)
    if not (left := [hold for hold in holds if hold.safeguard not in accepted or hold.safeguard is Safeguard.FENCING]):
        return ""
    reasons = " ".join(f"{hold.why}." for hold in left)
    if node.is_cordoned and left[0].safeguard is Safeguard.STANDBY_CHECKS:
        return f"{reasons} Run `{shell_command('kubectl', 'uncordon', successor)}`."
    is_unfenced = left[-1].safeguard is Safeguard.FENCING
    how = f"switch off node {group.node}, and then run" if is_unfenced else "run"
    command = request_command(group, {hold.safeguard for hold in holds})
    return f"{reasons} To continue on node {successor} anyway, {how} `{command}`."


def _without_successor(group: Group, facts: Facts) -> str:
    silent = [node for node in group.others if not facts.node(node).has_answered]
    others = f" Node {' or '.join(silent)} may have older files, but does not respond." if silent else ""
    command = _restore_command(facts, group.node)
    return f"No other node has a complete copy.{others} If the files are lost for good, run `{command}`."


def _advice_for_both(group: Group, facts: Facts, successor: str) -> str:
    """A node that still shows signs of life can be repaired, and `restore-lost` would refuse to give it up."""
    node = facts.node(successor)
    if node.has_heartbeat or (node.is_reachable and not node.disk_failure):
        return f"`{shell_command('provision', 'status', facts.cluster)}` shows what to repair."
    return f"If the files on both are lost for good, run `{_restore_command(facts, group.node, successor)}`."


def _restore_command(facts: Facts, *nodes: str) -> str:
    options = (("--lost-disk" if facts.node(node).has_answered else "--dead", node) for node in nodes)
    return shell_command("provision", "backup", "restore-lost", facts.cluster, *itertools.chain(*options))


def _holds(group: Group, facts: Facts, successor: str, *, is_lost: bool) -> Iterator[Hold]:
    if why := _why_pods_cannot_follow(group, facts, successor):
        yield Hold(Safeguard.STANDBY_CHECKS, why)
    if successor != group.replica:
        offers = (_describe(node, holding) for node, holding in sorted(facts.holdings.items()))
        yield Hold(Safeguard.LOSS_LIMIT, ". ".join(("No node has a current replica", *offers)))
    elif any(record.is_held for record in group.records.values()):
        yield Hold(Safeguard.LOSS_LIMIT, "The federation is starting the application in another cluster")
    elif not group.is_revoked and (why := _doubt(group, facts)):
        yield Hold(Safeguard.LOSS_LIMIT, why)
    if not (is_lost or group.is_revoked):
        yield Hold(Safeguard.LAST_WRITES, "Its last writes would stay behind")
    if proof_for(group, facts, successor) is None:
        yield Hold(Safeguard.FENCING, f"The Pods may still be running on node {group.node}")


def _describe(node: str, holding: Holding) -> str:
    time = format_time(holding.time)
    what = f"the files with which it was given up after {time}" if holding.is_own else f"a copy from {time}"
    return f"Node {node} has {what}, without the later writes"


def _why_pods_cannot_follow(group: Group, facts: Facts, successor: str) -> str:
    """If they can run on any other node, the volume moves on to that after its promotion."""
    why = "it is cordoned" if facts.node(successor).is_cordoned else facts.obstacle(successor)
    others = (node.name for node in facts.nodes() if node.is_usable and node.name not in (group.node, successor))
    if not why or any(not facts.obstacle(node) for node in others):
        return ""
    return f"The Pods cannot run on node {successor}, which has a copy of the files: {why.rstrip('.')}"


def _doubt(group: Group, facts: Facts) -> str:
    """Return why waiting is probably better than losing writes."""
    host = facts.node(group.node)
    waited = max(silence_of(group, facts), lapse_of(group, facts), host.failed, host.unready)
    has_waited = waited >= NODE_WAIT.total_seconds()
    if not group.pods:
        return "No Pod needs the claim now"
    if not any(map(controller_of, group.pods)) and all(pod["spec"].get("nodeName") for pod in group.pods):
        return f"Pod {name_of(group.pods[0])} has no controller that would start it again"
    is_gone = host.is_out_of_service or not host.exists
    if host.is_announced and not (is_gone or host.disk_failure) and waited < maintenance.SECONDS:
        return f"The node has announced a reboot, and has {maintenance.SECONDS // 60} minutes to return"
    if facts.are_most_nodes_silent and not is_gone:
        return "Most nodes do not respond, so the cause is probably the network"
    if (peers := facts.peers()).ready or (peers.running and not has_waited):
        other = (*peers.ready, *peers.running)[0]
        return f"Pod {other} of the same workload still runs, and a member that goes back in time can harm a quorum"
    last_write = facts.now - dt.timedelta(seconds=time_without_writes(group, facts))
    loss = last_write - facts.complete_until if facts.complete_until else dt.timedelta.max
    if loss <= FRESH or (loss <= MOST_LOSS and (has_waited or is_gone)):
        return ""
    since = format_time(facts.complete_until) if facts.complete_until else "an unknown time"
    why = f"The replica lacks the writes after {since}"
    return f"{why}, so it waits {NODE_WAIT.seconds // 60} minutes for the node" if loss <= MOST_LOSS else why
