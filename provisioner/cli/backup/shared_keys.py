"""Keeps a namespace from getting a key or a password for the backups of another. Raises BackupError or ApiError."""

from collections.abc import Callable
from dataclasses import replace

import click

from cluster.client.rest import ApiClient
from cluster.data.backups.backup import WARNING, BackupRequest
from cluster.data.buckets.shared_keys import buckets_of, find_sharing, risk_of_lending, scheduled_repositories
from cluster.data.buckets.trials import NO_NAMESPACE, has_repository, reaches_other
from cluster.data.errors import BackupError
from cluster.data.repositories.bucket import BucketError
from cluster.data.repositories.repository import KEY_ID, PASSWORD, SECRET_KEY, Bucket
from cluster.net.buckets import provider_of
from cluster.snapshots.s3 import bucket_and_prefix
from inventory.model import OffsiteSettings

SHARE_KEYS = click.option(
    "--share-keys", is_flag=True, help="Accept a key or a password that also reaches another namespace's backups."
)
_OWN_KEY = (
    f"Create a bucket for this namespace, and a key for only that bucket. Set {KEY_ID} and {SECRET_KEY} to the key."
)
_ACCEPT = "If everyone who can read these namespaces' Secrets may have all their backups, add --share-keys instead."


async def require_own_keys(client: ApiClient, request: BackupRequest, offsite: OffsiteSettings | None) -> None:
    """Check what a schedule would store in the namespace. What the namespace's schedules already use is accepted."""
    namespace, wanted, scheduled = request.namespace, request.repository, await scheduled_repositories(client)
    own, risks, steps = [each for name, each in scheduled if name == namespace], [], []
    if isinstance(bucket := wanted.location, Bucket) and bucket not in (each.location for each in own):
        risk = (await find_sharing(bucket, namespace, buckets_of(scheduled))).risk(namespace)
        if not risk and offsite and await _reaches_offsite(bucket, offsite):
            risk = f"namespace {namespace} would get a key that can delete the cluster's off-site copy"
        risks = [risk] if risk else []
        steps = [_OWN_KEY] * len(risks)
    sharing = sorted({name for name, each in scheduled if each.password == wanted.password})
    if sharing and namespace not in sharing:
        risks.append(f"the password also opens the backups of {', '.join(sharing)}")
        steps.append(f"Set {PASSWORD} to a new password, and keep a copy of it.")
    if risks:
        raise BackupError(", and ".join(risks), " ".join([*steps, _ACCEPT]))


async def _reaches_offsite(bucket: Bucket, offsite: OffsiteSettings) -> bool:
    name, prefix = bucket_and_prefix(offsite.url)
    endpoint = offsite.endpoint.rstrip("/") or "https://s3.amazonaws.com"
    copy = replace(bucket, url=f"{endpoint}/{name}/{prefix}".rstrip("/"))
    if copy.parts[0] != bucket.parts[0] and not (provider_of(endpoint) and provider_of(bucket.url)):
        return False  # the key is sent to no other server
    try:
        return await reaches_other(bucket, copy, NO_NAMESPACE)
    except BucketError:
        return bucket.parts[:2] == copy.parts[:2]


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
