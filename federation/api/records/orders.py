"""What an unfinished DataOperation asks of the controller of its application, in its `status.order`. Pure."""

from cluster.data.safeguards import Proof
from federation.api.records.state import ReportedBackup, Restore, Restored
from federation.api.stored import Stored

EVERYWHERE = "*"


class Stop(Stored, frozen=True):
    """A federated workload and some clusters, such as those in which it runs no Pods."""

    kind: str
    name: str
    clusters: tuple[str, ...]
    """Names, or EVERYWHERE."""
    group: str = ""


class Switch(Stored, frozen=True):
    """Makes the claims of a cluster the current data, under a new origin."""

    cluster: str
    proof: Proof = Proof.NOT_RECORDED
    restored: Restored | None = None
    backup: ReportedBackup | None = None
    generation: int = 0
    """The highest one in the repository."""
    leaves_writes: bool = False
    """A move goes back without what its target has written."""
    number: int = 0
    """Counts the switches of one operation. Each takes effect once."""


class Order(Stored, frozen=True):
    schedules: tuple[str, ...] = ()
    """The BackupSchedules whose data only this operation may act on."""
    stopped: tuple[Stop, ...] = ()
    handed_over: tuple[Stop, ...] = ()
    """The workloads that may start in these clusters, although their data was elsewhere."""
    stops_application: bool = False
    """Stop all workloads that follow the data, in the cluster that has it."""
    final_backup: str = ""
    """A token that asks that cluster for a backup once no Pod uses the claims."""
    restore: Restore | None = None
    replaces_claims: bool = False
    """The operation itself has begun to replace the claims in the cluster with the data."""
    switch: Switch | None = None
