"""
Builds a Cluster's status from the member's health and facts. Pure.

The conditions are Ready and Offline, as in Federation v1, and Isolated when the federation considers itself cut off.
"""

from collections.abc import Iterable

from cluster.machinery.objects import Object, name_of
from cluster.problems import Problem
from federation.membership.health import CREDENTIALS_MISSING, CREDENTIALS_REJECTED, PENDING, READY, SUSPECT, Health

_READY = {
    PENDING: ("Unknown", "NotProbedYet"),
    READY: ("True", "ClusterReady"),
    SUSPECT: ("Unknown", "ProbesMissed"),
}
_UNREACHABLE = ("False", "ClusterNotReachable")
OWN_CONDITIONS = frozenset({"Ready", "Offline", "Isolated", "DeletionsWait"})
"""Condition types that the federation manages. Other conditions are preserved."""
ISOLATED = (
    "half of the members, or the last reachable one, became unreachable together: "
    "the federation assumes that it is isolated and suspends failover"
)


def status_of(
    before: Object,
    health: Health,
    facts: Object | None,
    now: str,
    *,
    isolated: bool,
    offline_since: str = "",
    missing_evidence: str = "",
    more: Iterable[Object] = (),
) -> Object:
    """
    Return the desired status.

    Args:
        before: the current status; unchanged conditions keep their transition times.
        facts: newly collected facts; None keeps the previous ones.
        now: RFC 3339.
        isolated: the federation considers itself cut off from this member and others.
        offline_since: when a member that becomes Offline did so, if that was before `now`.
        missing_evidence: why the federation cannot rule out its isolation.
        more: additional conditions, without times.
    """
    status, reason = _READY.get(health.phase, _UNREACHABLE)
    reason, why = (reason, "") if status == "True" else (health.reason or reason, health.message)
    ready = _condition("Ready", status, reason, why or "GET /readyz succeeded")
    gone = status == "False"
    offline = _condition("Offline", "True" if gone else "False", reason, why or "the member is reachable")
    wanted = [ready, offline]
    if isolated:
        message = f"{ISOLATED}, because {missing_evidence}" if missing_evidence else ISOLATED
        wanted.append(_condition("Isolated", "True", "MembersLostAtOnce", message))
    wanted += [dict(entry) for entry in more]
    known = {entry["type"]: entry for entry in before.get("conditions") or ()}
    for condition in wanted:
        old = known.get(condition["type"], {})
        same = old.get("status") == condition["status"]
        began = offline_since if offline_since and gone and condition is offline else now
        condition["lastTransitionTime"] = old.get("lastTransitionTime", now) if same else began
        if same and old.get("reason") == condition["reason"] and condition["type"] != "Isolated":
            # Keep the first message. Later probe failures add nothing and would cause a write every two seconds.
            condition["message"] = old.get("message", condition["message"])
    managed = OWN_CONDITIONS | {entry["type"] for entry in wanted}
    wanted += [entry for entry in before.get("conditions") or () if entry["type"] not in managed]
    return {**before, **(facts or {}), "phase": health.phase, "conditions": wanted}


def credential_problem(cluster: Object) -> Problem | None:
    """Return the problem of a member that the federation cannot log in to, which says nothing about its health."""
    name = name_of(cluster)
    for condition in (cluster.get("status") or {}).get("conditions") or ():
        if condition["type"] == "Ready" and condition.get("reason") in (CREDENTIALS_MISSING, CREDENTIALS_REJECTED):
            message = f"the federation cannot log in to {name}: {condition.get('message')}"
            return Problem(condition["reason"], message, f"federate join {name} --kubeconfig FILE")
    return None


def _condition(kind: str, status: str, reason: str, message: str) -> Object:
    return {"type": kind, "status": status, "reason": reason, "message": message}
