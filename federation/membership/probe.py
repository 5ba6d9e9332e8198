"""Probes the API servers of members. health.py interprets the results."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Self

from cluster.api.resources import NAMESPACES
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.machinery.status_errors import ApiError, Forbidden, Unauthorized
from federation.membership.health import CERTIFICATE_REJECTED, CREDENTIALS_REJECTED, PROBE_INTERVAL, Miss

LATE_SECONDS = 10.0
"""How long a probe that has counted as a miss still waits for its response."""
RIGHTS_INTERVAL = 30.0
"""Seconds between checks that the credentials still permit anything. /readyz answers everyone."""


async def _get_readiness(client: ApiClient) -> None:
    """A server that drains its connections before a restart still serves."""
    await client.request("GET", "/readyz", params={"exclude": "shutdown"})


async def _read_namespace(client: ApiClient) -> None:
    await client.get(NAMESPACES, "default")


async def _read_from_store(client: ApiClient) -> None:
    """Check the same as /readyz, which gives etcd only two seconds and so fails on a busy host that still serves."""
    await _read_namespace(client)
    await client.request("GET", "/readyz?exclude=etcd&exclude=etcd-readiness&exclude=shutdown")


async def _ask(client: ApiClient, check: Callable[[ApiClient], Awaitable[None]]) -> Miss | None:
    try:
        async with asyncio.timeout(LATE_SECONDS):
            await check(client)
    except TimeoutError:
        return Miss(f"no response to GET /readyz within {LATE_SECONDS:g} s")
    except (Unauthorized, Forbidden) as error:
        return Miss(f"its API server rejects the federation's credentials: {error}"[:1024], CREDENTIALS_REJECTED)
    except ApiError as error:
        return _miss(client, str(error))
    return None


def _miss(client: ApiClient, otherwise: str) -> Miss:
    """Prefer a certificate error, which a master that is down would hide."""
    if client.certificate_error:
        return Miss(client.certificate_error[:1024], CERTIFICATE_REJECTED)
    return Miss(otherwise[:1024])


class Prober:
    """
    Tells a slow member from a lost one, without waiting longer for a lost one. Use it with `async with`.

    A probe is a miss after PROBE_INTERVAL, but its request continues. A late response shows that the member is alive.
    """

    def __init__(self) -> None:
        self._requests: dict[asyncio.Task[Miss | None], ApiClient] = {}
        self._rights_due: dict[ApiClient, float] = {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.cancel_others(())

    async def probe(
        self, client: ApiClient, on_late_response: Callable[[], None], *, is_administrator: bool = False
    ) -> Miss | None:
        """
        Return why the member has not responded in time, or None if it is healthy.

        `is_administrator` says that the credentials had all permissions, so that it is a miss if they have lost them.
        """
        server, request = client.server, self._start(client, _get_readiness)
        is_due = is_administrator and monotonic() >= self._rights_due.get(client, 0.0)
        requests = [request, self._start(client, _read_namespace)] if is_due else [request]
        done, _ = await asyncio.wait(requests, timeout=PROBE_INTERVAL)
        results = {each: each.result() for each in done if not each.cancelled()}
        for miss in map(results.get, requests[1:]):
            if miss is not None and miss.reason == CREDENTIALS_REJECTED:
                return miss
        if is_due:
            self._rights_due[client] = monotonic() + RIGHTS_INTERVAL
        if request in results:
            if results[request] is not None and client.server == server:
                client.pass_over()  # another master may be ready
            return results[request]
        client.pass_over()  # a dead host never responds, so try another master next time

        def report_if_healthy(late: asyncio.Task[Miss | None]) -> None:
            if not late.cancelled() and late.result() is None:
                on_late_response()

        request.add_done_callback(report_if_healthy)
        if not request.cancelled():  # otherwise the client is being closed
            self._start(client, _read_from_store).add_done_callback(report_if_healthy)
        return _miss(client, f"no response to GET /readyz within {PROBE_INTERVAL:g} s")

    def _start(self, client: ApiClient, check: Callable[[ApiClient], Awaitable[None]]) -> asyncio.Task[Miss | None]:
        request = asyncio.create_task(_ask(client, check), name="probe")
        self._requests[request] = client
        request.add_done_callback(self._requests.pop)
        return request

    async def cancel_others(self, clients: Collection[ApiClient]) -> None:
        """Cancel the requests of all other clients. Call it before closing those, or a retry would open them again."""
        self._rights_due = {client: due for client, due in self._rights_due.items() if client in clients}
        if requests := [request for request, client in self._requests.items() if client not in clients]:
            for request in requests:
                request.cancel()
            await asyncio.wait(requests)
