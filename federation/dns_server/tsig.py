"""
TSIG authentication of DNS messages, with replay protection. dnspython encodes the records and computes the MACs.

Each signature is accepted only once. Signatures are remembered for as long as they are valid, and requests signed
before this process started are rejected.
Source: RFC 8945 (§5.2 order of the checks, §5.3 errors and multi-message responses).
"""

import hmac
import io
import struct
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, NamedTuple

import dns.exception
import dns.name
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import dns.rrset
import dns.tsig
import dns.wire
from dns.rdtypes.ANY.TSIG import TSIG

from cluster.clock import unix_time
from cluster.dns.wire import HEADER, BadQuery, Rcode, Type, read_question
from federation.dns.key_files import TsigSecret
from federation.dns_server.sections import record_starts, record_type

FUDGE = 300  # allowed clock skew in seconds
MAX_REMEMBERED = 20_000
"""Signatures remembered per key. When older ones are dropped, requests as old as those are rejected."""


class TsigError(IntEnum):
    BADSIG = 16
    BADKEY = 17
    BADTIME = 18
    BADTRUNC = 22


class Key(dns.tsig.Key):
    def __repr__(self) -> str:
        """Omit the secret, which dnspython would include."""
        return f"Key({self.name})"


def key_of(secret: TsigSecret) -> Key:
    """Raises ValueError if the key's name is not a valid domain name."""
    try:
        return Key(secret.name, secret.secret, secret.algorithm)
    except dns.exception.DNSException as error:
        raise ValueError(f"invalid TSIG key name {secret.name!r}: {error}") from None


class _SignedMessage(NamedTuple):
    message: bytes
    """The message as it was before signing."""
    key_name: dns.name.Name
    tsig: TSIG


@dataclass(frozen=True, slots=True)
class Verified:
    """A message with a valid signature, and the values needed to sign the response."""

    message: bytes
    """The message without its TSIG record."""
    key: Key
    mac: bytes


class Refused(Exception):
    """The signature was rejected. `response` is the NOTAUTH response, signed only if the sender has the key."""

    def __init__(self, error: TsigError, response: bytes) -> None:
        super().__init__(error.name)
        self.error = error
        self.response = response


class KeyRing:
    """The accepted keys and their recently seen signatures."""

    def __init__(self, secrets: Iterable[TsigSecret], clock: Callable[[], float] = unix_time) -> None:
        self._keys = {key.name: key for key in map(key_of, secrets)}
        self._clock = clock
        self._seen: dict[dns.name.Name, dict[bytes, int]] = {name: {} for name in self._keys}
        self._floor = dict.fromkeys(self._keys, int(clock()))
        """A request signed at or before this time may be a replay of one that is no longer remembered."""

    @property
    def first(self) -> Key | None:
        return next(iter(self._keys.values()), None)

    def verify(self, data: bytes, at: int) -> Verified:
        """
        Verify a request whose TSIG record starts at offset `at` (see `find_tsig`), and remember its signature.

        Raises:
            Refused: The key, the MAC or the time is wrong, or the request is a replay.
            BadQuery: The record is malformed.
        """
        request = _split(data, at)
        tsig, now = request.tsig, int(self._clock())
        key = self._keys.get(request.key_name)
        if key is None or key.algorithm != tsig.algorithm:
            raise _refusal(request, TsigError.BADKEY, now)
        # dns.tsig.validate cannot tell a truncated MAC from a wrong one, and it trusts the sender's fudge.
        expected = _sign(request.message, key, tsig)[0].mac
        if not max(10, len(expected) // 2) <= len(tsig.mac) <= len(expected):
            raise BadQuery(Rcode.FORMERR)
        if not hmac.compare_digest(tsig.mac, expected[: len(tsig.mac)]):
            raise _refusal(request, TsigError.BADSIG, now)
        if len(tsig.mac) < len(expected):
            raise _refusal(request, TsigError.BADTRUNC, now, key)
        if not _is_timely(tsig, now) or not self._is_new(key.name, tsig, now):
            raise _refusal(request, TsigError.BADTIME, now, key)
        return Verified(request.message, key, tsig.mac)

    def signer(self, verified: Verified) -> "Signer":
        """Return a signer for the response to a request."""
        return Signer(verified.key, verified.mac, self._clock)

    def _is_new(self, name: dns.name.Name, tsig: TSIG, now: int) -> bool:
        seen = self._seen[name]
        if tsig.time_signed <= self._floor[name] or tsig.mac in seen:
            return False
        while seen:
            oldest = next(iter(seen))
            if len(seen) < MAX_REMEMBERED and seen[oldest] >= now - FUDGE:
                break
            self._floor[name] = max(self._floor[name], seen.pop(oldest))
        seen[tsig.mac] = tsig.time_signed
        return True


class Signer:
    """Signs a request (without `request_mac`) or the consecutive messages of one response."""

    def __init__(self, key: Key, request_mac: bytes = b"", clock: Callable[[], float] = unix_time) -> None:
        self._key = key
        self._request_mac = request_mac
        self._context = None
        self._clock = clock
        self.mac = b""
        """The MAC of the last message."""

    @property
    def size(self) -> int:
        """The number of bytes that a signature adds to a message."""
        key = self._key
        return (
            len(key.name.to_digestable()) + len(key.algorithm.to_digestable()) + 26 + dns.tsig.mac_sizes[key.algorithm]
        )

    def sign(self, message: bytes) -> bytes:
        blank = _new_tsig(message, self._key.algorithm, int(self._clock()))
        tsig, self._context = _sign(message, self._key, blank, self._request_mac, self._context)
        self.mac = tsig.mac
        return _append(message, self._key.name, tsig)


def find_tsig(data: bytes) -> int | None:
    """
    Return the offset of the message's TSIG record, or None. Unsigned queries stay cheap because nothing is decoded.

    Raises:
        BadQuery: The record counts are wrong, or a TSIG record is not the last record.
    """
    if len(data) < HEADER or data[10:12] == b"\0\0":
        return None
    *before, last = record_starts(data)
    if any(record_type(data, start) == Type.TSIG for start in before):
        raise BadQuery(Rcode.FORMERR)
    return last if record_type(data, last) == Type.TSIG else None


def answers_request(data: bytes, key: Key, request_mac: bytes, now: float) -> bool:
    """Return whether a message is the signed response to a request. Raises BadQuery if it is malformed."""
    at = find_tsig(data)
    if at is None:
        return False
    message, key_name, tsig = _split(data, at)
    if (key_name, tsig.algorithm) != (key.name, key.algorithm) or not _is_timely(tsig, int(now)):
        return False
    return hmac.compare_digest(tsig.mac, _sign(message, key, tsig, request_mac)[0].mac)


def _is_timely(tsig: TSIG, now: int) -> bool:
    return bool(abs(now - tsig.time_signed) <= min(tsig.fudge, FUDGE))


def _split(data: bytes, at: int) -> _SignedMessage:
    """Separate a message from its TSIG record. Raises BadQuery."""
    parser = dns.wire.Parser(data, at)
    try:
        key_name = parser.get_name()
        rdtype, rdclass, ttl, length = parser.get_struct("!HHIH")
        if rdclass != dns.rdataclass.ANY or ttl:
            raise BadQuery(Rcode.FORMERR)
        with parser.restrict_to(length):
            tsig = dns.rdata.from_wire_parser(rdclass, rdtype, parser)
    except dns.exception.DNSException:
        raise BadQuery(Rcode.FORMERR) from None
    assert isinstance(tsig, TSIG)  # noqa: S101 - find_tsig checked the type
    message = tsig.original_id.to_bytes(2, "big") + _count_additional(data[:at], -1)[2:]
    return _SignedMessage(message, key_name, tsig)


def _new_tsig(message: bytes, algorithm: dns.name.Name, signed: int, error: int = 0, other: bytes = b"") -> TSIG:
    original_id = int.from_bytes(message[:2], "big")
    return TSIG(dns.rdataclass.ANY, dns.rdatatype.TSIG, algorithm, signed, FUDGE, b"", original_id, error, other)


def _sign(message: bytes, key: Key, tsig: TSIG, request_mac: bytes = b"", context: Any = None) -> tuple[TSIG, Any]:
    """Return the record with its MAC, and the context for the next message of the same response."""
    signed, context = dns.tsig.sign(message, key, tsig, tsig.time_signed, request_mac, context, multi=True)
    return signed, context


def _append(message: bytes, key_name: dns.name.Name, tsig: TSIG) -> bytes:
    record = io.BytesIO()
    dns.rrset.from_rdata(key_name, 0, tsig).to_wire(record)
    return _count_additional(message, +1) + record.getvalue()


def _count_additional(message: bytes, change: int) -> bytes:
    return message[:10] + (int.from_bytes(message[10:12], "big") + change).to_bytes(2, "big") + message[HEADER:]


def _refusal(request: _SignedMessage, error: TsigError, now: int, key: Key | None = None) -> Refused:
    """Build the NOTAUTH response. Pass `key` only if the sender has proved that it has the key."""
    data = request.message
    questions = 1 if data[4:6] == b"\0\1" else 0
    question = data[HEADER : read_question(data, HEADER) + 4] if questions else b""
    response = data[:2] + struct.pack("!BBHHHH", 0x80 | data[2] & 0x79, Rcode.NOTAUTH, questions, 0, 0, 0) + question
    server_time = now.to_bytes(6, "big") if error is TsigError.BADTIME else b""
    tsig = _new_tsig(response, request.tsig.algorithm, request.tsig.time_signed, error, server_time)
    if key is not None:
        tsig = _sign(response, key, tsig, request.tsig.mac)[0]
    return Refused(error, _append(response, request.key_name, tsig))
