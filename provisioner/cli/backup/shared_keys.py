"""Keeps a namespace from getting a key or a password for the backups of another. Raises BackupError or ApiError."""

from collections.abc import Callable

import click

from cluster.backups.backup import WARNING, BackupRequest
from cluster.backups.errors import BackupError
from cluster.backups.repository import KEY_ID, PASSWORD, SECRET_KEY, Bucket
from cluster.bucket_trials import has_repository
from cluster.client.rest import ApiClient
from cluster.fencing.bucket import BucketError
from cluster.shared_keys import buckets_of, find_sharing, risk_of_lending, scheduled_repositories

SHARE_KEYS = click.option(
    "--share-keys", is_flag=True, help="Accept a key or a password that also reaches another namespace's backups."
)
_OWN_KEY = (
    f"Create a bucket for this namespace, and a key for only that bucket. Set {KEY_ID} and {SECRET_KEY} to the key."
)
_ACCEPT = "If everyone who can read these namespaces' Secrets may have all their backups, add --share-keys instead."


async def require_own_keys(client: ApiClient, request: BackupRequest) -> None:
    """Check what a schedule would store in the namespace. What the namespace's schedules already use is accepted."""
    namespace, wanted, scheduled = request.namespace, request.repository, await scheduled_repositories(client)
    own, risks, steps = [each for name, each in scheduled if name == namespace], [], []
    if isinstance(bucket := wanted.location, Bucket) and bucket not in (each.location for each in own):
        risks = list(filter(None, [(await find_sharing(bucket, namespace, buckets_of(scheduled))).risk(namespace)]))
        steps = [_OWN_KEY] * len(risks)
    sharing = sorted({name for name, each in scheduled if each.password == wanted.password})
    if sharing and namespace not in sharing:
        risks.append(f"the password also opens the backups of {', '.join(sharing)}")
        steps.append(f"Set {PASSWORD} to a new password, and keep a copy of it.")
    if risks:
        raise BackupError(", and ".join(risks), " ".join([*steps, _ACCEPT]))


async def require_lendable_key(client: ApiClient, request: BackupRequest, report: Callable[[str], None]) -> None:
    """Check the key of a single backup. A repository that exists only gets a warning, so a timer keeps working."""
    if not isinstance(bucket := request.repository.location, Bucket):
        return
    if not (risk := await risk_of_lending(bucket, request.namespace, [client])):
        return
    try:
        is_new = not await has_repository(bucket, request.namespace)
    except BucketError:  # only the cluster reaches the bucket
        is_new = False
    if is_new:
        raise BackupError(risk, f"{_OWN_KEY} {_ACCEPT}")
    report(f"{WARNING}{risk}. {_OWN_KEY}")
