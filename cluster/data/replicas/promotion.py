"""Decide whether a replica may take the place of a silent node, which can lose the last writes. Pure."""

import datetime as dt

from cluster.api.storage.replicas import GIVE_UP_NODE, give_up_command
from cluster.data.copies.updates import FRESH, NODE_WAIT
from cluster.data.leases import maintenance
from cluster.data.replicas.facts import Facts
from cluster.data.replicas.groups import Group
from cluster.machinery.objects import annotations_of, controller_of, name_of
from cluster.machinery.timestamps import format_time
from cluster.machinery.tolerations import OUT_OF_SERVICE

MOST_LOSS = dt.timedelta(hours=1)
"""An older replica is promoted only on request, because a backup may be newer."""


def is_requested(group: Group) -> bool:
    return any(annotations_of(claim).get(GIVE_UP_NODE) == group.node for claim in group.claims.values())


def is_begun(group: Group) -> bool:
    return any(record.term is not None and record.term.is_revoked for record in group.records.values())


def is_fenced(group: Group) -> bool:
    """Return whether the node pauses the Pods of all volumes when neither the API nor the replica's node answers."""
    terms = [record.term for record in group.records.values()]
    return all(term is not None and term.is_enforced and term.witness == group.replica for term in terms)


def is_known_off(group: Group, facts: Facts) -> bool:
    """Return whether a person has confirmed that the node is switched off."""
    host = facts.node(group.node)
    return not host.is_reachable and (host.is_out_of_service or (not host.exists and is_requested(group)))


def why_not_promote(group: Group, facts: Facts, silence: float) -> str:
    """Return why the Pods must keep waiting for their node, and what a person can do."""
    if why := _impossibility(group, facts):
        return why
    is_held = any(record.is_held for record in group.records.values())
    if is_requested(group) or (is_begun(group) and not is_held):
        return ""
    why = "The federation is starting the application in another cluster" if is_held else _doubt(group, facts, silence)
    return why and f"{why}. To continue from the replica anyway, run `{request_command(group)}`."


def request_command(group: Group) -> str:
    return give_up_command(group.key, group.node)


def _impossibility(group: Group, facts: Facts) -> str:
    if not group.replica:
        return "No other node has a complete copy."
    if why := facts.node(group.replica).why_unusable():
        return f"Node {group.replica}, which has the replica, {why}."
    if not is_requested(group) and (why := facts.obstacle(group.replica)):
        return f"The Pods cannot run on node {group.replica}, which has the replica: {why.rstrip('.')}."
    if is_fenced(group) or is_known_off(group, facts):
        return ""
    command = f"kubectl taint node {group.node} {OUT_OF_SERVICE}=:NoExecute"
    command = command if facts.node(group.node).exists else request_command(group)
    return f"Its Pods may still be running there. Once the node is switched off, run `{command}`."


def _doubt(group: Group, facts: Facts, silence: float) -> str:
    """Return why waiting is probably better than losing writes."""
    host, contact = facts.node(group.node), facts.now - dt.timedelta(seconds=silence)
    has_waited = silence >= NODE_WAIT.total_seconds()
    if not group.pods:
        return "No Pod needs the claim now"
    if not any(map(controller_of, group.pods)) and all(pod["spec"].get("nodeName") for pod in group.pods):
        return f"Pod {name_of(group.pods[0])} has no controller that would start it again"
    is_gone = host.is_out_of_service or not host.exists
    if host.is_announced and not is_gone and silence < maintenance.SECONDS:
        return f"The node has announced a reboot, and has {maintenance.SECONDS // 60} minutes to return"
    if facts.are_most_nodes_silent and not is_gone:
        return "Most nodes do not respond, so the cause is probably the network"
    if (peers := facts.peers()).ready or (peers.running and not has_waited):
        other = (*peers.ready, *peers.running)[0]
        return f"Pod {other} of the same workload still runs, and a member that goes back in time can harm a quorum"
    loss = contact - facts.complete_until if facts.complete_until else dt.timedelta.max
    if loss <= FRESH or (loss <= MOST_LOSS and (has_waited or is_gone)):
        return ""
    since = format_time(facts.complete_until) if facts.complete_until else "an unknown time"
    why = f"The replica lacks the writes after {since}"
    return f"{why}, so it waits {NODE_WAIT.seconds // 60} minutes for the node" if loss <= MOST_LOSS else why
