"""Tells a cluster's federation that a command may take the API or a node away, so that no failover loses writes."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator

from cluster.client.rest import ApiClient
from cluster.data.leases import maintenance
from cluster.machinery.status_errors import ApiError
from provisioner.actions.admin_client import admin_client
from provisioner.run import Run

log = logging.getLogger(__name__)

HOLDER = "provision"
REQUEST_SECONDS, RECEIPT_SECONDS, RENEW_SECONDS = 3.0, 10.0, 30.0
_HARMLESS = ("etcd snapshot", "etcd recovery-key", "machines", "nodes accept-key", "pools", "state")
"""The beginnings of the commands that change a cluster without interrupting it. Every other one is announced."""
_TAKES_TURN = "os-update"
"""It announces each reboot in its turn. Two members that announced first would each wait for the other."""


def is_disruptive(verb: str) -> bool:
    return not verb.startswith((*_HARMLESS, _TAKES_TURN))


@contextlib.asynccontextmanager
async def announced(run: Run, verb: str) -> AsyncIterator[None]:
    """Keep an announcement alive. After a failure it lasts until it expires, because the cluster may still be down."""
    if not verb or run.home.kind != "cluster" or not (run.home.path / "admin.conf").exists():
        yield
        return
    reason = f"provision {verb}"
    announcement = await _announce(run, reason)
    if announcement == "":
        yield
        return
    if announcement is not None:
        await _wait_received(run, announcement)
    renewing = asyncio.create_task(_renew(run, reason))
    try:
        yield
    finally:
        renewing.cancel()
        await asyncio.wait([renewing])
    async with _request(run, REQUEST_SECONDS) as client:
        await maintenance.end(client, HOLDER)


@contextlib.asynccontextmanager
async def _request(run: Run, seconds: float) -> AsyncIterator[ApiClient]:
    """The command may be what repairs the API, or replaces its credentials, so a failed request does not stop it."""
    async with admin_client(run) as client:
        try:
            async with asyncio.timeout(seconds):
                yield client
        except (ApiError, TimeoutError) as error:
            log.debug("a request about the announcement of maintenance failed: %r", error)


async def _announce(run: Run, reason: str) -> str | None:
    """Return the ID, an empty string if no federation listens, or None if the API did not answer."""
    async with _request(run, REQUEST_SECONDS) as client:
        return await maintenance.announce(client, HOLDER, reason)
    return None  # type: ignore[unreachable]  # _request suppresses errors


async def _wait_received(run: Run, announcement: str) -> None:
    message = "warning: the federation has not confirmed the maintenance, and may fail over if the cluster is away"
    async with _request(run, RECEIPT_SECONDS) as client:
        await maintenance.wait_received(client, announcement)
        minutes = maintenance.SECONDS // 60
        message = f"announced maintenance: the federation keeps the data here through an outage of {minutes} minutes"
    run.progress.line(message)


async def _renew(run: Run, reason: str) -> None:
    while True:
        await asyncio.sleep(RENEW_SECONDS)
        await _announce(run, reason)
