"""What the problems of a cluster's list mean to `provision status`, and the IDs that acknowledge them. Pure."""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from cluster.problems import Problem, Ref, Severity

_BY_REASON = {
    "BackupMayNotRestore": "omissions.{object}",
    "BackupRetentionUndecided": "retention.{object}",
    "BackupsDestructible": "bucket.{object}",
    "BackupSuspended": "suspended.{object}",
    "ClaimMayLackWrites": "missing-writes.{object}",
    "CopyHeld": "held.{object}",
    "LocalClaimAtRisk": "{cause}.{object}",
    "LocalStorageAtRisk": "{cause}.{object}",
    "MaintenanceIncomplete": "maintenance",
    "ReplicatedClaimAtRisk": "{cause}.{object}",
    "SecurityFixesMissing": "security-fixes",
}
_BY_CAUSE = {"DeniedByAnnotation": "denied-{kind}.{object}", "PodSecurity": "pod-security.{namespace}"}
"""These and the IDs above are in the acknowledgments that operators have stored, so they must not change."""


def finding_of(problem: Problem) -> str:
    """Return the ID, or "" for a critical problem, which cannot be acknowledged."""
    if problem.severity is Severity.CRITICAL:
        return ""
    if problem.command.startswith("provision certs rotate-ca "):
        return "ca-expiry"
    about = problem.about or Ref("")
    names = (about.name,) if about.kind == "Namespace" else (about.namespace, about.name)
    pattern = _BY_REASON.get(problem.reason) or _BY_CAUSE.get(problem.cause) or "{reason}.{object}"
    words = {"reason": problem.reason, "cause": problem.cause, "kind": about.kind.lower(), "namespace": about.namespace}
    return pattern.format(object=".".join(filter(None, names)), **words).rstrip(".")


def with_acknowledgments(problems: Iterable[Problem], days: Mapping[str, str]) -> list[Problem]:
    """Return the problems with the acknowledgments of the cluster's state, which has the last day of each ID."""
    return [replace(each, acknowledged=max(each.acknowledged, days.get(finding_of(each), ""))) for each in problems]


def is_namespaced(problem: Problem) -> bool:
    return bool(problem.about and problem.about.namespace)


def affects_hosts(problem: Problem) -> bool:
    """Return whether it is a critical problem of a host or of the control plane."""
    return problem.severity is Severity.CRITICAL and problem.about is not None and not is_namespaced(problem)


def needs_attention(problem: Problem) -> bool:
    return problem.severity is not Severity.INFO and not (problem.acknowledged or problem.is_explained)
