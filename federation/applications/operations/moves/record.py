"""The record of a Move's plan and progress, which is in its `status.move`. Pure."""

import msgspec

from cluster import stored_formats
from cluster.data.applications.claim_groups import ClaimGroup
from cluster.data.copies.restic.volumes import ClaimSnapshot
from cluster.machinery.objects import Object
from federation.api.records.move_request import Request
from federation.api.records.operation import Operation
from federation.api.refs import Ref
from federation.api.stored import Stored
from federation.applications.operations.moves.policies import PolicyChange
from federation.migration.promote import Refused


class Templates(Stored, frozen=True):
    """The federated part of a move."""

    policies: tuple[PolicyChange, ...] = ()
    schedules: tuple[str, ...] = ()
    """The BackupSchedules whose data moves."""
    followers: tuple[Ref, ...] = ()
    """The objects that follow that data."""
    stopped: tuple[Ref, ...] = ()
    """The workloads that run only in the source."""
    origins: tuple[str, ...] = ()
    """The origins of the schedules' data when the move was planned."""


class Claims(Stored, frozen=True):
    moved: tuple[str, ...] = ()
    groups: tuple[ClaimGroup, ...] = ()
    """The moved claims whose files are copied."""
    staying: tuple[str, ...] = ()
    stale: tuple[str, ...] = ()
    """Retained claims in the target that have the name of a moved claim."""
    existing: tuple[str, ...] = ()
    """Claims in the target that the move fills instead of creating them."""
    exclusive: bool = False
    """A claim cannot be mounted while the source runs."""
    uids: dict[str, str] = msgspec.field(default_factory=dict)
    """Those of the copied claims in the source."""

    @property
    def copied(self) -> list[str]:
        return [claim for group in self.groups for claim in group.claims]


class MoveRecord(Stored, frozen=True):
    id: str
    request: Request
    objects: tuple[Ref, ...]
    templates: Templates
    claims: Claims = msgspec.field(default_factory=Claims)
    workloads: tuple[Ref, ...] = ()
    """All workloads that stop, whether they are federated or not."""
    awaited: tuple[Ref, ...] = ()
    """Those that were ready in the source."""
    privileged: tuple[str, ...] = ()
    """The descriptions of the privileged objects that may move."""
    has_stopped: bool = False
    has_handed_over: bool = False
    """From here on, the target may have newer data than the source."""
    returned: dict[str, ClaimSnapshot] = msgspec.field(default_factory=dict)
    """The target's data, with which a rollback has begun to overwrite the source's."""
    kept_in: str = ""
    """The repository that has the source's data from before that."""
    host: str = ""
    """The host with the temporary repository."""
    downtime: float | None = None
    """Seconds from the stop until the target was ready, if one controller manager did both."""
    log: tuple[str, ...] = ()
    """The last lines of progress."""
    logged: int = 0
    """Counts all lines."""
    has_ended: bool = False
    """The record has outlived its move. The data may have moved again since, so no stage may be repeated."""

    def encode(self) -> Object:
        return stored_formats.with_version_header(stored_formats.MOVE, self.as_json())


def decode_record(content: Object, location: str) -> MoveRecord:
    """Return the record in an operation's `status.move`. Raises Refused."""
    try:
        return msgspec.convert(stored_formats.migrate_to_current(stored_formats.MOVE, content, location), MoveRecord)
    except stored_formats.NewerFormatError as error:
        raise Refused(str(error)) from error
    except msgspec.DecodeError as error:
        raise Refused(f"{location} is not the record of a move: {error}") from error


def record_of(operation: Operation) -> MoveRecord | None:
    """Return the record, once the move is planned. Raises Refused."""
    return decode_record(operation.status.move, operation.title) if operation.status.move else None
