"""
Respond to DNS queries: authoritatively for cluster names, by forwarding for all others.

A repeated query is answered from precompiled bytes without parsing. Malformed client input never raises.
"""

import asyncio
import struct

from cluster.client.metrics import Counter
from cluster.dns.access import Access
from cluster.dns.forwarding import TRY_TIMEOUT, Reply, reply_message
from cluster.dns.routes import Routes
from cluster.dns.server import MAX_TCP_MESSAGE, Send
from cluster.dns.splicing import fits, read_ordinary
from cluster.dns.views import View
from cluster.dns.wire import HEADER, Answer, BadQuery, Query, Rcode, Record, Type, parse_query, query_flags, refusal
from cluster.dns.zone import Zone

ANSWERED = Counter("coredns_dns_responses_total", "Responses by rcode, except precompiled ones.", ("rcode",))


class Responder:
    """Turns queries into responses, independently of the transport."""

    def __init__(self, zone: Zone | View, forwarder: Routes, access: Access) -> None:
        self._zone = zone
        self._forwarder = forwarder
        self._access = access
        self._tasks: set[asyncio.Task[None]] = set()
        self.fast_answers = 0

    def respond(self, data: bytes, source: str, send: Send, *, datagram: bool) -> None:
        """Respond to one message through `send`, immediately or later. Malformed input never raises."""
        message = self._precompiled_response(data, datagram)
        if message is not None:
            send(message)
            return
        try:
            query = parse_query(data)
        except BadQuery as bad:
            refused = refusal(data, bad)
            if refused is not None:
                ANSWERED.inc("FORMERR" if bad.rcode is None else bad.rcode.name)
                send(refused)
            return
        answer = self._zone.answer(query.name, query.type, query.key)
        if answer is not None and not _leads_outside(answer, query.type):
            ANSWERED.inc(answer.rcode.name)
            send(self._encode_response(query, answer, datagram))
            return
        if not self._access.may_recurse(source):
            if answer is None:
                answer = Answer(query.name, Rcode.REFUSED, authoritative=False)
            ANSWERED.inc(answer.rcode.name)
            send(self._encode_response(query, answer, datagram))
            return
        self._forward(query, answer, send, datagram)

    def _precompiled_response(self, data: bytes, datagram: bool) -> bytes | None:
        """Return the precompiled response, or None if the query needs full parsing."""
        simple = read_ordinary(data)
        if simple is None:
            return None
        answer = self._zone.compiled(simple.key)
        if answer is None or answer.leads_outside or (datagram and not fits(simple, answer)):
            return None
        self.fast_answers += 1
        return answer.message(data[:2], simple.flags, simple.question, simple.opt)

    def _encode_response(self, query: Query, answer: Answer, datagram: bool) -> bytes:
        message = answer.message(query.identity, query_flags(query), query.question, query.opt)
        return answer.truncated(query) if datagram and len(message) > query.payload else message

    def _forward(self, query: Query, prefix: Answer | None, send: Send, datagram: bool) -> None:
        cached = self._forwarder.cached(query.key) if prefix is None else None
        max_size = query.payload if datagram else MAX_TCP_MESSAGE
        if cached is not None:
            send(reply_message(query, *cached, max_size=max_size))
            return
        task = asyncio.create_task(self._answer_later(query, prefix, send, datagram, max_size))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _answer_later(
        self, query: Query, prefix: Answer | None, send: Send, datagram: bool, max_size: int
    ) -> None:
        if prefix is not None:
            send(self._encode_response(query, await self._follow_cname(prefix, query), datagram))
            return
        response = await self._forwarder.resolve(query.key)
        if response is None:
            ANSWERED.inc("SERVFAIL")
            send(self._encode_response(query, Answer(query.name, Rcode.SERVFAIL, authoritative=False), datagram))
        else:
            send(reply_message(query, *response, max_size=max_size))

    async def _follow_cname(self, prefix: Answer, query: Query) -> Answer:
        """Append the records of an external CNAME target, because stub resolvers do not follow CNAMEs."""
        target = prefix.answers[-1].rdata
        response = await self._forwarder.resolve(target + query.question[-4:])
        if response is None:
            return prefix
        records = read_answers(target, query.question[-4:], response[0], response[1])
        return Answer(query.name, Rcode.NOERROR, [*prefix.answers, *records])

    async def close(self) -> None:
        if self._tasks:  # a client whose query is dropped waits five seconds before it asks again
            await asyncio.wait(self._tasks, timeout=TRY_TIMEOUT)
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


def _leads_outside(answer: Answer, qtype: int) -> bool:
    return answer.leads_outside and qtype != Type.CNAME


def read_answers(name: bytes, tail: bytes, reply: Reply, age: int) -> list[Record]:
    """
    Return the CNAME and address records of a reply with names decompressed, for use in another message.

    `name` and `tail` form the question section. Malformed records and other types are omitted.
    """
    message = b"\0" * HEADER + name + tail + reply.body
    offset = HEADER + len(name) + len(tail)
    records: list[Record] = []
    for _ in range(int.from_bytes(reply.counts[:2], "big")):
        read = _read_name(message, offset)
        if read is None:
            break
        owner, offset = read
        rtype, _, ttl, length = struct.unpack_from("!HHIH", message, offset)
        offset += 10
        rdata: bytes | None = message[offset : offset + length]
        if rtype == Type.CNAME:
            target = _read_name(message, offset)
            rdata = target[0] if target else None
        elif rtype not in (Type.A, Type.AAAA):
            rdata = None
        if rdata is not None:
            records.append(Record(owner, rtype, max(0, ttl - age), rdata))
        offset += length
    return records


def _read_name(message: bytes, offset: int) -> tuple[bytes, int] | None:
    """Return (lower-case name, offset after it), following pointers. Return None for forward or cyclic pointers."""
    out = bytearray()
    after = 0
    limit = offset
    while True:
        if offset >= len(message) or len(out) > 255:
            return None
        length = message[offset]
        if length & 0xC0 == 0xC0:
            if offset + 1 >= len(message):
                return None
            after = after or offset + 2
            offset = (length & 0x3F) << 8 | message[offset + 1]
            if offset >= limit:
                return None
            limit = offset
            continue
        if length & 0xC0:
            return None
        out += message[offset : offset + 1 + length]
        offset += 1 + length
        if not length:
            return bytes(out).lower(), after or offset
