"""Finds out what a key may do by sending requests, because S3 cannot be asked. Each function raises BucketError."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from http import HTTPStatus

from cluster.backups.presigning import presigned
from cluster.backups.repository import Bucket
from cluster.clock import utc_now
from cluster.fencing import bucket as s3
from cluster.fencing.bucket import BucketError, content_md5
from cluster.fencing.trial import SAME_KEY_SECONDS

NO_NAMESPACE = "hanse.absent"
"""The name of a namespace has no dot, so no policy for one names this prefix."""


async def has_repository(bucket: Bucket, namespace: str) -> bool:
    return await request(bucket, "GET", f"{namespace}/config") is not None


async def reaches(bucket: Bucket, namespace: str) -> bool:
    """Return whether the key may read the namespace's repository. A revoked key may not."""
    try:
        await has_repository(bucket, namespace)
    except BucketError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        return False
    return True


async def is_limited(bucket: Bucket, namespace: str) -> bool:
    """Return whether the key is denied the prefixes next to the namespace's. It must work for that one."""
    await has_repository(bucket, namespace)
    return not await reaches(bucket, NO_NAMESPACE)


async def try_key(bucket: Bucket, namespace: str) -> None:
    """Send each kind of request that backups and leases need."""
    trial = f"{namespace}/fencing/keys/trial"
    await first_object(bucket, f"{namespace}/keys/")
    await request(bucket, "PUT", trial, b"trial\n")
    await asyncio.sleep(SAME_KEY_SECONDS)
    await request(bucket, "DELETE", trial)
    await request(bucket, "GET", trial)  # a lease needs the status 404 for a missing object


async def first_object(bucket: Bucket, folder: str) -> bytes:
    """Return the start of the XML document that lists the folder's first object."""
    endpoint, name, prefix = bucket.parts
    listing = {"list-type": "2", "max-keys": "1", "prefix": prefix + folder}
    return await request(replace(bucket, url=f"{endpoint}/{name}"), "GET", "", arguments=listing) or b""


async def request(
    bucket: Bucket, method: str, name: str, body: bytes = b"", arguments: Mapping[str, str] | None = None
) -> bytes | None:
    """Send a request for an object, in the region that the server asks for."""

    async def send(region: str) -> bytes | None:
        headers = {"content-md5": content_md5(body)} if body else {}
        url = presigned(bucket, method, name, utc_now(), headers, region, arguments=arguments)
        return await s3.request(method, url, bucket.ca, body)

    try:
        return await send("")
    except BucketError as error:
        if not error.region:
            raise
        return await send(error.region)
