"""The typed form of a DataOperation. Pure."""

from enum import StrEnum
from typing import Any

import msgspec

from cluster.machinery.objects import Key, Object
from cluster.problems import Problem
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.failover.records.orders import Order
from federation.failover.records.state import Kind, Place, Point, ReportedBackup, Restored
from federation.placement.stored import Stored


class Type(StrEnum):
    MOVE = "Move"
    FAILOVER = "Failover"
    RESTORE = "Restore"
    DECLARE = "Declare"
    PREVIEW = "Preview"
    """It starts a second, isolated application, and so never locks the data."""
    UNDELETE = "Undelete"
    """It undoes a kept deletion, and is in federation-system, because the namespace may be gone."""


class Stage(StrEnum):
    """A stage is recorded before its step begins, and every step can be repeated."""

    PLANNING = "Planning"
    WAITING = "Waiting"
    CLEARING = "Clearing"
    PREPARING = "Preparing"
    COPYING = "Copying"
    STOPPING = "Stopping"
    BACKING_UP = "BackingUp"
    RESTORING = "Restoring"
    SWITCHING = "Switching"
    STARTING = "Starting"
    FINISHING = "Finishing"
    RETURNING = "Returning"
    UNDOING = "Undoing"


class Result(StrEnum):
    SUCCEEDED = "Succeeded"
    REJECTED = "Rejected"
    """It changed nothing."""
    CANCELED = "Canceled"
    FAILED = "Failed"
    ROLLED_BACK = "RolledBack"


class DeletionRef(Stored, frozen=True):
    namespace: str
    name: str


class Spec(Stored, frozen=True):
    type: Type
    schedule: str = ""
    replaces: tuple[str, ...] = ()
    source: str = msgspec.field(default="", name="from")
    target: str = msgspec.field(default="", name="to")
    backup: str = ""
    at: str = ""
    claims: tuple[str, ...] = ()
    keep_seconds: int = 0
    force: bool = False
    cancel: str = ""
    move: dict[str, Any] | None = None
    deletion: DeletionRef | None = None


class Preview(Stored, frozen=True):
    namespace: str
    until: str


class Status(Stored, frozen=True):
    stage: Stage | None = None
    result: Result | None = None
    message: str = ""
    failure: str = ""
    """The first reason for which the operation left its way to success."""
    attempts: int = 0
    """The errors in this stage."""
    start_time: str = ""
    completion_time: str = ""
    source: str = msgspec.field(default="", name="from")
    target: str = msgspec.field(default="", name="to")
    holds: tuple[Problem, ...] = ()
    order: Order = Order()
    last_contact: str = ""
    """When the application was last known to run in the source."""
    choice: Place | None = None
    is_decided: bool = False
    """The application can start from the choice, so the source's lease may be revoked."""
    is_source_stopped: bool = False
    dead_nodes: tuple[str, ...] = ()
    """Set if it stops the application on all nodes but these, whose Pods only fencing can stop."""
    final_backup: str = ""
    """The backup that was taken after that."""
    final_copy: str = ""
    """The same for the standby's copy."""
    point: Point | None = None
    """What `spec.at` has selected."""
    preview: Preview | None = None
    backup: ReportedBackup | None = None
    """The backup to restore, once it is known."""
    generation: int = 0
    """The highest one in the repository."""
    restored: Restored | None = None
    switch_time: str = ""
    """When the target got the current data. It keeps that, whatever the result is."""
    notes: tuple[str, ...] = ()
    """What an Undelete has not restored as it was."""
    move: dict[str, Any] | None = None


class Operation(Stored, frozen=True):
    key: Key
    uid: str
    spec: Spec
    status: Status
    is_deleted: bool = False

    @property
    def namespace(self) -> str:
        """The namespace of the application."""
        named = self.spec.deletion.namespace if self.spec.deletion else (self.spec.move or {}).get("namespace")
        return str(named) if named and self.key.namespace == SYSTEM_NAMESPACE else self.key.namespace

    @property
    def backup(self) -> str:
        """The backup that a person has chosen, by its name or by a time."""
        point = self.status.point
        return point.name if point is not None and point.source == Kind.BACKUP else self.spec.backup

    @property
    def copy(self) -> Point | None:
        """The standby's recovery point that a person has chosen."""
        point = self.status.point
        return point if point is not None and point.source == Kind.COPY else None

    @property
    def goes_back(self) -> bool:
        return bool(self.spec.backup or self.spec.at)

    @property
    def is_canceled(self) -> bool:
        return self.is_deleted or bool(self.spec.cancel)

    @property
    def is_starting(self) -> bool:
        """Whether it has switched the data, and only waits for the application. A move can still go back."""
        return self.spec.type != Type.MOVE and self.status.stage == Stage.STARTING

    @property
    def title(self) -> str:
        return f"DataOperation {self.key.name}"


def operation_of(obj: Object) -> Operation:
    metadata = obj["metadata"]
    return Operation(
        Key(metadata["namespace"], metadata["name"]),
        metadata["uid"],
        msgspec.convert(obj["spec"], Spec),
        msgspec.convert(obj.get("status") or {}, Status),
        is_deleted="deletionTimestamp" in metadata,
    )
