"""
Keeps HAProxy at what is wanted: at once where that goes while it runs, else by a reload.

Files are written before anything is told, so that a HAProxy that starts anew has all of it. Endpoints do not wait for
a reload: the worker that leaves is told of them while it serves, and the new one once more when it has taken over.
"""

import asyncio
import contextlib
import dataclasses
import logging
import os
import signal
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from cluster.client.metrics import Counter
from cluster.ingress.haproxy.beginning import Places
from cluster.ingress.haproxy.configuration import MAPS, Configuration, Refusal, configure
from cluster.ingress.haproxy.generations import Endpoints, Generation, Generations
from cluster.ingress.haproxy.runtime import RuntimeRefused, RuntimeSocket
from cluster.ingress.haproxy.words import digest
from cluster.ingress.routes import Endpoint, Owner, ServicePort, Traffic

log = logging.getLogger(__name__)

BETWEEN_RELOADS = 2.0  # seconds
STARTS_WITHIN = 30.0  # seconds, for a new worker
HANDS_OVER_WITHIN = 5.0  # seconds in which the worker before still takes connections
LOOK = 0.02  # seconds between looks for it
TELL_AGAIN = 1.0
"""Seconds after which HAProxy is told once more, twice as long each time: one that is starting may not hear it."""
MOST_ROUNDS = 20
"""Of keeping out who spoils a configuration, before the old one stays."""

MOST_UNUSED = 1000
"""Servers of Pods that are gone, before a reload forgets them."""

RELOADS = Counter("hanse_ingress_reloads_total", "Reloads of HAProxy.")
CHANGES = Counter("hanse_ingress_runtime_changes_total", "Changes that HAProxy took while it ran.", ("kind",))


class ReloadFailed(Exception):
    """HAProxy goes on as it was. Remedy: what the message says."""


@dataclass(frozen=True, slots=True)
class Applied:
    refusals: tuple[Refusal, ...] = ()
    """What owners do not get."""
    again_after: float = 0.0
    """Seconds until the next reload may be; 0: all is in force."""


class HaproxyKeeper:
    """
    One task calls `prepare` and `apply`; another one may tell of endpoints meanwhile.

    Args:
        folder: For files; whoever starts HAProxy gives it `haproxy.cfg` from there.
        pid_file: Of HAProxy's master process, where one runs.
    """

    def __init__(self, places: Places, folder: Path, pid_file: Path, binary: str = "haproxy") -> None:
        self._places, self._pid_file = places, pid_file
        self._generations = Generations(folder, binary)
        self._socket = RuntimeSocket(places.socket)
        self._runs: Configuration | None = None
        """What the worker was started with, and its maps and certificates since."""
        self._generation: Generation | None = None
        self._endpoints: dict[ServicePort, tuple[Endpoint, ...]] = {}
        self._untold: set[ServicePort] = set()
        """Services whose endpoints the worker does not have."""
        self._telling = asyncio.Lock()
        self._reloading = False
        self.reloads = 0
        self._reloaded = -BETWEEN_RELOADS
        self._unused: set[tuple[str, str]] = set()
        """Backend and server of Pods that are gone."""
        self._spoilers: dict[tuple[Owner, str], str] = {}
        """Owner and digest of its routes -> why HAProxy does not take them; they answer 503."""
        self._unmatchable: set[tuple[Owner, str]] = set()
        """Spoilers whose hosts, paths or headers HAProxy does not take either; they are left out."""
        self._bad_certificates: set[str] = set()
        """Digests of what HAProxy does not load."""

    @property
    def needs_reload(self) -> bool:
        """HAProxy did not take a change, or carries too much that is gone."""
        return self._runs is None or len(self._unused) > MOST_UNUSED

    async def serves(self) -> bool:
        return bool(await self._socket.generation())

    async def prepare(self, traffic: Traffic) -> None:
        """A configuration to start with, where an earlier run left none that is good. Raises ReloadFailed."""
        if not await self._generations.has_good():
            self._generations.put_in_force((await self._valid(traffic))[1])

    async def apply(self, traffic: Traffic) -> Applied:
        """All of it. Raises ReloadFailed, after which HAProxy serves as before."""
        self._forget_mended(traffic)
        made = configure(self._without_spoilers(traffic), self._places)
        before = self._runs
        changed = before is None or self.needs_reload or made.structure != before.structure
        pause = self._reloaded + BETWEEN_RELOADS - time.monotonic()
        self._untold |= _differing(self._endpoints, traffic.endpoints)
        self._endpoints = dict(traffic.endpoints)
        await self._tell_endpoints()
        if changed and pause > 0:
            return Applied(again_after=pause)
        if before is None or self._generation is None or changed or self._runs is None:
            made = await self._reload(traffic)
        else:
            self._runs = made
            self.save()
            try:
                await self._change(self._generation.folder, before, made)
            except RuntimeRefused as why:
                log.warning("HAProxy is reloaded, since it did not take a change: %s", why)
                made = await self._reload(traffic)
        spoiled = (Refusal(owner, why) for (owner, _), why in self._spoilers.items())
        return Applied((*made.refusals, *spoiled))

    async def set_endpoints(self, service: ServicePort, endpoints: tuple[Endpoint, ...]) -> None:
        """Of one Service, without a look at anything else."""
        if self._endpoints.get(service) == endpoints:
            return
        self._endpoints[service] = endpoints
        self._untold.add(service)
        await self._tell_endpoints()

    async def give_up(self, service: ServicePort, endpoints: Iterable[Endpoint]) -> None:
        """Requests that wait for Pods which cannot answer any more end: whoever sent them may try again."""
        if self._runs is None:
            return
        for pool in [pool for pool in self._runs.pools.values() if pool.target == service]:
            for endpoint in endpoints:
                try:
                    await self._socket.end_sessions(pool.name, endpoint)
                except RuntimeRefused as why:  # a reload may have forgotten the server
                    log.info("requests to %s end by themselves: %s", endpoint.address, why)

    def save(self) -> None:
        """What has changed since the reload, for a HAProxy that starts anew."""
        if self._runs is not None and self._generation is not None and not self._reloading:
            self._generation.write(self._runs, self._endpoints)
            self._generations.put_in_force(self._generation)

    # --- while it runs -------------------------------------------------------------------------------------

    async def _change(self, folder: Path, before: Configuration, made: Configuration) -> None:
        for name in MAPS:
            if before.maps[name] != made.maps[name]:
                await self._socket.set_map(folder / name, made.maps[name])
                CHANGES.inc("map")
        for name, pem in made.certificates.items():
            if before.certificates[name] != pem:
                await self._socket.set_certificate(folder / name, pem)
                CHANGES.inc("certificate")

    async def _tell_endpoints(self) -> None:
        """Those that the worker does not have. What it refuses comes with a reload."""
        async with self._telling:
            while self._untold and self._runs is not None and self._generation is not None:
                service = self._untold.pop()
                if service not in self._endpoints:  # its routes go; until then they lead where they did
                    continue
                try:
                    await self._set_servers(self._runs, self._generation, service)
                except RuntimeRefused as why:
                    level = logging.DEBUG if self._reloading else logging.WARNING  # one that leaves takes nothing
                    log.log(level, "HAProxy has other endpoints of %s until it is reloaded: %s", service, why)
                    self._runs = None

    async def _set_servers(self, made: Configuration, generation: Generation, service: ServicePort) -> None:
        pools = [pool for pool in made.pools.values() if pool.target == service]
        if not pools:
            return
        async with self._socket.worker(generation.name, 0 if self._reloading else HANDS_OVER_WITHIN) as worker:
            for pool in pools:
                unused = await worker.set_servers(pool.name, self._endpoints.get(service, ()), pool.server_options)
                self._unused |= {(pool.name, name) for name in unused}
                CHANGES.inc("endpoints")

    # --- reloads -------------------------------------------------------------------------------------------

    async def _reload(self, traffic: Traffic) -> Configuration:
        self._reloaded = time.monotonic()  # of a refused one as well: checking takes time
        made, generation = await self._valid(traffic)
        written = dict(self._endpoints)
        if written != traffic.endpoints:
            generation.write(made, written)
        self._generations.put_in_force(generation)
        RELOADS.inc()
        self.reloads += 1
        self._reloading = True
        try:
            await self._start_worker(generation.name)
            async with self._telling:
                self._runs, self._generation = made, generation
                self._untold = _differing(written, self._endpoints)
                self._unused.clear()
        except ReloadFailed:
            self._runs = None
            raise
        finally:
            self._reloading = False
            self._generations.forget_others(generation)
        await self._tell_endpoints()
        if self._endpoints != written:
            self.save()
        self._reloaded = time.monotonic()
        return made

    async def _start_worker(self, name: str) -> None:
        """Returns when one serves that has read this generation. Raises ReloadFailed."""
        next_call, pause = 0.0, TELL_AGAIN
        deadline = time.monotonic() + STARTS_WITHIN
        while (runs := await self._socket.generation()) != name:
            now = time.monotonic()
            if now > deadline:
                raise ReloadFailed(f"no worker of HAProxy runs with {name} after {STARTS_WITHIN:g} s")
            if runs and now > next_call:  # without any, whoever starts HAProxy gives it our files
                with contextlib.suppress(FileNotFoundError, ProcessLookupError, ValueError):
                    os.kill(int(self._pid_file.read_text()), signal.SIGUSR2)
                    next_call, pause = now + pause, 2 * pause
            await asyncio.sleep(LOOK)

    async def _valid(self, traffic: Traffic) -> tuple[Configuration, Generation]:
        """Whoever spoils it is kept out, and remembered. Raises ReloadFailed."""
        said = ""
        for _ in range(MOST_ROUNDS):
            made = configure(self._without_spoilers(traffic), self._places)
            generation = self._generations.make(made, traffic.endpoints)
            invalid = await self._generations.check(generation)
            if invalid is None:
                return made, generation
            said = invalid.said
            log.error("HAProxy does not take a configuration: %s", said)
            for owner, why in invalid.owners.items():
                spoiler = owner, _routes_of(traffic, owner)
                if spoiler in self._spoilers:
                    self._unmatchable.add(spoiler)
                self._spoilers.setdefault(spoiler, why)
            bad = {digest(made.certificates[f"certificates/{name}.pem"]) for name in invalid.certificates}
            self._bad_certificates |= bad
            if not invalid.owners and not bad:
                break
        raise ReloadFailed(f"HAProxy goes on with the configuration before: {said}")

    def _forget_mended(self, traffic: Traffic) -> None:
        for owner, routes in list(self._spoilers):
            if _routes_of(traffic, owner) != routes:
                del self._spoilers[owner, routes]
                self._unmatchable.discard((owner, routes))

    def _without_spoilers(self, traffic: Traffic) -> Traffic:
        spoilers, unmatchable = ({owner for owner, _ in those} for those in (self._spoilers, self._unmatchable))
        if not spoilers and not self._bad_certificates:
            return traffic
        listeners = tuple(
            dataclasses.replace(
                each, certificates=tuple(c for c in each.certificates if digest(c.pem) not in self._bad_certificates)
            )
            for each in traffic.listeners
        )
        return dataclasses.replace(
            traffic,
            listeners=listeners,
            routes=tuple(
                route.closed() if route.owner in spoilers else route
                for route in traffic.routes
                if route.owner not in unmatchable
            ),
            defaults={table: route for table, route in traffic.defaults.items() if route.owner not in spoilers},
        )


def _differing(known: Endpoints, wanted: Endpoints) -> set[ServicePort]:
    return {service for service, endpoints in wanted.items() if known.get(service) != endpoints}


def _routes_of(traffic: Traffic, owner: Owner) -> str:
    ours = (route for route in (*traffic.routes, *traffic.defaults.values()) if route.owner == owner)
    return digest(*ours)
