"""Chooses the key that a namespace gets: the given one, or a narrower one that the server issues with it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from http import HTTPStatus

from cluster.data.buckets import trials as bucket_trials
from cluster.data.errors import BackupError
from cluster.data.repositories.bucket import BucketError
from cluster.data.repositories.repository import CA, SESSION_TOKEN, Bucket, parse_location
from federation.applications.command.keys import minio
from federation.applications.command.keys.holders import Holder, key_id_of
from federation.applications.command.keys.reach import Reach, reach_of
from federation.applications.command.keys.servers import UNKNOWN, Server, identify
from federation.applications.command.options import rejected
from federation.errors import FederateError

NAME_BUCKET = "Add --bucket s3:https://HOST/BUCKET, and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY."


def bucket_at(url: str, variables: Mapping[str, str]) -> Bucket:
    """Return the bucket with a key that does not expire. Raises WrongInputError."""
    try:
        location = parse_location(url, variables) if url.startswith("s3:") else None
    except BackupError as error:
        raise rejected(error.why, NAME_BUCKET) from error
    if not isinstance(location, Bucket):
        raise rejected("a standby can restore only from a bucket, whose URL begins with s3:", NAME_BUCKET)
    if SESSION_TOKEN in location.variables:
        raise rejected("temporary keys would expire", f"Use permanent keys, and unset {SESSION_TOKEN}.")
    return location


def secret_values(bucket: Bucket) -> dict[str, str]:
    return {**bucket.variables, **({CA: bucket.ca} if bucket.ca else {})}


@dataclass(frozen=True, slots=True)
class KeyChoice:
    bucket: Bucket
    """It has the given key."""
    namespace: str
    reach: Reach = field(default_factory=Reach)
    """That of the given key."""
    server: Server = UNKNOWN
    issues: bool = False
    untested: str = ""
    """Why this machine got no answer from the bucket."""

    @property
    def key_id(self) -> str:
        return key_id_of(self.bucket.variables)

    @property
    def repository(self) -> str:
        return f"{self.bucket}/{self.namespace}"

    async def obtain(self) -> dict[str, str]:
        """Return the values for the namespace's Secret. Raises FederateError."""
        if not self.issues:
            return secret_values(self.bucket)
        try:
            issued = await minio.issue(self.bucket, self.namespace)
            await bucket_trials.try_key(issued, self.namespace)
            if not await bucket_trials.is_limited_to_prefix(issued, self.namespace):
                raise BucketError(f"the server ignores the policy of the key {key_id_of(issued.variables)}")
        except BucketError as error:
            what, again = f"namespace {self.namespace} got no key", "Fix the cause, and run the same command again."
            raise FederateError(what, why=str(error), next_step=again) from error
        return secret_values(issued)


async def _examine_key(bucket: Bucket, namespace: str, holders: Sequence[Holder]) -> KeyChoice:
    """Return the choice of the given key itself. Raises BucketError if the bucket rejects it."""
    try:
        return KeyChoice(bucket, namespace, await reach_of(bucket, namespace, holders))
    except BucketError as error:
        if error.status:
            raise
        return KeyChoice(bucket, namespace, untested=str(error))


async def choose_key(bucket: Bucket, namespace: str, holders: Sequence[Holder]) -> KeyChoice:
    """
    Return the narrowest choice. Changes nothing. Raises WrongInputError.

    A key that has issued others is never handed out itself, as it would be during an outage of the bucket.
    """
    try:
        if not (choice := await _examine_key(bucket, namespace, holders)).untested:
            await bucket_trials.try_listing(bucket, namespace)
            choice = replace(choice, server=await identify(bucket))
        is_narrowable = choice.server.issues_keys and not choice.reach.is_limited_to_prefix
        if is_narrowable and await minio.can_issue(bucket, namespace):
            return replace(choice, issues=True)
    except BucketError as error:
        raise rejected(f"for {bucket}/{namespace}, {error}", "Correct the bucket's URL or its keys.") from error
    if issued := next((holder for holder in holders if holder.was_issued_with(choice.key_id)), None):
        why = choice.untested or "the server does not allow that"
        raise rejected(
            f"the key {choice.key_id} has issued that of Secret {issued.secret}, but issues none for {bucket}: {why}",
            f"Try again, or give the namespace its own key. {choice.server.advice(namespace, is_protected=False)}",
        )
    return choice


async def still_works(holder: Holder, url: str, holders: Sequence[Holder] = ()) -> KeyChoice | None:
    """Examine the Secret's key, and return None if it is incomplete or the bucket denies it the repository."""
    try:
        return await _examine_key(bucket := bucket_at(url, holder.values), holder.secret.namespace, holders)
    except FederateError:
        return None
    except BucketError as error:
        is_denied = error.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
        return None if is_denied else KeyChoice(bucket, holder.secret.namespace, untested=str(error))
