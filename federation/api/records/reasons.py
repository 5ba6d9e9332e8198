"""The reasons of holds and warnings. docs/reference/failover-reasons.md has their meanings and remedies. Pure."""

from enum import StrEnum

from cluster.problems import Problem


class Reason(StrEnum):
    """The order is that of importance: the status shows the first reason that applies."""

    CONTROLLER_SILENT = "ControllerSilent"
    SPEC_NOT_APPLIED = "SpecNotApplied"
    DATA_LOCATION_UNKNOWN = "DataLocationUnknown"
    SEVERAL_COPIES = "SeveralCopies"
    GROUP_INCOMPLETE = "GroupIncomplete"
    GROUP_SPLIT = "GroupSplit"
    NO_CLUSTER = "NoCluster"
    BACKUPS_EXIST = "BackupsExist"
    REPOSITORY_NOT_READ = "RepositoryNotRead"
    READING_REPOSITORY = "ReadingRepository"
    MOVE_STUCK = "MoveStuck"
    CANNOT_LOG_IN = "CannotLogIn"
    OUTDATED_MEMBER = "OutdatedMember"
    DATA_DELETED = "DataDeleted"
    FAILOVER_SUSPENDED = "FailoverSuspended"
    FEDERATION_ISOLATED = "FederationIsolated"
    SOURCE_SILENT = "SourceSilent"
    SOURCE_UNDECIDED = "SourceUndecided"
    MAINTENANCE = "Maintenance"
    NODE_LOST = "NodeLost"
    APPLICATION_ANSWERS = "ApplicationAnswers"
    CLAIMS_RESTORING = "ClaimsRestoring"
    CLAIMS_CHANGED = "ClaimsChanged"
    APPLICATION_DOWN = "ApplicationDown"
    STARTING = "Starting"
    NOT_APPLIED = "NotApplied"
    NOT_FEDERATED = "NotFederated"
    RUNS_ELSEWHERE = "RunsElsewhere"
    CANNOT_FENCE = "CannotFence"
    NOT_FENCED = "NotFenced"
    LOSES_MORE = "LosesMore"
    ON_ONLY_MASTER = "OnOnlyMaster"
    FEDERATION_IN_SITE = "FederationInSite"
    BUCKET_IN_SITE = "BucketInSite"
    NO_STANDBY = "NoStandby"
    STANDBY_LACKS_SECRET = "StandbyLacksSecret"  # noqa: S105 - a reason, not a secret
    STANDBY_LACKS_STORAGE_CLASS = "StandbyLacksStorageClass"
    STANDBY_LACKS_OBJECT = "StandbyLacksObject"
    STANDBY_CANNOT_START = "StandbyCannotStart"
    STANDBY_REFUSES = "StandbyRefuses"
    CLAIM_IN_USE = "ClaimInUse"
    CANNOT_SCHEDULE = "CannotSchedule"
    STANDBY_CANNOT_RESTORE = "StandbyCannotRestore"
    USES_OTHER_NAMESPACE = "UsesOtherNamespace"
    LOCAL_REPOSITORY = "LocalRepository"
    SCHEDULE_SUSPENDED = "ScheduleSuspended"
    BACKUP_FAILED = "BackupFailed"
    REPOSITORY_DAMAGED = "RepositoryDamaged"
    BACKUP_INCONSISTENT = "BackupInconsistent"
    SUPERSEDED = "Superseded"
    AMBIGUOUS = "Ambiguous"
    NO_BACKUP = "NoBackup"
    CLAIMS_NOT_BACKED_UP = "ClaimsNotBackedUp"
    BACKUP_TOO_OLD = "BackupTooOld"
    LOSS_NOT_ACCEPTED = "LossNotAccepted"
    BACKUP_DAMAGED = "Damaged"
    BACKUP_OUTDATED = "Outdated"
    CANNOT_STOP = "CannotStop"
    RESTORE_FAILED = "RestoreFailed"
    COPY_UNUSABLE = "CopyUnusable"
    REPLICA_NOT_READY = "ReplicaNotReady"
    REPLICA_TOO_OLD = "ReplicaTooOld"
    DRILL_FAILED = "DrillFailed"
    IMAGE_NOT_PULLED = "ImageNotPulled"
    GROUP_AT_RISK = "GroupAtRisk"
    GROUP_WAITS = "GroupWaits"
    CLAIMS_NOT_READ = "ClaimsNotRead"
    READING_CLAIMS = "ReadingClaims"
    STANDBY_NOT_CHECKED = "StandbyNotChecked"
    NOT_CHECKED = "NotChecked"
    OPERATION_FAILED = "OperationFailed"
    CLAIM_LOOKS_EMPTIED = "ClaimLooksEmptied"
    MISSING_WRITES = "MissingWrites"
    NODE_MISSING = "NodeMissing"
    INVALID_ANNOTATION = "InvalidAnnotation"
    FENCING_AT_RISK = "FencingAtRisk"
    HOST_NOT_PUBLISHED = "HostNotPublished"
    RUNS_IN_STANDBY = "RunsInStandby"
    NOT_READY = "NotReady"
    STANDBY_COLD = "StandbyCold"
    STANDBY_BEHIND = "StandbyBehind"
    REPLICA_NOT_FRESH = "ReplicaNotFresh"
    LIVE_BACKUPS = "LiveBackups"
    CLAIMS_NOT_CHECKED = "ClaimsNotChecked"
    REPOSITORY_NOT_CHECKED = "RepositoryNotChecked"
    OTHER_CLAIMS = "OtherClaims"
    UNKNOWN_CLAIMS = "UnknownClaims"
    LOCAL_SECRETS = "LocalSecrets"
    OBJECTS_NOT_READ = "ObjectsNotRead"
    HOOKS_NOT_RUN = "HooksNotRun"
    BACKUPS_DESTRUCTIBLE = "BackupsDestructible"
    RETENTION_UNDECIDED = "RetentionUndecided"
    CLOCK_AHEAD = "ClockAhead"
    NOT_ELIGIBLE = "NotEligible"
    NOT_PREFERRED = "NotPreferred"
    ONE_FEDERATION_HOST = "OneFederationHost"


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
