"""
Builds a Cluster's status from the member's health and facts. Pure.

The conditions are Ready and Offline, as in Federation v1, and Isolated when the federation considers itself cut off.
"""

from collections.abc import Iterable

from cluster.machinery.objects import Object, condition_of, name_of
from cluster.net.connection_errors import EXPIRED_CERTIFICATE
from cluster.problems import Problem
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.agents import is_pull
from federation.membership.health import (
    CERTIFICATE_REJECTED,
    CREDENTIALS_MISSING,
    CREDENTIALS_REJECTED,
    LOCKED_OUT,
    PENDING,
    READY,
    SUSPECT,
    Health,
)

_READY = {
    PENDING: ("Unknown", "NotProbedYet"),
    READY: ("True", "ClusterReady"),
    SUSPECT: ("Unknown", "ProbesMissed"),
}
_UNREACHABLE = ("False", "ClusterNotReachable")
KEPT_OUTAGES = 5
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
    outage_start: str = "",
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
        outage_start: since when the member has not been Ready, if an administrator has confirmed that outage.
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
        is_specific = condition["type"] == "Isolated" or condition["reason"] == CERTIFICATE_REJECTED
        if same and old.get("reason") == condition["reason"] and not is_specific:
            # Keep the first message. Later probe failures add nothing and would cause a write every two seconds.
            condition["message"] = old.get("message", condition["message"])
    if outage_start and gone:
        ready["lastTransitionTime"] = outage_start  # the confirmation refers to it
    managed = OWN_CONDITIONS | {entry["type"] for entry in wanted}
    wanted += [entry for entry in before.get("conditions") or () if entry["type"] not in managed]
    result = {**before, **(facts or {}), "phase": health.phase, "conditions": wanted}
    if not gone and (lost := known.get("Ready", {})).get("status") == "False" and "lastTransitionTime" in lost:
        outage = {"startTime": lost["lastTransitionTime"], "endTime": now}
        result["outages"] = [*(before.get("outages") or ()), outage][-KEPT_OUTAGES:]
    return result


def is_locked_out(cluster: Object) -> bool:
    """Return whether a server answers for the member, but the federation cannot use it and has not given it up."""
    return condition_of(cluster, "Ready").get("reason") in LOCKED_OUT and cluster["status"].get("phase") == SUSPECT


def credential_problem(cluster: Object) -> Problem | None:
    """Return the problem of a member that the federation cannot log in to, which says nothing about its health."""
    name, ready = name_of(cluster), condition_of(cluster, "Ready")
    if ready.get("reason") != CREDENTIALS_MISSING and not is_locked_out(cluster):
        return None
    message = f"the federation cannot log in to {name}: {ready.get('message')}"
    command = f"federate join {name} --kubeconfig FILE"
    if EXPIRED_CERTIFICATE in message:  # joining would fail too
        message += "; check the clocks, and renew the certificates"
        command = "" if cluster["status"].get("upstream") else f"provision certs rotate {name}"
    elif is_pull(cluster) and ready["reason"] == CREDENTIALS_REJECTED:
        message += "; restore the agent's ServiceAccount and its role, and then restart the agent"
        command += " --pull"
    elif is_pull(cluster):  # a Pod gets its CA and its token from the kubelet
        message += "; if the agent runs with --kubeconfig, update that file instead"
        command = f"kubectl --kubeconfig FILE -n {SYSTEM_NAMESPACE} rollout restart deployment federation-agent"
    if is_locked_out(cluster):
        message += f". Nothing fails over. If {name} is lost and another server answers at its address, "
        message += f"run `federate confirm-lost {name}`"
    return Problem(ready["reason"], message, command)


def _condition(kind: str, status: str, reason: str, message: str) -> Object:
    return {"type": kind, "status": status, "reason": reason, "message": message}
