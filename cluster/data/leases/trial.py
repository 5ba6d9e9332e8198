"""
Tries the requests that fencing needs. Each function raises BucketError with what the bucket lacks.

`python -m cluster.data.leases.trial` tries those of a node with the Witness on standard input, and prints the error.
"""

import asyncio
import secrets
import sys
from dataclasses import replace

import msgspec

from cluster.clock import monotonic, utc_now
from cluster.data.leases.fences import Witness
from cluster.data.leases.renewal import Renewal
from cluster.data.leases.witness import LEASE, REVOCATION, TRIAL, TermObjects
from cluster.data.repositories import bucket
from cluster.data.repositories.bucket import BucketError

SAME_KEY_SECONDS = 1.1
"""The pause between writes to one key. R2 rejects faster ones, and Last-Modified does not tell them apart."""


async def request(objects: TermObjects, method: str, name: str, body: bytes = b"") -> bytes | None:
    """Send a request with the bucket's keys. A response to GET includes the server's record of the write."""
    url = objects.url(method, name, utc_now(), body)
    return await bucket.request(method, url, objects.bucket.ca, body, stamped=True)


async def with_region(objects: TermObjects) -> TermObjects:
    """Return the objects with the region that the server asks for, if it rejects the expected one."""
    try:
        await request(objects, "GET", REVOCATION)
    except BucketError as error:
        if not error.region:
            raise
        return replace(objects, region=error.region)
    return objects


async def try_as_federation(objects: TermObjects) -> None:
    """Write trial objects, to check that a read returns the last write and that a repeated write shows."""
    content, stamps = secrets.token_hex(16).encode(), set()
    for _ in range(2):
        await request(objects, "PUT", TRIAL, content)
        stored = await request(objects, "GET", TRIAL)
        if stored is None or not stored.startswith(content):
            raise BucketError("the bucket lacks read-after-write consistency: a GET request missed the last write")
        stamps.add(stored)
        await asyncio.sleep(SAME_KEY_SECONDS)
    if len(stamps) == 1:
        raise BucketError("the bucket changes neither Last-Modified nor the version when an object is written again")
    # A missing lease object never expires, so a failover would wait for a whole lease after the revocation.
    if await request(objects, "GET", LEASE) is None:
        try:
            await request(objects, "PUT", LEASE, b"unused\n")
        except BucketError as error:
            if not error.is_throttled:  # otherwise a node has just written it
                raise


async def try_as_node(witness: Witness) -> None:
    renewal = Renewal(monotonic)
    await renewal.write(witness)
    if await bucket.request("GET", witness.get_lease, witness.ca) is None:
        raise BucketError("the bucket lacks read-after-write consistency: a GET request missed the last write")
    await renewal.require_no_revocation(witness)


def main() -> None:
    try:
        asyncio.run(try_as_node(msgspec.json.decode(sys.stdin.buffer.read(), type=Witness)))
    except BucketError as error:
        sys.stdout.write(f"{error}\n")


if __name__ == "__main__":
    main()
