"""Make a repository in a versioned bucket what it was at an earlier time, by adding versions. No cluster is needed."""

import datetime as dt
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from cluster.data.buckets.versions.rewinding import HIDE, LOCK_REFRESH, Rewind, Version, last_lock, plan_rewind
from cluster.wording import pluralize
from provisioner.errors import ProvisionError
from provisioner.snapshots.versions import VersionedRepository

_THREADS = 8
_SUSPEND = "Suspend the namespace's BackupSchedules"


def prepare_rewind(versions: Sequence[Version], time: dt.datetime) -> Rewind:
    """Raises ProvisionError if the versions have no repository from that time."""
    rewind = plan_rewind(versions, time, {})
    if not rewind.had_repository:
        raise ProvisionError(
            f"the bucket has no repository from {time:%F %T} UTC",
            why="it did not exist yet, was deleted already, or its old versions have expired",
            next_step="Check the URL and the namespace. Without --at, the command shows when objects were deleted.",
        )
    return rewind


def require_no_client(versions: Sequence[Version], now: dt.datetime) -> None:
    """A backup that loses its uploaded data to a rewind would still complete."""
    if (written := last_lock(versions)) and now < written + LOCK_REFRESH:
        raise ProvisionError(
            "the repository is in use",
            why=f"a client has locked it at {written:%F %T} UTC",
            next_step=f"{_SUSPEND}, and try again. If that client is known to be gone, add --ignore-locks.",
        )


def rewind_repository(
    repository: VersionedRepository, rewind: Rewind, time: dt.datetime, report: Callable[[str], None]
) -> None:
    """Raises ProvisionError unless the repository is as it was at `time` afterwards. A repetition continues."""
    sources: dict[tuple[str, str], str] = {}
    with ThreadPoolExecutor(_THREADS) as threads:  # after an error, `map` cancels the remaining requests
        for step in rewind.steps:
            verb = "Hiding" if step.action == HIDE else "Restoring"
            report(f"{verb} {pluralize(len(step.versions), 'object')} ({step.kind})")
            if step.action == HIDE:
                list(threads.map(repository.hide, step.versions))
                continue
            copies = zip(step.versions, threads.map(repository.restore, step.versions), strict=True)
            sources |= {(version.name, copy): version.id for version, copy in copies}
    # A new lock alone is harmless: a client may begin as soon as the repository is complete.
    left = [step for step in plan_rewind(repository.versions(), time, sources).steps if step.kind != "locks"]
    if left:
        raise ProvisionError(
            "the repository has changed during the rewind",
            why=f"another client has written or deleted {left[0].versions[0].name}",
            next_step=f"{_SUSPEND}, revoke any stolen keys, and run the command again with --at {time:%FT%TZ}.",
        )
