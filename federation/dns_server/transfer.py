"""
Encodes full and incremental zone transfers. Pure.

Source: RFC 5936 (AXFR), RFC 1995 (IXFR; §4 covers the format and the fallback to a full transfer).
"""

import struct
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import NamedTuple

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import dns.renderer
import dns.rrset
from dns.rdtypes.ANY.SOA import SOA

from cluster.dns.wire import (
    HEADER,
    MAX_UDP_EDNS,
    OPT_ANSWER,
    BadQuery,
    Rcode,
    Record,
    Type,
    read_question,
)
from federation.dns_server.history import Change, is_newer

MAX_BODY = 12_000  # bytes of records per message; name compression reaches only the first 16 KiB
_RECORD = 16  # maximum bytes of a record in addition to its name and data


class TransferRequest(NamedTuple):
    identity: bytes
    question: bytes
    zone: bytes
    """Lower case."""
    serial: int | None
    """The secondary's serial for IXFR, or None for AXFR."""
    opt: bytes


def read_transfer(data: bytes) -> TransferRequest | None:
    """
    Parse a transfer request, which may have additional records. Return None for any other message.

    Raises BadQuery (FORMERR) for an IXFR without a starting serial.
    """
    if len(data) < HEADER + 5 or data[2] & 0xF8 or data[4:6] != b"\0\1":
        return None
    end = read_question(data, HEADER)
    if len(data) < end + 4:
        return None
    rtype = data[end] << 8 | data[end + 1]
    if rtype not in (Type.AXFR, Type.IXFR) or data[end + 2 : end + 4] != b"\0\1":
        return None
    question = data[HEADER : end + 4]
    answers, authority, extra = struct.unpack_from("!HHH", data, 6)
    if answers or authority != (rtype == Type.IXFR):
        raise BadQuery(Rcode.FORMERR, b"", question)
    serial = _serial(data) if authority else None
    opt = OPT_ANSWER if extra else b""
    return TransferRequest(data[:2], question, question[:-4].lower(), serial, opt)


def _serial(data: bytes) -> int:
    """Return the serial of the SOA record in the authority section of an IXFR request. Raises BadQuery."""
    try:
        (soa,) = dns.message.from_wire(data).authority[0]
    except (dns.exception.DNSException, IndexError, ValueError):
        raise BadQuery(Rcode.FORMERR) from None
    if not isinstance(soa, SOA):
        raise BadQuery(Rcode.FORMERR)
    return int(soa.serial)


def is_current(request: TransferRequest, serial: int) -> bool:
    """Return whether the secondary is up to date or ahead. Its IXFR then gets only the SOA."""
    return request.serial is not None and not is_newer(serial, request.serial)


def differences(soa: Record, changes: list[Change]) -> Iterable[Record]:
    """
    Return the records of an IXFR response. Each change has its old SOA first and its new SOA before the additions.
    """
    return chain([soa], *(chain(change.deleted, change.added) for change in changes), [soa])


def size_of(changes: list[Change]) -> int:
    return sum(len(change.deleted) + len(change.added) for change in changes)


def messages(request: TransferRequest, records: Iterable[Record]) -> Iterator[bytes]:
    """Lazily yield the messages that carry the records."""
    batch: list[Record] = []
    size = 0
    for record in records:
        more = len(record.owner) + _RECORD + len(record.rdata)
        if batch and size + more > MAX_BODY:
            yield _message(request, batch)
            batch, size = [], 0
        batch.append(record)
        size += more
    yield _message(request, batch)


def _message(request: TransferRequest, records: list[Record]) -> bytes:
    renderer = dns.renderer.Renderer(int.from_bytes(request.identity, "big"), dns.flags.QR | dns.flags.AA)
    zone, length = dns.name.from_wire(request.question, 0)
    renderer.add_question(zone, int.from_bytes(request.question[length : length + 2], "big"))
    for owner, rtype, ttl, rdata in records:
        encoded = dns.rdata.GenericRdata(dns.rdataclass.IN, dns.rdatatype.RdataType(rtype), rdata)
        renderer.add_rrset(dns.renderer.ANSWER, dns.rrset.from_rdata(dns.name.from_wire(owner, 0)[0], ttl, encoded))
    if request.opt:
        renderer.add_edns(0, 0, MAX_UDP_EDNS)
    renderer.write_header()
    return bytes(renderer.get_wire())
