"""
Sends NOTIFY to secondaries as soon as the zone changes, until each has requested the new serial.

A secondary can acknowledge and still fail to transfer (server restart, clock skew, packet loss), and would retry only
much later. NOTIFY is therefore repeated a few times until its request arrives.
Source: RFC 1996.
"""

import asyncio
import contextlib
import logging
import secrets
import socket
import struct
from collections.abc import Iterable
from ipaddress import ip_address

from cluster.client.metrics import Counter, Gauge
from cluster.clock import monotonic, unix_time
from cluster.dns.wire import CLASS_IN, HEADER, BadQuery, Type, encode_records
from cluster.waiting import Backoff
from federation.dns.secondaries import Secondary
from federation.dns_server.history import is_newer
from federation.dns_server.tsig import Key, Signer, answers_request
from federation.dns_server.zone import APEX_TTL, FederationZone

log = logging.getLogger(__name__)

NOTIFIED = Counter("federation_dns_notifies_total", "NOTIFY messages sent, by secondary and result.", ("to", "result"))
BEHIND = Gauge("federation_dns_secondaries_behind", "Secondaries that have not requested the current serial.")

START_PAUSE = 1.1
"""Seconds to wait at startup. Requests signed in the first second are rejected (federation.dns_server.tsig)."""
FIRST_WAIT = 0.5  # seconds to wait for a response; doubles up to LAST_WAIT
LAST_WAIT = 15.0
REMIND = (2.0, 5.0, 15.0, 30.0, 60.0)
"""Delays in seconds for repeating an acknowledged NOTIFY until the secondary requests the zone."""


class Notifier:
    """
    Notifies the secondaries.

    Args:
        source: source address, by which secondaries identify the primary. If empty, the route determines it.
        key: TSIG key. None sends unsigned messages, for secondaries that check only the address.
    """

    def __init__(self, zone: FederationZone, secondaries: Iterable[Secondary], source: str, key: Key | None) -> None:
        self._zone = zone
        self._source = source
        self._key = key
        self._followers = [_Follower(secondary) for secondary in secondaries]
        zone.on_serial(self._on_zone_change)
        BEHIND.set_function(lambda: float(sum(follower.is_behind(zone.serial) for follower in self._followers)))

    async def run(self) -> None:
        """Run until cancelled."""
        await asyncio.sleep(START_PAUSE)
        async with asyncio.TaskGroup() as tasks:
            for follower in self._followers:
                tasks.create_task(self._follow(follower))

    def served(self, address: str, serial: int) -> None:
        """Record that a secondary received this serial and will fetch any missing changes."""
        for follower in self._followers:
            if follower.secondary.address == address:
                follower.serial = serial
                follower.requested.set()

    def _on_zone_change(self) -> None:
        for follower in self._followers:
            follower.changed.set()

    async def _follow(self, follower: "_Follower") -> None:
        while True:
            await follower.changed.wait()
            follower.changed.clear()
            for pause in (*REMIND, None):
                if not await self._send_until_acknowledged(follower):
                    break  # the zone changed again
                if pause is None or not await follower.stays_behind(self._zone.serial, pause):
                    break

    async def _send_until_acknowledged(self, follower: "_Follower") -> bool:
        """Send NOTIFY until it is acknowledged. Return False if the serial changed in the meantime."""
        backoff = Backoff(FIRST_WAIT, LAST_WAIT)
        while True:
            sent, wait = monotonic(), backoff.fail()
            try:
                async with asyncio.timeout(wait):
                    await self._exchange(follower.secondary)
            except (OSError, TimeoutError) as error:
                NOTIFIED.inc(str(follower.secondary), "failed")
                log.debug("secondary %s did not answer a NOTIFY: %r", follower.secondary, error)
            else:
                NOTIFIED.inc(str(follower.secondary), "answered")
                return not follower.changed.is_set()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, sent + wait - monotonic())):
                    await follower.changed.wait()
                return False

    async def _exchange(self, to: Secondary) -> None:
        """Send one NOTIFY and wait for the response. Raises OSError."""
        loop = asyncio.get_running_loop()
        identity = secrets.token_bytes(2)
        message = notify_message(self._zone, identity)
        signer = Signer(self._key) if self._key else None
        packet = signer.sign(message) if signer else message
        local = (self._source, 0) if self._source and not ip_address(self._source).is_unspecified else None
        family = socket.AF_INET6 if ":" in to.address else socket.AF_INET
        transport, protocol = await loop.create_datagram_endpoint(
            lambda: _Answer(identity, self._key, signer.mac if signer else b""),
            local_addr=local,
            remote_addr=(to.address, to.port),
            family=family,
        )
        try:
            transport.sendto(packet)
            await protocol.done
        finally:
            transport.close()


class _Follower:
    def __init__(self, secondary: Secondary) -> None:
        self.secondary = secondary
        self.changed = asyncio.Event()
        self.requested = asyncio.Event()
        self.serial: int | None = None
        """The serial last sent in response to its request."""

    def is_behind(self, serial: int) -> bool:
        return self.serial is None or is_newer(serial, self.serial)

    async def stays_behind(self, serial: int, seconds: float) -> bool:
        """Return whether the time passes with neither a request from the secondary nor another change."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while self.is_behind(serial):
                    self.requested.clear()
                    await _wait_for_first(self.requested, self.changed)
                    if self.changed.is_set():
                        return False
        return self.is_behind(serial)


async def _wait_for_first(*events: asyncio.Event) -> None:
    waits = [asyncio.ensure_future(event.wait()) for event in events]
    try:
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for wait in waits:
            wait.cancel()


class _Answer(asyncio.DatagramProtocol):
    def __init__(self, identity: bytes, key: Key | None, mac: bytes) -> None:
        self._identity, self._key, self._mac = identity, key, mac
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def datagram_received(self, data: bytes, addr: object) -> None:
        if self.done.done() or len(data) < HEADER or data[:2] != self._identity or data[2] & 0xF8 != 0xA0:
            return
        try:
            if self._key is not None and not answers_request(data, self._key, self._mac, unix_time()):
                return
        except BadQuery:
            return
        rcode = data[3] & 0x0F
        if rcode:
            self.done.set_exception(OSError(f"it answers a NOTIFY with rcode {rcode}"))
        else:
            self.done.set_result(None)

    def error_received(self, exc: Exception) -> None:
        if not self.done.done():
            self.done.set_exception(exc)


def notify_message(zone: FederationZone, identity: bytes) -> bytes:
    """Build a NOTIFY that includes the SOA, so that a current secondary can skip its query (RFC 1996 §3.7)."""
    question = zone.apex + struct.pack("!HH", Type.SOA, CLASS_IN)
    body = encode_records(zone.apex, [zone.soa(APEX_TTL)])
    return identity + b"\x24\0\0\1\0\1\0\0\0\0" + question + body
