"""
Compact old revisions every five minutes so that etcd's database does not grow without bound.

API servers coordinate with a compare-and-swap on one key: the winner compacts to the revision that was current five
minutes earlier. Key and protocol match upstream, so Hanse and upstream API servers can share a store.
"""

import asyncio
import logging
from collections.abc import Callable

from cluster.store import backend
from cluster.store.backend import Backend, StoreError

log = logging.getLogger(__name__)

KEY = b"compact_rev_key"


async def run(client: Backend, interval: float, on_compacted: Callable[[int], None] = lambda revision: None) -> None:
    """
    Compact periodically until cancelled.

    Args:
        interval: Seconds between compactions; 0 disables them.
        on_compacted: Called with the compacted revision, whichever API server compacted.
    """
    version, revision = 0, 0
    while interval > 0:
        await asyncio.sleep(interval)
        try:
            version, revision = await _compact(client, version, revision, on_compacted)
        except StoreError as error:
            log.warning("compaction failed and will be retried: %s", error)


async def _compact(
    client: Backend, version: int, revision: int, on_compacted: Callable[[int], None]
) -> tuple[int, int]:
    value = str(revision).encode()
    response = await client.txn([backend.compare_version(KEY, version)], [backend.put(KEY, value)], [backend.get(KEY)])
    now = int(response.header.revision)
    if not response.succeeded:
        kvs = response.responses[0].response_range.kvs
        if not kvs:
            return 0, now
        on_compacted(int(kvs[0].value))
        return int(kvs[0].version), now
    if revision > 0:
        await client.compact(revision)
        log.info("compacted to revision %d", revision)
        on_compacted(revision)
    return version + 1, now
