"""The error of backups and restores."""

from enum import StrEnum


class Reason(StrEnum):
    """The values appear in the status of BackupSchedules and VolumeRestores."""

    ERROR = "Error"
    BUSY = "Busy"
    NO_BACKUP = "NoBackup"
    AMBIGUOUS = "Ambiguous"
    OUTDATED = "Outdated"
    DAMAGED = "Damaged"
    WRONG_PASSWORD = "WrongPassword"  # noqa: S105
    UNAVAILABLE = "RepositoryUnavailable"
    """Its server does not respond, or keeps rejecting the requests."""
    MISSING_STORAGE_CLASS = "MissingStorageClass"
    CLAIM_IN_USE = "ClaimInUse"
    EXISTING_DATA = "ExistingData"
    LIMIT_EXCEEDED = "LimitExceeded"


class BackupError(Exception):
    def __init__(self, why: str, next_step: str = "", reason: Reason = Reason.ERROR) -> None:
        super().__init__(f"{why}. {next_step}" if next_step else why)
        self.why, self.next_step, self.reason = why, next_step, reason

    def __reduce__(self) -> tuple[object, ...]:
        return BackupError, (self.why, self.next_step, self.reason)
