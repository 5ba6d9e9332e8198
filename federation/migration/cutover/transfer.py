"""Copies the files of claims from one cluster to another, through a restic repository."""

import contextlib
import fcntl
import secrets
import shutil
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster.backups.repository import Directory, Repository
from cluster.backups.volumes import Volumes, open_volumes, remove_copy_pods
from cluster.clock import monotonic
from cluster.process.atomic_file import write_atomically
from cluster.wording import pluralize
from federation.migration.cutover.record import MoveRecord
from federation.migration.cutover.site import Site
from federation.migration.promote import Refused

_LIVE_PASSES = 3
_SHORT_SECONDS = 10.0


@dataclass(frozen=True, slots=True)
class Transfer:
    folder: Path
    """Holds a temporary repository for each move, unless the user has provided one."""
    repository: Repository | None = None
    image: str = ""

    @contextlib.contextmanager
    def lock(self, namespace: str) -> Iterator[None]:
        """Exclude other commands on this machine, which would use the same repository. Raises Refused."""
        self.folder.mkdir(mode=0o700, exist_ok=True)
        with (self.folder / f".{namespace}.lock").open("a") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                raise Refused(f"another command is moving objects of namespace {namespace}") from error
            yield

    def folder_of(self, record: MoveRecord) -> Path:
        return self.folder / f"{record.request.namespace}-{record.id}"

    def repository_of(self, record: MoveRecord) -> Repository:
        folder = self.folder_of(record)
        if self.repository is not None:
            return self.repository.of(f"move-{record.id}")
        if not (password := folder / "password").exists():
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomically(password, secrets.token_urlsafe(32).encode())
        return Repository(Directory(folder / "repository"), password.read_text())

    @contextlib.asynccontextmanager
    async def mount(self, site: Site, record: MoveRecord, *, writable: bool = False) -> AsyncIterator[Volumes]:
        groups, repository = record.claims.groups, self.repository_of(record)
        await remove_copy_pods(site.client, site.namespace)  # those of an interrupted run
        async with open_volumes(site.client, site.namespace, groups, repository, self.image, writable) as volumes:
            yield volumes

    def remove(self, record: MoveRecord) -> None:
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(self.folder_of(record))


async def copy(source: Volumes, target: Volumes, report: Callable[[str], None], *, live: bool) -> float:
    """Make the target's files equal to the source's, and return the seconds that it took."""
    began = monotonic()
    snapshots = await source.back_up(live=live, verify=False)
    await target.restore(snapshots)
    seconds, size = monotonic() - began, sum(snapshot.bytes for snapshot in snapshots.values())
    state = "while the source runs" if live else "for the last time"
    report(f"Copied {pluralize(len(snapshots), 'claim')} of {size / 2**20:.0f} MiB in {seconds:.1f} s {state}.")
    return seconds


async def copy_while_running(source: Volumes, target: Volumes, report: Callable[[str], None]) -> None:
    """Repeat the copy for as long as that leaves much less for the last one."""
    previous = float("inf")
    for _ in range(_LIVE_PASSES):
        seconds = await copy(source, target, report, live=True)
        if seconds < _SHORT_SECONDS or seconds > previous / 2:
            return
        previous = seconds
