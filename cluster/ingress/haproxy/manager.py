"""
Apply the desired configuration to HAProxy: through the runtime API if possible, otherwise by a reload.

Files are written before runtime changes, so that a restarted HAProxy has them too. Endpoint updates do not wait for a
reload: they are sent to the old worker while it serves, and again to the new worker once it has taken over.
"""

import asyncio
import contextlib
import dataclasses
import logging
import math
import os
import signal
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path

from cluster.client.metrics import Counter
from cluster.clock import monotonic
from cluster.ingress.haproxy.configuration import MAPS, REVISION, Configuration, Refusal, configure
from cluster.ingress.haproxy.generations import Endpoints, Generation, Generations
from cluster.ingress.haproxy.global_sections import HaproxySettings
from cluster.ingress.haproxy.quoting import fingerprint
from cluster.ingress.haproxy.runtime import RuntimeRefused, RuntimeSocket
from cluster.ingress.routes import Endpoint, Owner, Route, ServicePort, Traffic
from cluster.waiting import Backoff, Wait

log = logging.getLogger(__name__)

MIN_RELOAD_INTERVAL = 2.0  # seconds
START_TIMEOUT = 30.0  # seconds for a new worker to start
HANDOVER_TIMEOUT = 5.0  # seconds during which the old worker still accepts connections
POLL_INTERVAL = 0.02  # seconds between checks for the new worker
SIGNAL_RETRY_DELAY = 1.0
"""Seconds before the reload signal is repeated, doubling each time. A starting HAProxy may miss the signal."""
MAX_VALIDATION_ROUNDS = 20
"""Maximum rounds of excluding invalid routes before the previous configuration is kept."""

MAX_UNUSED_SERVERS = 1000
"""Maximum number of servers for deleted Pods before a reload removes them."""

RELOADS = Counter("hanse_ingress_reloads_total", "Reloads of HAProxy.")
CHANGES = Counter("hanse_ingress_runtime_changes_total", "Changes applied through the HAProxy runtime API.", ("kind",))


class ReloadFailed(Exception):
    """The reload failed and HAProxy keeps its previous configuration."""


@dataclass(frozen=True, slots=True)
class Applied:
    refusals: tuple[Refusal, ...] = ()
    """The routes that were rejected."""
    retry_after: float = 0.0
    """Seconds until the next reload is allowed; 0 if everything has been applied."""


class HaproxyManager:
    """
    Manages one HAProxy. One task calls `prepare` and `apply`; another may update endpoints concurrently.

    HAProxy must be started with `haproxy.cfg` in `folder`. `pid_file` belongs to its master process.
    """

    def __init__(
        self, haproxy_settings: HaproxySettings, folder: Path, pid_file: Path, binary: str = "haproxy"
    ) -> None:
        self._places, self._pid_file = haproxy_settings, pid_file
        self._generations = Generations(folder, binary)
        self._socket = RuntimeSocket(haproxy_settings.socket)
        self._running: Configuration | None = None
        """The configuration that the worker started with, plus later map and certificate changes."""
        self._generation: Generation | None = None
        self._endpoints: dict[ServicePort, tuple[Endpoint, ...]] = {}
        self._unsent: set[ServicePort] = set()
        """Services whose current endpoints have not been sent to the worker."""
        self._send_lock = asyncio.Lock()
        self._reloading = False
        self.reloads = 0
        self._reloaded = -MIN_RELOAD_INTERVAL
        self._unused: set[tuple[str, str]] = set()
        """(backend, server) pairs of deleted Pods."""
        self._rejected: dict[tuple[Owner, str], str] = {}
        """(owner, digest of its routes) -> why HAProxy rejects them. These routes return 503."""
        self._unmatchable: set[tuple[Owner, str]] = set()
        """Rejected owners whose host, path or header matches are invalid too. Their routes are replaced."""
        self._bad_certificates: set[str] = set()
        """Digests of certificates that HAProxy cannot load."""

    @property
    def needs_reload(self) -> bool:
        """Whether a runtime change failed or too many unused servers have accumulated."""
        return self._running is None or len(self._unused) > MAX_UNUSED_SERVERS

    async def serves(self) -> bool:
        return bool(await self._socket.generation())

    async def prepare(self, traffic: Traffic) -> None:
        """Write an initial configuration unless a valid one exists from an earlier run. Raises ReloadFailed."""
        if not await self._generations.has_valid():
            self._generations.activate((await self._valid(traffic))[1])

    async def apply(self, traffic: Traffic) -> Applied:
        """Apply the complete configuration. Raises ReloadFailed, in which case HAProxy keeps the previous one."""
        self._clear_changed_rejections(traffic)
        config = configure(self._without_rejected(traffic), self._places)
        before = self._running
        changed = before is None or self.needs_reload or config.structure != before.structure
        pause = self._reloaded + MIN_RELOAD_INTERVAL - monotonic()
        self._unsent |= _differing(self._endpoints, traffic.endpoints)
        self._endpoints = dict(traffic.endpoints)
        await self._send_endpoints()
        if changed and pause > 0:
            return Applied(retry_after=pause)
        if before is None or self._generation is None or changed or self._running is None:
            config = await self._reload(traffic)
        else:
            self._running = config
            self.save()
            try:
                await self._change(self._generation.folder, before, config)
            except RuntimeRefused as why:
                log.warning("reloading HAProxy because a runtime change failed: %s", why)
                self._running = before  # if the reload fails too, the next attempt repeats the change
                config = await self._reload(traffic)
        rejections = (Refusal(owner, message) for (owner, _), message in self._rejected.items())
        return Applied((*config.refusals, *rejections))

    async def set_endpoints(self, service: ServicePort, endpoints: tuple[Endpoint, ...]) -> None:
        """Update the endpoints of one Service without changing anything else."""
        if self._endpoints.get(service) == endpoints:
            return
        self._endpoints[service] = endpoints
        self._unsent.add(service)
        await self._send_endpoints()

    async def abort_requests(self, service: ServicePort, endpoints: Iterable[Endpoint]) -> None:
        """Abort requests that are waiting for unreachable Pods, so that clients can retry."""
        if self._running is None:
            return
        for pool in [pool for pool in self._running.pools.values() if pool.target == service]:
            for endpoint in endpoints:
                try:
                    await self._socket.end_sessions(pool.name, endpoint)
                except RuntimeRefused as why:  # a reload may have removed the server
                    log.info("cannot abort requests to %s: %s", endpoint.address, why)

    def save(self) -> None:
        """Write the runtime changes since the last reload to disk, for a restarted HAProxy."""
        if self._running is not None and self._generation is not None and not self._reloading:
            self._generation.write(self._running, self._endpoints)
            self._generations.activate(self._generation)

    # --- runtime changes ---

    async def _change(self, folder: Path, before: Configuration, config: Configuration) -> None:
        for name in MAPS:
            if before.maps[name] != config.maps[name]:
                await self._socket.set_map(folder / name, config.maps[name])
                CHANGES.inc("map")
        for name, pem in config.certificates.items():
            if before.certificates[name] != pem:
                await self._socket.set_certificate(folder / name, pem)
                CHANGES.inc("certificate")
        if before.maps[REVISION] != config.maps[REVISION]:  # last, because it says that everything else is in place
            await self._socket.set_map(folder / REVISION, config.maps[REVISION])

    async def _send_endpoints(self) -> None:
        """Send pending endpoint changes to the worker. If it rejects one, require a reload."""
        async with self._send_lock:
            while self._unsent and self._running is not None and self._generation is not None:
                service = self._unsent.pop()
                if service not in self._endpoints:  # its routes are about to be removed
                    continue
                try:
                    await self._set_servers(self._running, self._generation, service)
                except RuntimeRefused as why:
                    level = logging.DEBUG if self._reloading else logging.WARNING  # an exiting worker rejects changes
                    log.log(level, "cannot update the endpoints of %s until HAProxy is reloaded: %s", service, why)
                    self._running = None

    async def _set_servers(self, config: Configuration, generation: Generation, service: ServicePort) -> None:
        pools = [pool for pool in config.pools.values() if pool.target == service]
        if not pools:
            return
        async with self._socket.worker(generation.name, 0 if self._reloading else HANDOVER_TIMEOUT) as worker:
            for pool in pools:
                endpoints = self._endpoints.get(service, ())
                unused = await worker.set_servers(pool.name, endpoints, pool.server_options, pool.has_cookie)
                self._unused |= {(pool.name, name) for name in unused}
                CHANGES.inc("endpoints")

    # --- reloads -------------------------------------------------------------------------------------------

    async def _reload(self, traffic: Traffic) -> Configuration:
        self._reloaded = monotonic()  # rejected reloads count too, because validation is slow
        config, generation = await self._valid(traffic)
        written = dict(self._endpoints)
        if written != traffic.endpoints:
            generation.write(config, written)
        self._generations.activate(generation)
        RELOADS.inc()
        self.reloads += 1
        self._reloading = True
        try:
            await self._start_worker(generation.name)
            async with self._send_lock:
                self._running, self._generation = config, generation
                self._unsent = _differing(written, self._endpoints)
                self._unused.clear()
        except ReloadFailed:
            self._running = None
            raise
        finally:
            self._reloading = False
            self._generations.delete_others(generation)
        await self._send_endpoints()
        if self._endpoints != written:
            self.save()
        self._reloaded = monotonic()
        return config

    async def _start_worker(self, name: str) -> None:
        """Reload HAProxy and wait until a worker serves this generation. Raises ReloadFailed."""
        next_call, backoff = 0.0, Backoff(SIGNAL_RETRY_DELAY, math.inf)
        wait = Wait(START_TIMEOUT, POLL_INTERVAL)
        while (runs := await self._socket.generation()) != name:
            now = monotonic()
            if runs and now > next_call:  # if HAProxy is not running, it reads the files when it starts
                with contextlib.suppress(FileNotFoundError, ProcessLookupError, ValueError):
                    os.kill(int(self._pid_file.read_text()), signal.SIGUSR2)
                    next_call = now + backoff.fail()
            if not await wait.pause():
                raise ReloadFailed(f"no HAProxy worker started with {name} within {START_TIMEOUT:g} s")

    async def _valid(self, traffic: Traffic) -> tuple[Configuration, Generation]:
        """Build a valid generation, excluding and recording the routes that HAProxy rejects. Raises ReloadFailed."""
        message = ""
        for _ in range(MAX_VALIDATION_ROUNDS):
            config = configure(self._without_rejected(traffic), self._places)
            generation = self._generations.make(config, traffic.endpoints)
            invalid = await self._generations.check(generation)
            if invalid is None:
                return config, generation
            message = invalid.said
            log.error("HAProxy rejected the configuration: %s", message)
            files = (f"certificates/{name}.pem" for name in invalid.certificates)
            bad = {fingerprint(config.certificates[file]) for file in files if file in config.certificates}
            owners = dict(invalid.owners)
            if not owners and not bad:
                culprit = await self._bisect(self._without_rejected(traffic))
                if culprit is None:
                    break
                if isinstance(culprit, Owner):
                    owners[culprit] = "the configuration is invalid with these routes; see the log of cluster-ingress"
                else:
                    bad.add(culprit)
            self._bad_certificates |= bad
            for owner, routes in _fingerprints(traffic, owners).items():
                if (owner, routes) in self._rejected:
                    self._unmatchable.add((owner, routes))
                self._rejected.setdefault((owner, routes), owners[owner])
        raise ReloadFailed(f"HAProxy keeps the previous configuration: {message}")

    async def _bisect(self, traffic: Traffic) -> Owner | str | None:
        """
        Find the cause of an error that names no line: an owner, or the fingerprint of a certificate.

        Return None if the configuration is invalid without any of them.
        """
        pems = dict.fromkeys(
            fingerprint(certificate.pem) for listener in traffic.listeners for certificate in listener.certificates
        )
        suspects: list[Owner | str] = [*pems, *sorted({route.owner for route in _all_routes(traffic)})]
        valid, invalid = -1, len(suspects)  # numbers of suspects with which the configuration is valid and invalid
        while invalid - valid > 1:
            middle = (valid + invalid) // 2
            config = configure(_without(traffic, set(suspects[middle:])), self._places)
            generation = self._generations.make(config, traffic.endpoints)
            if await self._generations.check(generation) is None:
                self._generations.discard(generation)
                valid = middle
            else:
                invalid = middle
        return suspects[invalid - 1] if invalid else None

    def _clear_changed_rejections(self, traffic: Traffic) -> None:
        current = _fingerprints(traffic, {owner for owner, _ in self._rejected})
        for owner, routes in list(self._rejected):
            if current[owner] != routes:
                del self._rejected[owner, routes]
                self._unmatchable.discard((owner, routes))

    def _without_rejected(self, traffic: Traffic) -> Traffic:
        rejected, unmatchable = ({owner for owner, _ in refusals} for refusals in (self._rejected, self._unmatchable))
        if not rejected and not self._bad_certificates:
            return traffic
        routes = (
            route.without_match()
            if route.owner in unmatchable
            else route.closed()
            if route.owner in rejected
            else route
            for route in traffic.routes
        )
        return dataclasses.replace(
            _without(traffic, self._bad_certificates),
            routes=tuple(filter(None, routes)),
            defaults={table: route for table, route in traffic.defaults.items() if route.owner not in rejected},
        )


def _without(traffic: Traffic, excluded: Collection[Owner | str]) -> Traffic:
    """Remove the routes of these owners and the certificates with these fingerprints."""
    listeners = tuple(
        dataclasses.replace(
            listener,
            certificates=tuple(
                certificate for certificate in listener.certificates if fingerprint(certificate.pem) not in excluded
            ),
        )
        for listener in traffic.listeners
    )
    return dataclasses.replace(
        traffic,
        listeners=listeners,
        routes=tuple(route for route in traffic.routes if route.owner not in excluded),
        defaults={table: route for table, route in traffic.defaults.items() if route.owner not in excluded},
    )


def _differing(known: Endpoints, wanted: Endpoints) -> set[ServicePort]:
    return {service for service, endpoints in wanted.items() if known.get(service) != endpoints}


def _all_routes(traffic: Traffic) -> tuple[Route, ...]:
    return (*traffic.routes, *traffic.defaults.values())


def _fingerprints(traffic: Traffic, owners: Collection[Owner]) -> dict[Owner, str]:
    """Return a fingerprint of each owner's routes. It covers the passwords and CAs, which `repr` leaves out."""
    owned: dict[Owner, list[Route]] = {owner: [] for owner in owners}
    for route in _all_routes(traffic) if owned else ():
        if route.owner in owned:
            owned[route.owner].append(route)
    return {owner: fingerprint(routes, hash(tuple(routes))) for owner, routes in owned.items()}
