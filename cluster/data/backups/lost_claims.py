"""Choose the schedule from whose backups each lost claim is restored, and say so as a problem. Pure."""

import hashlib
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from cluster.data.applications.contents import is_marked_lost
from cluster.data.applications.workloads import is_replica_claim
from cluster.data.backups.history.lines import last_reported
from cluster.data.kinds import CLAIMS, EXCLUDE, GROUP, LOST, MANAGED, RESTORES
from cluster.machinery.objects import Key, Object, annotations_of, is_being_deleted, key_of, labels_of, name_of
from cluster.problems import Problem, Ref, Severity
from cluster.shell_quoting import shell_command
from cluster.wording import printable

LABEL = f"{GROUP}/restores-lost-claims"
"""Label of the VolumeRestores that `provision` creates."""
CLAIM_LOST = "ClaimLost"


@dataclass(frozen=True, slots=True)
class RestorePlan:
    restores: list[Object]
    """The VolumeRestores to create."""
    obstacles: dict[Key, str]
    """Why each of the other claims cannot be restored."""


def plan_restores(lost: Sequence[Object], schedules: Iterable[Object], running: Iterable[Object] = ()) -> RestorePlan:
    """The claims of one backup are restored together. `running` are the VolumeRestores that have not completed."""
    lost_keys, by_key = set(map(key_of, lost)), {key_of(schedule): schedule for schedule in schedules}
    covered = {key for restore in running for key in claims_of(restore)}
    groups: defaultdict[tuple[Key, str], list[Object]] = defaultdict(list)
    obstacles = {}
    for claim in (claim for claim in lost if key_of(claim) not in covered):
        suitable = [schedule for schedule in by_key.values() if may_have(schedule, claim)]
        usable = [schedule for schedule in suitable if not _has_lost_repository(schedule, lost_keys)]
        if federated := next((s for s in suitable if labels_of(s).get(MANAGED) == "true"), None):
            why = f"a federation manages BackupSchedule {name_of(federated)}; see `federate status`"
            obstacles[key_of(claim)] = why
        elif not usable:
            obstacles[key_of(claim)] = "its repository is lost too" if suitable else "no BackupSchedule includes it"
        else:
            chosen = max(
                usable, key=lambda s: (_is_listed(s, claim), _last(s).get("sequence", 0), _last(s).get("time", ""))
            )
            # A claim that may have no backup must not hold up the others.
            groups[key_of(chosen), "" if _is_listed(chosen, claim) else name_of(claim)].append(claim)
    return RestorePlan([_restore(by_key[key], claims) for (key, _), claims in groups.items()], obstacles)


def marked_loss(claim: Object) -> str:
    """Return why the claim is marked as lost. The phase Lost does not count, because its volume may return."""
    if not is_marked_lost(claim) or is_being_deleted(claim):
        return ""
    return annotations_of(claim)[LOST].partition(":")[2].strip() or "it is marked as lost"


def is_unfinished(restore: Object) -> bool:
    """Return whether a VolumeRestore is one of lost claims, and has not completed."""
    return LABEL in labels_of(restore) and (restore.get("status") or {}).get("phase") != "Completed"


def loss_problems(
    lost: Sequence[tuple[Object, str]],
    cause: str,
    schedules: Iterable[Object],
    restores: Iterable[Object],
    cluster: str,
) -> Iterator[Problem]:
    """Yield the problem of each claim. `lost` has the claims, each with the reason why its files are lost."""
    if not lost:
        return
    obstacles = plan_restores([claim for claim, _ in lost], schedules, filter(is_unfinished, restores)).obstacles
    for claim, why in lost:
        command, key = shell_command("provision", "backup", "restore-lost", cluster), key_of(claim)
        remedy = "The command restores its last good backup, and later writes are lost. Do not delete the claim."
        if obstacle := obstacles.get(key):
            remedy = f"It cannot be restored: {obstacle}. Restore the data in another way."
            command, remedy = "", f"{remedy} To start without the data, delete the claim and its Pods."
        message = printable(f"The files of claim {key} are lost: {why}.")
        about = Ref(CLAIMS.kind, *key)
        yield Problem(CLAIM_LOST, message, command, severity=Severity.CRITICAL, about=about, cause=cause, remedy=remedy)


def unmark_command(claim: str) -> str:
    """Return the command that lets Pods use a lost claim again. `claim` is NAMESPACE/NAME."""
    namespace, _, name = claim.partition("/")
    return f"kubectl annotate pvc {name} -n {namespace} {LOST}-"


def claims_of(restore: Object) -> list[Key]:
    return [Key(key_of(restore).namespace, name) for name in restore["spec"].get("claims") or ()]


def _last(schedule: Object) -> Object:
    return last_reported(schedule.get("status") or {})


def _is_listed(schedule: Object, claim: Object) -> bool:
    return name_of(claim) in (_last(schedule).get("claims") or ())


def may_have(schedule: Object, claim: Object) -> bool:
    """Return whether the schedule covers the claim. The repository can have backups that the status lacks."""
    spec, name = schedule["spec"], name_of(claim)
    if key_of(schedule).namespace != key_of(claim).namespace or spec["repository"]["url"] == f"claim:{name}":
        return False
    if _is_listed(schedule, claim):
        return True
    names, prefixes = spec.get("claims") or (), spec.get("claimTemplates") or ()
    if names or prefixes:
        return name in names or any(is_replica_claim(name, prefix) for prefix in prefixes)
    has_selector = any((spec.get("selector") or {}).values())
    return labels_of(claim).get(EXCLUDE) != "true" and not (has_selector and _last(schedule))


def _has_lost_repository(schedule: Object, lost: Collection[Key]) -> bool:
    scheme, _, name = schedule["spec"]["repository"]["url"].partition(":")
    return scheme == "claim" and Key(key_of(schedule).namespace, name) in lost


def _restore(schedule: Object, claims: Sequence[Object]) -> Object:
    digest = hashlib.sha256(" ".join(sorted(claim["metadata"]["uid"] for claim in claims)).encode()).hexdigest()
    spec = {
        "repository": schedule["spec"]["repository"],
        "schedule": name_of(schedule),
        "claims": sorted(map(name_of, claims)),
        "stopWorkloads": True,
        **({"image": image} if (image := schedule["spec"].get("image")) else {}),
        # Another cluster may write to the same repository.
        **({"origin": origin} if (origin := (schedule.get("status") or {}).get("origin")) else {}),
    }
    metadata = {"name": f"lost-{digest[:10]}", "namespace": key_of(schedule).namespace, "labels": {LABEL: "true"}}
    return {"apiVersion": RESTORES.api_version, "kind": RESTORES.kind, "metadata": metadata, "spec": spec}
