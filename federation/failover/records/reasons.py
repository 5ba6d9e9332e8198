"""The reasons of holds and warnings. docs/reference/failover-reasons.md is generated from them. Pure."""

from enum import StrEnum
from typing import Self

from cluster.problems import Problem


class Reason(StrEnum):
    """The order is that of importance: the status shows the first reason that applies."""

    meaning: str

    def __new__(cls, value: str, meaning: str) -> Self:
        reason = str.__new__(cls, value)
        reason._value_, reason.meaning = value, meaning
        return reason

    CONTROLLER_SILENT = "ControllerSilent", "The federation's controller manager is stopped, hangs or is starting."
    SPEC_NOT_APPLIED = "SpecNotApplied", "The spec of the ProtectedApplication is new, or cannot be applied."
    DATA_LOCATION_UNKNOWN = "DataLocationUnknown", "The federation's restored store does not show where the data is."
    SEVERAL_COPIES = "SeveralCopies", "The application's workloads have claims in several clusters."
    GROUP_INCOMPLETE = "GroupIncomplete", "A namespace that the policy names in its group does not belong to it."
    GROUP_SPLIT = "GroupSplit", "The namespaces of a group are in different clusters."
    NO_CLUSTER = "NoCluster", "No cluster can take the application for its first start."
    BACKUPS_EXIST = "BackupsExist", "The repository has backups, so the application does not start empty."
    REPOSITORY_NOT_READ = "RepositoryNotRead", "The first start waits, because the repository cannot be read."
    READING_REPOSITORY = "ReadingRepository", "The first start waits until a cluster has read the repository."
    MOVE_UNFINISHED = "MoveUnfinished", "An unfinished move of an earlier release pauses the failover."
    MOVE_STUCK = "MoveStuck", "A move has stopped the application, and can neither start it nor go back by itself."
    CANNOT_LOG_IN = "CannotLogIn", "Credentials or a certificate lock the federation out of the cluster with the data."
    DATA_DELETED = "DataDeleted", "The last backup has only claims that a user has deleted, so no failover begins."
    FAILOVER_SUSPENDED = "FailoverSuspended", "A ClusterRemedy suspends the failover."
    FEDERATION_ISOLATED = "FederationIsolated", "The federation assumes that it has lost its own connection."
    SOURCE_SILENT = "SourceSilent", "The cluster with the data is unreachable, and the policy still tolerates that."
    SOURCE_UNDECIDED = "SourceUndecided", "It is not yet known whether the cluster with the data is lost."
    MAINTENANCE = "Maintenance", "Maintenance of the cluster was announced. A failover waits until that expires."
    NODE_LOST = "NodeLost", "A node that the application needs is not ready. The failover waits for it for a while."
    APPLICATION_ANSWERS = "ApplicationAnswers", "The application still answers its probes, so it is not replaced."
    CLAIMS_RESTORING = "ClaimsRestoring", "A VolumeRestore in the member is writing to a claim."
    CLAIMS_CHANGED = "ClaimsChanged", "A claim was lost, replaced or emptied."
    APPLICATION_DOWN = "ApplicationDown", "A workload has no ready Pod."
    STARTING = "Starting", "The data is in place, and the operation waits for the application to be ready."
    NOT_APPLIED = "NotApplied", "The cluster with the data has a conflict about an object, or has not accepted it."
    NOT_FEDERATED = "NotFederated", "A workload with claims runs in a protected namespace, but only its member has it."
    RUNS_ELSEWHERE = "RunsElsewhere", "A workload with claims also runs in another cluster."
    CANNOT_FENCE = "CannotFence", "The federation could not prove that the cluster has stopped the application."
    NOT_FENCED = "NotFenced", "The cluster's lease is not revoked or has not ended, so the application may run there."
    LOSES_MORE = "LosesMore", "The failover would lose more than it has to, or than is accepted, and waits first."
    ON_ONLY_MASTER = "OnOnlyMaster", "It needs the only master, whose loss would look like an outage of the API."
    NO_STANDBY = "NoStandby", "No other cluster can take the application."
    STANDBY_LACKS_SECRET = "StandbyLacksSecret", "A standby lacks the repository's Secret."
    STANDBY_LACKS_STORAGE_CLASS = "StandbyLacksStorageClass", "A standby lacks the StorageClass of a claim."
    STANDBY_LACKS_OBJECT = "StandbyLacksObject", "A standby lacks a Secret or a ConfigMap that the Pods need."
    STANDBY_CANNOT_START = "StandbyCannotStart", "A standby would refuse a workload, its Pods or a claim."
    STANDBY_REFUSES = "StandbyRefuses", "A standby would refuse another object. A failover still takes place."
    CLAIM_IN_USE = "ClaimInUse", "A Pod in a standby uses a claim that a failover has to replace."
    CANNOT_SCHEDULE = "CannotSchedule", "A standby's nodes could not run the Pods, alone or with the site's others."
    STANDBY_CANNOT_RESTORE = "StandbyCannotRestore", "A standby cannot read the application's backups."
    USES_OTHER_NAMESPACE = "UsesOtherNamespace", "A workload uses a Service that would not fail over with it."
    LOCAL_REPOSITORY = "LocalRepository", "The repository is in a claim, which no other cluster can read."
    SCHEDULE_SUSPENDED = "ScheduleSuspended", "The BackupSchedule is suspended."
    BACKUP_FAILED = "BackupFailed", "The last backup has failed."
    REPOSITORY_DAMAGED = "RepositoryDamaged", "The check of the repository has found missing data."
    SUPERSEDED = "Superseded", "The repository has backups of later data than the federation knows."
    AMBIGUOUS = "Ambiguous", "The repository does not show which of its backups are current."
    NO_BACKUP = "NoBackup", "The current data has no backup."
    CLAIMS_NOT_BACKED_UP = "ClaimsNotBackedUp", "The backup or the copy lacks a claim."
    BACKUP_TOO_OLD = "BackupTooOld", "The backup or the copy is older than `maxAgeSeconds`."
    LOSS_NOT_ACCEPTED = "LossNotAccepted", "A failover would lose more than `objectives.lossSeconds`."
    BACKUP_DAMAGED = "Damaged", "A backup is damaged, so a failover takes an older one."
    BACKUP_OUTDATED = "Outdated", "The repository lacks the last backup that the cluster has reported."
    CANNOT_STOP = "CannotStop", "Pods that use the claims are not federated, or no KindRule names their replicas."
    NO_FINAL_BACKUP = "NoFinalBackup", "The cluster runs a release that cannot take a last backup."
    RESTORE_FAILED = "RestoreFailed", "The restore fails, and is repeated."
    COPY_UNUSABLE = "CopyUnusable", "The application could not start from the warm standby's copy."
    REPLICA_NOT_READY = "ReplicaNotReady", "A replica cannot be promoted."
    REPLICA_TOO_OLD = "ReplicaTooOld", "A replica was last fresh longer ago than `maxAgeSeconds`."
    DRILL_FAILED = "DrillFailed", "A standby's last drill has failed."
    GROUP_AT_RISK = "GroupAtRisk", "Another namespace of the group could not fail over, or not to the same cluster."
    GROUP_WAITS = "GroupWaits", "The operation waits until the other namespaces of the group can switch too."
    CLAIMS_NOT_READ = "ClaimsNotRead", "The federation has not yet read the application in its cluster."
    READING_CLAIMS = "ReadingClaims", "The operation waits for the federation to read the application."
    STANDBY_NOT_CHECKED = "StandbyNotChecked", "The federation has not checked a standby, or got no answer."
    NOT_CHECKED = "NotChecked", "An earlier release wrote the Placement, and the federation has not updated it yet."
    OPERATION_FAILED = "OperationFailed", "The last DataOperation was rejected or has failed."
    CLAIM_LOOKS_EMPTIED = "ClaimLooksEmptied", "A claim seems to have lost its files, and no backup has judged it yet."
    NODE_MISSING = "NodeMissing", "A node with claims is not ready, and the application runs without it."
    INVALID_ANNOTATION = "InvalidAnnotation", "An annotation of a workload is invalid, and has no effect."
    FENCING_AT_RISK = "FencingAtRisk", "The nodes could not keep or enforce the lease if one more part failed."
    RUNS_IN_STANDBY = "RunsInStandby", "A workload uses the application, but also runs in a standby."
    NOT_READY = "NotReady", "Some Pods of a workload are not ready."
    STANDBY_COLD = "StandbyCold", "No standby has a copy, so a failover restores a backup."
    STANDBY_BEHIND = "StandbyBehind", "The warm standby's copy is not updated."
    IMAGE_NOT_PULLED = "ImageNotPulled", "The warm standby lacks an image, so a failover depends on its registry."
    REPLICA_NOT_FRESH = "ReplicaNotFresh", "A replica lags behind."
    LIVE_BACKUPS = "LiveBackups", "A database may not start from a backup with the consistency Live."
    CLAIMS_NOT_CHECKED = "ClaimsNotChecked", "The federation cannot read the application in its cluster."
    REPOSITORY_NOT_CHECKED = "RepositoryNotChecked", "A standby has not tried to open the repository."
    OUTDATED_MEMBER = "OutdatedMember", "A member or its agent runs an earlier release, and lacks a feature."
    OTHER_CLAIMS = "OtherClaims", "The namespace has claims that no application's backups include."
    UNKNOWN_CLAIMS = "UnknownClaims", "No claim of an operator was found, so all that the schedule selects count."
    LOCAL_SECRETS = "LocalSecrets", "The Pods use Secrets that a standby does not get."
    OBJECTS_NOT_READ = "ObjectsNotRead", "The last backup could not read an API, and lacks its current objects."
    HOOKS_NOT_RUN = "HooksNotRun", "A Pod declares a hook that is not run, and the schedule names no consistency."
    BACKUPS_DESTRUCTIBLE = "BackupsDestructible", "The repository's keys can destroy the backups, or that is unknown."
    RETENTION_UNDECIDED = "RetentionUndecided", "Backups from before a move or a failover are kept until you decide."
    CLOCK_AHEAD = "ClockAhead", "The clock of the cluster with the data is ahead."
    NOT_ELIGIBLE = "NotEligible", "The policy no longer allows the cluster with the data."
    NOT_PREFERRED = "NotPreferred", "The data is not in the policy's first group of clusters."
    DELETION_NOT_KEPT = "DeletionNotKept", "The policy lacks `keepDeletedSeconds`, so a deletion cannot be undone."


BRIEF = (
    Reason.READING_REPOSITORY,
    Reason.READING_CLAIMS,
    Reason.SOURCE_UNDECIDED,
    Reason.STANDBY_NOT_CHECKED,
    Reason.GROUP_WAITS,
)
"""Waits that end within seconds, or whose cause another namespace shows."""
_IMPORTANCE: dict[str, int] = {reason: index for index, reason in enumerate(Reason)}


def importance(reason: str) -> int:
    """Lower is more important. A reason of another release comes last."""
    return _IMPORTANCE.get(reason, len(_IMPORTANCE))


def needs_person(hold: Problem) -> bool:
    """Return False for a wait that ends by itself."""
    return not (hold.until or hold.reason in BRIEF or (hold.reason == Reason.NOT_FENCED and not hold.command))
