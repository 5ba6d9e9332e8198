"""What Placements record about an application that fails over with its data. Pure."""

from federation.placement.stored import Stored


class Restore(Stored, frozen=True):
    """An attempt to restore the data in another cluster."""

    cluster: str
    origin: str
    """The origin of that cluster's backups if the attempt succeeds. It also identifies the attempt."""
    since: str
    """When the failover began. RFC 3339."""
    backup: str = ""
    """If empty, the newest backup of the current origin."""
    requested: bool = False
    """An operator asked for it, so it continues while the current cluster is healthy."""


class Restored(Stored, frozen=True):
    """The backup that the current data began with."""

    backup: str
    backup_time: str
    age_seconds: int
    """The backup's age when the failover began."""
    previous_cluster: str
    time: str
    previous_data: str = ""
    """The backup that has the files that the restore replaced."""


class Holder(Stored, frozen=True):
    """The only DataOperation that may act on the data."""

    name: str
    uid: str
    switches: int = 0
    """The number of its last Switch that has taken effect."""


class DataState(Stored, frozen=True):
    """`spec.data` of a BackupSchedule's Placement."""

    cluster: str = ""
    """The only cluster that has the current data. Empty while that is not known."""
    origin: str = ""
    """Marks that cluster's backups. It is never reused, so that a former cluster's backups are never the newest."""
    serial: int = 0
    """Counts the origins."""
    operation: Holder | None = None
    restore: Restore | None = None
    restored: Restored | None = None
    data_in: str = ""
    restore_in: str = ""
    """The last values of the two annotations that were handled."""
    rejected: str = ""
    """Why the last of them had no effect."""
    message: str = ""
    """What a failover waits for, or why the application is not protected."""


class Following(Stored, frozen=True):
    """`spec.follows` of an object that runs only where a BackupSchedule's data is."""

    schedule: str
    origin: str
    cluster: str = ""
    """Empty after `federate recover` found the object in other clusters than the store had recorded."""
    has_moved: bool = False
    """Whether another cluster may have older data."""


class ReportedBackup(Stored, frozen=True):
    name: str
    time: str
    claims: tuple[str, ...] = ()


class RestoreReport(Stored, frozen=True):
    """The status of a member's VolumeRestore, in `status.clusters[].restore`."""

    origin: str
    phase: str = ""
    reason: str = ""
    backup: ReportedBackup | None = None
    previous_data: str = ""
