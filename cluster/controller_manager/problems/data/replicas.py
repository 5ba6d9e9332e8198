"""Finds the replicated claims that are unavailable, would not survive their nodes, or may lack writes. Pure."""

from collections.abc import Iterator

from cluster.api.problems.records import ref_of
from cluster.api.storage.replicas import MISSING_WRITES, Reason, is_replicated
from cluster.controller_manager.problems.data.claims import KINDS, bound_claims, describe_command, if_down, node_of
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.data.kinds import RETAINED
from cluster.data.replicas.loss_notes import entries_of
from cluster.data.replicas.survival import NOT_CHECKED, WAIT_SECONDS, WAITS, Verdict, verdict_of
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time
from cluster.problems import Problem, Ref, Severity
from cluster.shell_quoting import shell_command

_RISK_SECONDS = 900.0
"""A reboot or a first copy usually takes less."""
_RESUME_SECONDS = 30.0
"""A new leader of the controller managers renews the conditions sooner."""
_REMEDIES: dict[str, str] = {
    Reason.NO_OTHER_NODE: "Add or uncordon a node, or free space on one.",
    Reason.REPLICA_UNAVAILABLE: "Bring the replica's node back, or add a node.",
    Reason.REPLICA_OUTDATED: "Correct the error, and check the space on both nodes.",
    Reason.POD_CANNOT_MOVE: "Make room on the replica's node, relax the Pods' affinity, or give them a controller.",
    Reason.IMAGE_MISSING: "Check the registry and the pull Secret, or import the image on the replica's node.",
    Reason.CANNOT_FENCE: "Upgrade the node, and check its service lease-guard.",
    Reason.WAITS_FOR_PEERS: "If the Pods replicate their data themselves, acknowledge this, or use the class instant.",
    NOT_CHECKED: "Look for volume-replicas in `journalctl -u kube-controller-manager` on the masters.",
}
"""The messages of the other reasons say what to do, or only time helps."""


def _find(observed: Observed) -> Iterator[Problem]:
    for claim, volume in observed.shared(bound_claims):
        if is_replicated(volume):
            verdict = verdict_of(claim, volume, observed.now)
            if verdict.is_down:
                yield _unavailable(claim, verdict, if_down(observed, node_of(observed, volume)))
            elif not verdict.survives:
                yield _at_risk(claim, verdict)
            yield from _missing_writes(claim, verdict)


def _unavailable(claim: Object, verdict: Verdict, node: Ref | None) -> Problem:
    """The message says how to continue without the node. That loses writes, so it is not the command."""
    return Problem(
        WAITS,
        f"Claim {verdict.key} is unavailable. {verdict.message}",
        describe_command(claim),
        about=ref_of(claim),
        cause=verdict.reason,
        caused_by=node,
        severity=Severity.CRITICAL,
        delay=WAIT_SECONDS,
    )


def _at_risk(claim: Object, verdict: Verdict) -> Problem:
    is_unknown = verdict.reason == NOT_CHECKED
    return Problem(
        "ReplicatedClaimAtRisk",
        f"Claim {verdict.key} {'may' if is_unknown else 'would'} not survive its node. {verdict.message}",
        describe_command(claim),
        about=ref_of(claim),
        cause=verdict.reason,
        severity=Severity.CRITICAL if is_unknown else Severity.WARNING,
        since=format_time(verdict.since) if not is_unknown else "",
        grace=_RESUME_SECONDS if is_unknown else _RISK_SECONDS,
        remedy=_REMEDIES.get(verdict.reason, ""),
    )


def _missing_writes(claim: Object, verdict: Verdict) -> Iterator[Problem]:
    """Yield one problem for each promotion. It stays the same when the comparison of the files changes its text."""
    namespace, name = verdict.key
    forget = shell_command("kubectl", "annotate", "pvc", "-n", namespace, name, f"{MISSING_WRITES}-")
    for number, entry in enumerate(entries_of(verdict.missing_writes), 1):
        yield Problem(
            "ClaimMayLackWrites",
            f"Claim {verdict.key}: {entry}",
            shell_command("kubectl", "get", "pvc", "-n", namespace, "-l", f"{RETAINED}=true"),
            about=ref_of(claim),
            occurrence=str(number),
            cause="Promoted",
            remedy="When the former node returns, writes that only it has become a retained claim, which the command "
            "lists. Mount that in a Pod, and copy what you need. The application may have used the same IDs again. "
            f"Afterwards, or if the node has left the cluster, end this problem with `{forget}`.",
        )


CHECK = Check("replicated claims", KINDS, _find)
