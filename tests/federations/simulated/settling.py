"""`settle()` waits until the controllers of a simulation have nothing left to do."""

import asyncio
import contextlib
import weakref
from collections.abc import Iterator
from unittest import mock

from cluster.client.informer import Informer
from cluster.client.workqueue import WorkQueue
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError
from tests.waiting import until

QUIET_SECONDS = 1.0
"""Virtual seconds without a change. Controllers delay some writes by less than this, to batch them."""
_RESPONSE_SECONDS = 0.05

_informers: list[Informer] = []
_queues: weakref.WeakSet[WorkQueue] = weakref.WeakSet()


@contextlib.contextmanager
def tracking() -> Iterator[None]:
    """Record the informers that run and the work queues that are created during the block."""
    run_informer, create_queue = Informer.run, WorkQueue.__init__

    async def run(informer: Informer) -> None:
        _informers.append(informer)
        try:
            await run_informer(informer)
        finally:
            _informers.remove(informer)

    def create(queue: WorkQueue, **backoff: float) -> None:
        create_queue(queue, **backoff)
        _queues.add(queue)

    with mock.patch.object(Informer, "run", run), mock.patch.object(WorkQueue, "__init__", create):
        yield
    _queues.clear()


async def settle() -> None:
    """
    Wait until every informer has what its server has, every queue is idle, and no informer has changed for a second.

    Work that is scheduled for later, such as the end of a toleration, does not count. To reach it, sleep. Informers of
    servers that do not respond do not count either.
    """
    __tracebackhide__ = True

    async def is_settled() -> bool:
        versions = _versions()
        await asyncio.sleep(QUIET_SECONDS)
        changed = [informer.resource.qualified for informer, _ in _versions() ^ versions]
        assert not changed, f"informers are still changing: {changed}"
        busy = [queue for queue in _queues if not queue._closed and (len(queue) or queue.working)]
        assert not busy, f"queues have work: {[[*queue._waiting, *queue._working] for queue in busy]}"
        behind = [informer.resource.qualified for informer in list(_informers) if await _is_behind(informer)]
        assert not behind, f"informers are behind their servers: {behind}"
        return True

    await until(is_settled, "the controllers to settle", ignore=(AssertionError,))


def _versions() -> set[tuple[Informer, str]]:
    return {(informer, informer.last_version) for informer in _informers}


async def _is_behind(informer: Informer) -> bool:
    """Compare objects, because the version of an informer advances only with the changes that it selects."""
    try:
        async with asyncio.timeout(_RESPONSE_SECONDS):
            stored = await informer._client.list(
                informer.resource,
                namespace=informer._namespace,
                field_selector=informer._field_selector,
                label_selector=informer._label_selector,
                metadata_only=True,
            )
    except (ApiError, TimeoutError):
        return False
    return not informer.has_synced or _by_key(stored.get("items") or []) != _by_key(informer.list())


def _by_key(objects: list[Object]) -> dict[Key, str]:
    return {key_of(obj): obj["metadata"]["resourceVersion"] for obj in objects}
