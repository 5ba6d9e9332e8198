"""
An eviction ends only when the Pod's last writes are on another node, so a drained node can be switched off. Pure.

The kubelet keeps the ended Pod for a limited time, and the controller deletes it as soon as waiting no longer helps. No
finalizer is involved, so a forced deletion works as always, and nothing stays behind after a rollback.
"""

import datetime as dt

from cluster.api.storage.replicas import OUTDATED, Reason
from cluster.data.replicas.condition import COPY
from cluster.data.replicas.decision import Action, Decision
from cluster.data.replicas.facts import Facts
from cluster.data.replicas.groups import Group
from cluster.machinery.objects import Object, is_being_deleted

_RETRY = dt.timedelta(seconds=30)
"""How long failing copies may hold up an eviction."""


def are_writes_copied(pod: Object, group: Group, facts: Facts) -> bool:
    if pod["spec"].get("nodeName") != group.node:
        return True
    return facts.complete_until is not None and facts.complete_until >= facts.evicted[pod["metadata"]["uid"]]


def must_stay(pod: Object, group: Group, facts: Facts, decision: Decision) -> bool:
    """Return whether an evicted Pod that has ended must not be deleted yet."""
    host, waited = facts.node(group.node), facts.now - facts.evicted[pod["metadata"]["uid"]]
    is_unwanted = all(map(is_being_deleted, group.claims.values()))
    if pod["spec"].get("nodeName") != group.node or is_unwanted or (COPY in facts.errors and waited >= _RETRY):
        return False
    if decision.action in (Action.SWITCH, Action.PROMOTE):
        return True
    if decision.condition and decision.condition[0] is Reason.WAITING_FOR_NODE:
        return False  # a promotion may be waiting for the Pod's successor
    if are_writes_copied(pod, group, facts) or not (decision.target and facts.node(decision.target).is_up):
        return False
    # On a node that stays in use, the Pod's successor must not wait for a first copy.
    return host.is_cordoned or (facts.complete_until is not None and facts.now - facts.complete_until <= OUTDATED)
