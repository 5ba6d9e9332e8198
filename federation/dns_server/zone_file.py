"""
The name server's copy of the zone on disk, which it serves after a restart until the API server responds.

The file is a cache of the DNSRecordSets. One that cannot be used is ignored, and replaced after the next sync.
"""

import asyncio
import logging
from collections.abc import Mapping
from pathlib import Path

import orjson

from cluster.client.informer import Informer
from cluster.machinery.objects import Key, key_of
from cluster.process.atomic_file import write_atomically
from federation.dns.recordsets import from_spec
from federation.dns_server.zone import FederationZone

log = logging.getLogger(__name__)

SAVE_PAUSE = 0.25
"""Seconds between two writes, so that a burst of changes is written once."""
RETRY = 10.0  # seconds


class ZoneFile:
    """Loads and saves a zone. `servers` are the addresses of its name servers by name."""

    def __init__(self, folder: Path, zone: FederationZone, servers: Mapping[str, list[str]]) -> None:
        self._path = folder / f"{zone.domain}.json"
        self._zone = zone
        self._servers = [[name, addresses] for name, addresses in servers.items()]

    def load(self) -> None:
        """Start serving the saved zone, if there is one."""
        try:
            saved = orjson.loads(self._path.read_bytes())
            record_sets = {Key(namespace, name): from_spec(spec) for namespace, name, spec in saved["recordSets"]}
            # Secondaries transfer changed NS records only if the serial increases.
            serial = int(saved["serial"]) + (saved["servers"] != self._servers)
            self._zone.replace(record_sets, serial)
        except FileNotFoundError:
            return
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            log.warning("ignoring the saved zone %s: %r", self._path, error)
            return
        log.info("serving the saved zone until the API server responds: serial %s", self._zone.serial)

    async def keep_current(self, record_sets: Informer) -> None:
        """Save the zone now, after every change and when cancelled. The zone must already follow the informer."""
        changed = asyncio.Event()
        record_sets.add_handler(lambda _: changed.set(), lambda _old, _new: changed.set(), lambda _: changed.set())
        changed.set()
        writing = asyncio.create_task(asyncio.sleep(0, True))
        try:
            while True:
                await changed.wait()
                changed.clear()
                writing = asyncio.create_task(asyncio.to_thread(self._write, self._content(record_sets)))
                if not await asyncio.shield(writing):
                    changed.set()
                    await asyncio.sleep(RETRY)
                await asyncio.sleep(SAVE_PAUSE)
        finally:
            await writing  # otherwise it could replace the newer content
            if changed.is_set():
                self._write(self._content(record_sets))

    def _content(self, record_sets: Informer) -> bytes:
        specs = [[*key_of(record_set), record_set.get("spec") or {}] for record_set in record_sets.list()]
        return orjson.dumps({"serial": self._zone.full_serial, "servers": self._servers, "recordSets": specs})

    def _write(self, content: bytes) -> bool:
        try:
            write_atomically(self._path, content)
        except OSError as error:
            log.error("cannot save the zone in %s: %s", self._path, error)
            return False
        return True
