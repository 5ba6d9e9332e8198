"""Tries the requests that backups need, with restic in a Pod."""

from cluster.data.copies.restic.process import NO_REPOSITORY, Restic
from cluster.data.errors import BackupError

_LOCKED = 11


async def try_repository(restic: Restic) -> None:
    """Create the repository if there is none, and write, list, read and delete a lock in it. Raises BackupError."""
    if (await restic.run("cat", "config", "--no-lock", accept=[NO_REPOSITORY])).exit_code:
        await restic.run("init")
    result = await restic.run("key", "list", "--retry-lock=0s", accept=[_LOCKED])
    if not result.exit_code and any("error while unlocking" in line for line in result.messages):
        raise BackupError(f"restic cannot delete its lock, for which the keys need s3:DeleteObject: {result.problem}")
