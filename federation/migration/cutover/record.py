"""The record of an unfinished move. It is a ConfigMap of the federation, so that any operator can resume the move."""

from enum import StrEnum
from typing import Any

import msgspec

from cluster import stored_formats
from cluster.api.resources import CONFIG_MAPS
from cluster.backups.claim_groups import ClaimGroup
from cluster.backups.volumes import ClaimSnapshot
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import AlreadyExists, Conflict, NotFound
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.refs import Ref
from federation.migration.move import PolicyChange
from federation.migration.promote import Refused
from federation.placement.stored import Stored


class Stage(StrEnum):
    """Each stage is recorded before it begins, and can be repeated."""

    CLEARING = "Clearing"
    PREPARING = "Preparing"
    COPYING = "Copying"
    STOPPING = "Stopping"
    STARTING = "Starting"
    """From here on, the target may have newer data than the source."""
    FINISHING = "Finishing"
    RETURNING = "Returning"
    """A rollback stops the target and copies its data back."""
    UNDOING = "Undoing"
    """A rollback starts the source."""


class Request(Stored, frozen=True):
    """The arguments of a move."""

    source: str
    target: str
    namespace: str
    objects: tuple[str, ...] = ()
    """RESOURCE/NAME of federated objects. Empty for the whole namespace."""
    with_data: bool = False
    leave_data: bool = False
    excluded: tuple[str, ...] = ()
    """KIND.GROUP or KIND.GROUP/NAME."""
    storage_classes: dict[str, str] = msgspec.field(default_factory=dict)

    def excludes(self, ref: Ref) -> bool:
        kind = f"{ref.kind}.{ref.group}".rstrip(".")
        return kind in self.excluded or f"{kind}/{ref.name}" in self.excluded

    @property
    def subject(self) -> str:
        """The arguments that identify the move."""
        what = f"{' '.join(self.objects)} -n {self.namespace}" if self.objects else f"namespace/{self.namespace}"
        return f"{what} --from {self.source} --to {self.target}"

    @property
    def command(self) -> str:
        options = ["--with-data"] * self.with_data + ["--leave-data"] * self.leave_data
        options += [f"--exclude {excluded}" for excluded in self.excluded]
        options += [f"--storage-class {old}={new}" for old, new in self.storage_classes.items()]
        return " ".join(["federate migrate move", self.subject, *options])


class Templates(Stored, frozen=True):
    """The federated part of a move."""

    policies: tuple[PolicyChange, ...] = ()
    schedules: tuple[str, ...] = ()
    """The BackupSchedules whose data moves."""
    followers: tuple[Ref, ...] = ()
    """The objects that follow that data."""
    stopped: tuple[Ref, ...] = ()
    """The workloads that run only in the source."""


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

    @property
    def copied(self) -> list[str]:
        return [claim for group in self.groups for claim in group.claims]


class MoveRecord(Stored, frozen=True):
    id: str
    request: Request
    objects: tuple[Ref, ...]
    templates: Templates
    claims: Claims
    workloads: tuple[Ref, ...]
    """All workloads that stop, whether they are federated or not."""
    awaited: tuple[Ref, ...]
    """Those that were ready in the source."""
    stage: Stage = Stage.CLEARING
    runs: int = 0
    has_handed_over: bool = False
    has_ended: bool = False
    """A failover may have happened since, so no stage may be repeated."""
    returned: dict[str, ClaimSnapshot] = msgspec.field(default_factory=dict)
    """The target's data, with which a rollback has begun to overwrite the source's."""

    def encode(self) -> str:
        return msgspec.json.encode(stored_formats.with_version_header(stored_formats.MOVE, self.as_json())).decode()


def decode_record(text: str, location: str) -> MoveRecord:
    """Raises Refused."""
    try:
        content = stored_formats.migrate_to_current(stored_formats.MOVE, msgspec.json.decode(text), location)
        return msgspec.convert(content, MoveRecord)
    except stored_formats.NewerFormatError as error:
        raise Refused(str(error)) from error
    except (msgspec.DecodeError, TypeError) as error:
        raise Refused(f"{location} is not the record of a move: {error}") from error


class Journal:
    """
    Stores the record of one namespace. Every method raises Refused or ApiError.

    Each write requires the version of the previous one. A command therefore stops when another has resumed its move.
    """

    record: MoveRecord

    def __init__(self, federation: ApiClient, namespace: str) -> None:
        self._federation, self._name = federation, f"move-{namespace}"
        self._version = ""

    async def read(self) -> MoveRecord | None:
        try:
            stored = await self._federation.get(CONFIG_MAPS, self._name, namespace=SYSTEM_NAMESPACE)
        except NotFound:
            return None
        text = (stored.get("data") or {}).get("record", "")
        self.record = decode_record(text, f"ConfigMap {SYSTEM_NAMESPACE}/{self._name}")
        self._version = stored["metadata"]["resourceVersion"]
        return self.record

    async def write(self, record: MoveRecord) -> None:
        metadata = {"name": self._name, "namespace": SYSTEM_NAMESPACE, "resourceVersion": self._version}
        data = {"record": record.encode()}
        store = self._federation.update if self._version else self._federation.create
        try:
            stored = await store(CONFIG_MAPS, {"metadata": metadata, "data": data})
        except (AlreadyExists, Conflict, NotFound) as error:
            raise Refused("another command has taken over the move") from error
        self.record, self._version = record, stored["metadata"]["resourceVersion"]

    async def update(self, **changes: Any) -> None:
        await self.write(msgspec.structs.replace(self.record, **changes))

    async def delete(self) -> None:
        options = {"preconditions": {"resourceVersion": self._version}}
        await self._federation.delete(CONFIG_MAPS, self._name, namespace=SYSTEM_NAMESPACE, options=options)
        self._version = ""
