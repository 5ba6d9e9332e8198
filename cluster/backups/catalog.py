"""
The backups in a repository.

A backup is one snapshot per claim, and one with its record. The record is written last, so an interrupted backup is
not listed. Its tags have all that a listing shows.
"""

import contextlib
import datetime as dt
import secrets
from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated

import msgspec

from cluster import stored_formats
from cluster.api.resources import NAMESPACES
from cluster.backups.claim_groups import ClaimGroup
from cluster.backups.copy_pods import SCRATCH
from cluster.backups.errors import BackupError, Reason
from cluster.backups.repository import Repository
from cluster.backups.restic import MAX_OUTPUT, Restic, decoded
from cluster.backups.session import open_session
from cluster.backups.volumes import ClaimSnapshot, SnapshotId, Volumes
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound

_RECORD = "backup.json"


class Consistency(StrEnum):
    LIVE = "Live"
    HOOKS = "Hooks"
    STOPPED = "Stopped"


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    time: Annotated[dt.datetime, msgspec.Meta(tz=True)]
    """When the copy began. The backup has all data that was written before."""
    consistency: Consistency
    origin: str
    schedule: str = ""
    replaced: bool = False
    """Whether it has the files that a restore replaced. Such a backup is restored only by name."""
    claims: tuple[str, ...] = ()
    objects: int = 0
    bytes: int = 0

    def tags(self) -> list[str]:
        """Return the tags of all of its snapshots."""
        return [f"name={self.name}", f"origin={self.origin}", *([f"schedule={self.schedule}"] if self.schedule else [])]


class Record(msgspec.Struct, frozen=True, kw_only=True):
    namespace: Object
    objects: list[Object]
    cluster_objects: list[Object] = []
    groups: list[ClaimGroup]
    snapshots: dict[str, ClaimSnapshot]
    as_root: bool

    def encode(self) -> bytes:
        content = stored_formats.with_version_header(stored_formats.APPLICATION_BACKUP, msgspec.to_builtins(self))
        return msgspec.json.encode(content)


class Snapshot(msgspec.Struct, frozen=True):
    id: SnapshotId
    tags: list[str] = []

    def values(self, key: str) -> list[str]:
        return [tag.partition("=")[2] for tag in self.tags if tag.startswith(f"{key}=")]


@dataclass(frozen=True, slots=True)
class Catalog:
    snapshots: Sequence[Snapshot]

    @property
    def backups(self) -> dict[Backup, str]:
        """The complete backups, oldest first, with the snapshot of each one's record."""
        present, backups = {snapshot.id for snapshot in self.snapshots}, {}
        for snapshot in self.snapshots:
            claims = dict(value.partition(":")[::2] for value in snapshot.values("claim"))
            if "record" in snapshot.tags and present.issuperset(claims.values()):
                fields = dict(tag.partition("=")[::2] for tag in snapshot.tags)
                try:
                    backups[msgspec.convert({**fields, "claims": sorted(claims)}, Backup, strict=False)] = snapshot.id
                except msgspec.ValidationError as error:
                    raise BackupError(f"snapshot {snapshot.id[:8]} has invalid tags: {error}") from error
        return dict(sorted(backups.items(), key=lambda entry: entry[0].time))


def new_name(prefix: str, now: dt.datetime) -> str:
    return f"{prefix}-{now:%Y%m%d-%H%M%S}-{secrets.token_hex(2)}"


async def read_catalog(restic: Restic) -> Catalog:
    result = await restic.run("snapshots", "--json", "--no-lock")
    return Catalog(decoded(result.output, list[Snapshot]))


async def write_record(restic: Restic, backup: Backup, record: Record) -> Backup:
    """Complete a backup, and return it with its totals."""
    size = sum(snapshot.bytes for snapshot in record.snapshots.values())
    count = len(record.objects) + len(record.cluster_objects)
    data = record.encode()
    if len(data) >= MAX_OUTPUT:
        raise BackupError(f"the objects exceed {MAX_OUTPUT // 2**20} MiB", "Divide the backup with selectors.")
    tags = [*backup.tags(), "record", f"time={backup.time.isoformat()}", f"consistency={backup.consistency}"]
    tags += [f"objects={count}", f"bytes={size}", *(["replaced=true"] if backup.replaced else [])]
    tags += [f"claim={claim}:{snapshot.id}" for claim, snapshot in record.snapshots.items()]
    await restic.write_file(f"{SCRATCH}/{_RECORD}", data)
    source = [f"--stdin-filename={_RECORD}", "--stdin-from-command", "--", "cat", f"{SCRATCH}/{_RECORD}"]
    await restic.run("backup", f"--tag={','.join(tags)}", *source)
    return msgspec.structs.replace(backup, claims=tuple(sorted(record.snapshots)), objects=count, bytes=size)


async def read_record(restic: Restic, snapshot: str) -> Record:
    content = decoded((await restic.run("dump", "--no-lock", snapshot, f"/{_RECORD}")).output, dict)
    try:
        current = stored_formats.migrate_to_current(stored_formats.APPLICATION_BACKUP, content, "the backup")
        return msgspec.convert(current, Record)
    except (stored_formats.NewerFormatError, msgspec.ValidationError) as error:
        raise BackupError(f"cannot read the backup: {error}") from error


async def delete_snapshots(restic: Restic, snapshots: Iterable[Snapshot]) -> None:
    """Delete snapshots and the data that only they need."""
    if ids := [snapshot.id for snapshot in snapshots]:
        await restic.run("forget", "--prune", "--retry-lock=0s", *ids)


@contextlib.asynccontextmanager
async def open_repository(
    client: ApiClient, namespace: str, repository: Repository, image: str, *, for_restore: bool = False
) -> AsyncIterator[Restic]:
    """Run restic without volumes, in the namespace if it exists. Other operations can run meanwhile."""
    try:
        await client.get(NAMESPACES, namespace)
    except NotFound:
        if repository.claim:
            raise
        namespace = "kube-system"
    async with open_session(client, namespace, f"hanse-backup-{secrets.token_hex(3)}") as session:
        yield (await Volumes.mount(session, [], repository, image, writable=for_restore)).restic


async def list_backups(client: ApiClient, namespace: str, repository: Repository, image: str = "") -> list[Backup]:
    async with open_repository(client, namespace, repository.of(namespace), image) as restic:
        return list((await read_catalog(restic)).backups)


async def delete_backup(client: ApiClient, namespace: str, repository: Repository, name: str, image: str = "") -> None:
    async with open_repository(client, namespace, repository.of(namespace), image) as restic:
        snapshots = [entry for entry in (await read_catalog(restic)).snapshots if name in entry.values("name")]
        if not snapshots:
            raise BackupError(f"{restic.repository.location} has no backup {name}", reason=Reason.NO_BACKUP)
        await restic.run("unlock")
        await delete_snapshots(restic, snapshots)
