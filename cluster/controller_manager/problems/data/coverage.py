"""Finds the namespaces with data that no BackupSchedule covers. Pure."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from cluster.controller_manager.problems.data.claims import KINDS, bound_claims
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.data.backups.lost_claims import may_have
from cluster.data.kinds import EXCLUDE, MANAGED, REPLACED, SCHEDULES
from cluster.machinery.objects import Object, annotations_of, is_being_deleted, key_of, labels_of, name_of
from cluster.problems import Problem, Ref
from cluster.shell_quoting import shell_command

_GRACE, _DELAY = 30.0, 6 * 3600.0
"""Installing an application sends nothing, if it gets its schedule on the same day."""
_NAMED = 10


def _find(observed: Observed) -> Iterator[Problem]:
    uncovered: dict[str, list[Object]] = defaultdict(list)
    for claim, _ in observed.shared(bound_claims):
        namespace = key_of(claim).namespace
        if labels_of(claim).get(EXCLUDE) != "true" and not _is_covered(claim, observed.all(SCHEDULES, namespace)):
            uncovered[namespace].append(claim)
    return (_problem(observed, namespace, claims) for namespace, claims in uncovered.items())


def _is_covered(claim: Object, schedules: Sequence[Object]) -> bool:
    """A suspended schedule has its own problem, and a claim with a repository needs no backup of its own."""
    return any(
        may_have(each, claim) or each["spec"]["repository"]["url"] == f"claim:{name_of(claim)}"
        for each in schedules
        if not is_being_deleted(each) and REPLACED not in annotations_of(each)
    )


def _problem(observed: Observed, namespace: str, claims: Sequence[Object]) -> Problem:
    names, taken = sorted(map(name_of, claims)), set(map(name_of, observed.all(SCHEDULES, namespace)))
    listed = ", ".join(names[:_NAMED]) + (" and more" if names[_NAMED:] else "")
    remedy = (
        "Set RESTIC_REPOSITORY to s3:https://HOST/BUCKET/PREFIX, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to the "
        "bucket's keys, and RESTIC_PASSWORD_FILE to a file with a new password. The command then backs up the "
        "namespace every night."
    )
    command = _schedule_command(observed.name, namespace, taken)
    if any(MANAGED in labels_of(claim) for claim in claims):
        remedy, command = "A federation has placed the application, so protect it with `federate protect`.", ""
    return Problem(
        "NoBackup",
        f"Namespace {namespace} has no backup of {'claims' if names[1:] else 'claim'} {listed}.",
        command,
        about=Ref("Namespace", namespace, namespace),
        cause="NotSelected" if taken else "NoSchedule",
        grace=_GRACE,
        delay=_DELAY,
        remedy=f"{remedy} Label a claim that needs no backup, or is a block device, with {EXCLUDE}=true.",
    )


def _schedule_command(cluster: str, namespace: str, taken: set[str]) -> str:
    """Return the command for a new schedule. With the name of an existing one, it would replace that."""
    free = next(name for name in ("backup", *(f"backup-{n + 2}" for n in range(len(taken)))) if name not in taken)
    words = [
        "provision",
        "backup",
        "schedule",
        cluster,
        "--namespace",
        namespace,
        "--name",
        free,
        "--cron",
        "0 2 * * *",
    ]
    return shell_command(*words, "--keep-daily", 7, "--keep-monthly", 6) + ' --repository "${RESTIC_REPOSITORY:?}"'


CHECK = Check("claims without a backup", (*KINDS, SCHEDULES), _find)
