"""
Forward queries for external names to the resolvers in /etc/resolv.conf and cache the responses.

Each query uses a new socket and a random ID, so an attacker must guess both to forge a response. Identical concurrent
queries share one upstream query. Responses are cached as bytes, and their TTLs are reduced when they are served.
"""

import asyncio
import logging
import secrets
import socket
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.client.metrics import Counter
from cluster.clock import monotonic
from cluster.dns.names import name_end
from cluster.dns.wire import HEADER, MAX_UDP_EDNS, Query, Rcode, Type, build_query
from cluster.machinery.memo import MIB, Memo
from cluster.net.families import FAMILIES

log = logging.getLogger(__name__)

FORWARDED = Counter("coredns_forward_requests_total", "Queries forwarded to upstream resolvers.", ("to",))
CACHE_HITS = Counter("coredns_cache_hits_total", "Responses served from the cache.", ("type",))

MAX_TTL = 30  # seconds: as the Corefile of kubeadm, `cache 30`
MIN_TTL = 1  # seconds
TRY_TIMEOUT = 1.5  # seconds before the next resolver is tried
MAX_TRIES = 3
MAX_IN_FLIGHT = 1000
"""Maximum number of concurrent queries; further ones fail. Like `max_concurrent` in CoreDNS."""


@dataclass(frozen=True, slots=True)
class Reply:
    """The part of an upstream response that follows the question section."""

    flags: int
    """Second flags byte: RA, AD, rcode."""
    counts: bytes
    """ANCOUNT and NSCOUNT. The additional section, including OPT, is dropped."""
    body: bytes
    ttl_offsets: tuple[int, ...]
    """Offsets of the TTL fields in `body`."""
    ttl: int
    """Seconds for which the reply may be cached."""
    authoritative_denial: bool

    def aged(self, seconds: int) -> bytes:
        if not seconds:
            return self.body
        body = bytearray(self.body)
        for offset in self.ttl_offsets:
            (ttl,) = struct.unpack_from("!I", body, offset)
            struct.pack_into("!I", body, offset, max(0, ttl - seconds))
        return bytes(body)


class BadReply(Exception):
    """The packet is not a valid response to the query."""


def parse_reply(data: bytes, identity: int, question: bytes) -> tuple[Reply, bool]:
    """
    Parse a resolver's packet and return (reply, whether it was truncated).

    Record bytes are not rewritten: their compression pointers stay valid because the question section keeps its length.
    Raises BadReply if the packet is forged, malformed or a response to another query.
    """
    if len(data) < HEADER + len(question) or int.from_bytes(data[:2], "big") != identity or not data[2] & 0x80:
        raise BadReply("the response ID does not match the query")
    qd, an, ns, _ = struct.unpack("!HHHH", data[4:HEADER])
    end = HEADER + len(question)
    if qd != 1 or data[HEADER : end - 4].lower() + data[end - 4 : end] != question:
        raise BadReply("the question section does not match the query")
    offsets, ttls, minimum, offset = [], [], None, end
    for index in range(an + ns):
        behind = name_end(data, offset)
        if behind is None:
            raise BadReply("a name is truncated")
        offset = behind
        if offset + 10 > len(data):
            raise BadReply("a record is truncated")
        rtype, _, ttl, length = struct.unpack_from("!HHIH", data, offset)
        offsets.append(offset + 4 - end)
        ttls.append(ttl)
        if rtype == Type.SOA and index >= an and offset + 10 + length <= len(data) and length >= 20:
            (minimum,) = struct.unpack_from("!I", data, offset + 6 + length)
        offset += 10 + length
        if offset > len(data):
            raise BadReply("a record is truncated")
    rcode = data[3] & 0x0F
    if rcode not in (Rcode.NOERROR, Rcode.NXDOMAIN):
        keep = 0
    elif an:
        keep = min(ttls[:an])
    else:
        # A negative response without an SOA must not be cached: RFC 2308 §5.
        keep = 0 if minimum is None else min(minimum, *ttls)
    reply = Reply(
        flags=0x80 | (data[3] & 0x2F),
        counts=data[6:10],
        body=data[end:offset],
        ttl_offsets=tuple(offsets),
        ttl=min(keep, MAX_TTL),
        authoritative_denial=rcode == Rcode.NXDOMAIN or not an,
    )
    return reply, bool(data[2] & 0x02)


class _ReplyProtocol(asyncio.DatagramProtocol):
    def __init__(self, identity: int, question: bytes) -> None:
        self._identity, self._question = identity, question
        self.reply: asyncio.Future[tuple[Reply, bool]] = asyncio.get_running_loop().create_future()

    def datagram_received(self, data: bytes, addr: object) -> None:
        if self.reply.done():
            return
        try:
            self.reply.set_result(parse_reply(data, self._identity, self._question))
        except BadReply as bad:
            log.debug("ignored a packet from %s: %s", addr, bad)

    def error_received(self, exc: Exception) -> None:
        if not self.reply.done():
            self.reply.set_exception(exc)


class Forwarder:
    """A caching forwarder. `resolvers` are (address, port) pairs in query order; if empty, every query fails."""

    def __init__(self, resolvers: Sequence[tuple[str, int]]) -> None:
        self.resolvers = tuple(resolvers)
        self._first = 0
        self._cache: Memo[bytes, tuple[float, Reply]] = Memo("dns_forwarded", 8 * MIB)
        self._in_flight: dict[bytes, asyncio.Task[Reply | None]] = {}

    def cached(self, key: bytes) -> tuple[Reply, int] | None:
        """Return an unexpired cached reply and its age in seconds."""
        held = self._cache.get(key)
        if held is None:
            return None
        age = monotonic() - held[0]
        if age >= held[1].ttl:
            self._cache.pop(key)
            return None
        CACHE_HITS.inc("denial" if held[1].authoritative_denial else "success")
        return held[1], int(age)

    async def resolve(self, key: bytes) -> tuple[Reply, int] | None:
        """Return the reply and its age, or None if no resolver replied. `key` is the lower-cased question section."""
        held = self.cached(key)
        if held is not None:
            return held
        task = self._in_flight.get(key)
        if task is None:
            if len(self._in_flight) >= MAX_IN_FLIGHT:
                return None
            task = self._in_flight[key] = asyncio.create_task(self._query_upstream(key))
            task.add_done_callback(lambda _: self._in_flight.pop(key, None))
        # Cancelling one client must not cancel the query that others share.
        reply = await asyncio.shield(task)
        return None if reply is None else (reply, 0)

    async def finish(self) -> None:
        """Wait for the queries in flight."""
        await asyncio.gather(*self._in_flight.values(), return_exceptions=True)

    async def close(self) -> None:
        tasks = list(self._in_flight.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _query_upstream(self, key: bytes) -> Reply | None:
        best: Reply | None = None
        for attempt in range(MAX_TRIES if self.resolvers else 0):
            resolver = self.resolvers[(self._first + attempt) % len(self.resolvers)]
            FORWARDED.inc(resolver[0])
            try:
                async with asyncio.timeout(TRY_TIMEOUT):
                    reply = await _exchange(resolver, key)
            except (OSError, TimeoutError, BadReply, asyncio.IncompleteReadError) as error:
                log.debug("resolver %s did not answer: %r", resolver, error)
                continue
            if reply.flags & 0x0F in (Rcode.NOERROR, Rcode.NXDOMAIN):
                self._first = (self._first + attempt) % len(self.resolvers)
                self._store(key, reply)
                return reply
            best = reply
        return best

    def _store(self, key: bytes, reply: Reply) -> None:
        if reply.ttl < MIN_TTL:
            return
        self._cache.put(key, (monotonic(), reply))


async def _exchange(resolver: tuple[str, int], key: bytes) -> Reply:
    loop = asyncio.get_running_loop()
    identity = secrets.randbelow(1 << 16)
    packet = build_query(identity, key[:-4], int.from_bytes(key[-4:-2], "big"), payload=MAX_UDP_EDNS)
    transport, protocol = await loop.create_datagram_endpoint(
        lambda: _ReplyProtocol(identity, key),
        remote_addr=resolver,
        family=socket.AF_INET6 if ":" in resolver[0] else socket.AF_INET,
    )
    try:
        transport.sendto(packet)
        reply, truncated = await protocol.reply
    finally:
        transport.close()
    return await _exchange_tcp(resolver, packet, identity, key) if truncated else reply


async def _exchange_tcp(resolver: tuple[str, int], packet: bytes, identity: int, key: bytes) -> Reply:
    reader, writer = await asyncio.open_connection(*resolver)
    try:
        writer.write(len(packet).to_bytes(2, "big") + packet)
        size = int.from_bytes(await reader.readexactly(2), "big")
        reply, _ = parse_reply(await reader.readexactly(size), identity, key)
    finally:
        writer.close()
    return reply


def reply_message(query: Query, reply: Reply, age: int, *, max_size: int) -> bytes:
    """Build the response to the client. If it exceeds `max_size` bytes, set TC and omit the records."""
    head = 0x80 | query.recursion_desired
    extra = b"\0\1" if query.opt else b"\0\0"
    size = HEADER + len(query.question) + len(reply.body) + len(query.opt)
    if size > max_size:
        counts, body, head = b"\0\0\0\0", b"", head | 0x02
    else:
        counts, body = reply.counts, reply.aged(age)
    flags = (reply.flags & ~0x10 & 0xFF) | query.checking_disabled
    return b"".join((query.identity, bytes((head, flags)), b"\0\1", counts, extra, query.question, body, query.opt))


def read_resolvers(path: Path, own: str) -> list[tuple[str, int]]:
    """Return the `nameserver` entries of a resolv.conf except `own`, IPv4 first. A missing file gives an empty list."""
    try:
        lines = path.read_text(errors="replace").splitlines()
    except FileNotFoundError:
        return []
    resolvers = [line.split()[1] for line in lines if line.startswith("nameserver") and len(line.split()) > 1]
    valid = [address for family in FAMILIES for address in dict.fromkeys(resolvers) if family.address(address)]
    return [(address, 53) for address in valid if address != own]
