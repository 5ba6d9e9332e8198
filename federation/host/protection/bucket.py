"""The settings that all protected namespaces share, and the Secret of one namespace's repository."""

import base64
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.resources import SECRETS
from cluster.backups.errors import BackupError
from cluster.backups.presigning import presigned
from cluster.backups.repository import CA, PASSWORD, Bucket, parse_location
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.fencing import bucket as s3
from cluster.fencing.bucket import BucketError
from cluster.machinery.objects import Object
from cluster.notifications import receivers
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.host.protection.objects import own_object, secret_name
from federation.host.protection.options import Options, rejected

SHARED_BUCKET, _URL = "hanse-bucket", "url"
"""The Secret in the system namespace that has the bucket for new repositories."""
_NAME_BUCKET = "Add --bucket s3:https://HOST/BUCKET, and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY."


@dataclass(frozen=True, kw_only=True, slots=True)
class RepositoryPlan:
    url: str
    secrets: Sequence[Object] = field(repr=False)
    """The Secrets to create or to update."""
    steps: Sequence[str]
    limits: Sequence[str]


def _decoded(secret: Object | None) -> dict[str, str]:
    data = (secret or {}).get("data") or {}
    return {key: base64.b64decode(value or "").decode(errors="replace") for key, value in data.items()}


def _secret(namespace: str, name: str, values: Mapping[str, str]) -> Object:
    data = {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}
    return own_object(SECRETS, namespace, name, data=data)


def _keys(bucket: Bucket) -> dict[str, str]:
    return {**bucket.variables, **({CA: bucket.ca} if bucket.ca else {})}


def bucket_at(url: str, variables: Mapping[str, str]) -> Bucket:
    """Raises WrongInputError."""
    try:
        location = parse_location(url, variables) if url.startswith("s3:") else None
    except BackupError as error:
        raise rejected(error.why, _NAME_BUCKET) from error
    if not isinstance(location, Bucket):
        raise rejected("a standby can restore only from a bucket, whose URL begins with s3:", _NAME_BUCKET)
    if "AWS_SESSION_TOKEN" in location.variables:
        raise rejected("temporary keys would expire", "Use permanent keys, and unset AWS_SESSION_TOKEN.")
    return location


async def plan_repository(
    federation: ApiClient, members: Sequence[ApiClient], options: Options, schedule: Object | None
) -> RepositoryPlan:
    """Raises WrongInputError or ApiError."""
    namespace, stored = options.namespace, schedule["spec"]["repository"] if schedule else {}
    name = stored.get("secretName") or secret_name(namespace)
    own = _decoded(await get_or_none(federation, SECRETS, name, namespace=namespace))
    if stored and PASSWORD in own and options.bucket is None:
        return RepositoryPlan(url=stored["url"], secrets=(), steps=(), limits=())
    if own and PASSWORD not in own:
        raise rejected(f"Secret {namespace}/{name} exists, and is not that of a repository", "Rename that Secret.")
    shared = _decoded(await get_or_none(federation, SECRETS, SHARED_BUCKET, namespace=SYSTEM_NAMESPACE))
    if options.bucket is None and not shared:
        raise rejected("the federation has no bucket for backups yet", _NAME_BUCKET)
    bucket = options.bucket or bucket_at(shared.get(_URL, "").strip(), shared)
    url = str(options.bucket or stored.get("url") or bucket)
    bucket, written, steps, limits = bucket_at(url, _keys(bucket)), [], [], []
    if not shared:
        written.append(_secret(SYSTEM_NAMESPACE, SHARED_BUCKET, {_URL: url, **_keys(bucket)}))
        steps.append(
            f"Keep the bucket and its keys for other namespaces, in Secret {SYSTEM_NAMESPACE}/{SHARED_BUCKET}."
        )
    exists = False
    try:
        exists = await _has_repository(bucket, namespace)
    except BucketError as error:
        if error.status:
            raise rejected(str(error), "Correct the bucket's URL or its keys.") from error
        limits.append(f"This machine could not test the bucket: {error}. The federation and the nodes must reach it.")
    password = own.get(PASSWORD, "")
    for member in members:  # a member outlasts its federation
        password = password or _decoded(await get_or_none(member, SECRETS, name, namespace=namespace)).get(PASSWORD, "")
    if exists and not (password := password or options.password):
        raise rejected(
            f"{url}/{namespace} already has a repository, and the federation lacks its password",
            f"Set {PASSWORD} to continue it, or choose another prefix with --bucket. "
            "If the namespace was deleted, see `federate retained list`.",
        )
    if not password:
        password = secrets.token_urlsafe(32)
        steps.append(f"Generate the repository's password, in Secret {namespace}/{name}.")
    if (values := {**_keys(bucket), PASSWORD: password}) != own:
        written.append(_secret(namespace, name, values))
        steps += [f"Replace the bucket's keys in Secret {namespace}/{name}."] if own else []
    if stored and stored["url"] != url:
        limits.append(f"The earlier backups stay in {stored['url']}, and a failover no longer uses them.")
    return RepositoryPlan(url=url, secrets=written, steps=steps, limits=limits)


async def _has_repository(bucket: Bucket, namespace: str, region: str = "") -> bool:
    """Raises BucketError."""
    url = presigned(bucket, "GET", f"{namespace}/config", utc_now(), {}, region)
    try:
        return await s3.request("GET", url, bucket.ca) is not None
    except BucketError as error:
        if region or not error.region:
            raise
        return await _has_repository(bucket, namespace, error.region)


async def plan_receivers(federation: ApiClient, options: Options) -> tuple[Object | None, list[str]]:
    """Return the notifications' Secret if it changes, and the names of all receivers. Raises WrongInputError."""
    stored = _decoded(await get_or_none(federation, SECRETS, receivers.NAME, namespace=SYSTEM_NAMESPACE))
    wanted = _secret(SYSTEM_NAMESPACE, receivers.NAME, values := {**stored, **options.receivers})
    listed = receivers.receivers_in(wanted)
    for receiver in listed:
        if receiver.error and receiver.name in options.receivers:
            raise rejected(f"the receiver {receiver.name} is invalid: {receiver.error}", "Correct --notify.")
    return None if values == stored else wanted, [receiver.name for receiver in listed]
