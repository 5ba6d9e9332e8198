"""Creates the repository of a namespace whose password the command has generated. Otherwise its first backup does."""

import re
from collections.abc import Callable

from cluster.backups.new_repository import NewRepository
from cluster.backups.repository import Bucket
from cluster.fencing.bucket import BucketError
from federation.errors import FederateError
from federation.host.protection.keys.trials import first_object, has_repository, request


async def create_repository(
    bucket: Bucket, namespace: str, password: str, report: Callable[[str], None], *, is_generated: bool
) -> None:
    """
    Create it, or finish what an interrupted command has begun. Raises FederateError.

    Call this after the password is stored, and before a schedule exists, whose backup would create one too.
    """
    try:
        repository = await _choose(bucket, namespace, password, is_generated=is_generated)
    except BucketError as error:
        report(f"The first backup will create the repository, because {error}.")
        return
    try:
        for path, content in (repository.key_file(), repository.config_file()) if repository else ():
            await request(bucket, "PUT", f"{namespace}/{path}", content)
    except BucketError as error:
        what, again = f"cannot create the repository {bucket}/{namespace}", "Fix the cause, and repeat this command."
        raise FederateError(what, why=str(error), next_step=again) from error


async def _choose(bucket: Bucket, namespace: str, password: str, *, is_generated: bool) -> NewRepository | None:
    """Return the repository to write, or None if the bucket may have any part of another one."""
    if await has_repository(bucket, namespace) or not _is_empty(await first_object(bucket, f"{namespace}/snapshots/")):
        return None
    if _is_empty(keys := await first_object(bucket, f"{namespace}/keys/")):
        return NewRepository(password) if is_generated else None
    if (name := re.search(rb"([0-9a-f]{64})</Key>", keys)) is None:
        return None
    content = await request(bucket, "GET", f"{namespace}/keys/{name[1].decode()}")
    return NewRepository.with_key_file(password, content or b"")


def _is_empty(listing: bytes) -> bool:
    return b"</ListBucketResult>" in listing and b"<Contents>" not in listing and b"<IsTruncated>true" not in listing
