"""Recognize simple queries from their raw bytes, so that precompiled responses can be sent without parsing."""

from typing import NamedTuple

from cluster.dns.wire import HEADER, OPT_ANSWER, Answer

_PLAIN = b"\x00\x01\x00\x00\x00\x00\x00\x00"
_WITH_OPT = b"\x00\x01\x00\x00\x00\x00\x00\x01"
_OPT_START = b"\x00\x00\x29"
_OPT_END = b"\x00\x00\x00\x00\x00\x00"  # no extended rcode, version 0, no flags, no options


class Ordinary(NamedTuple):
    """A query without EDNS options. The question section is not validated: invalid ones have no cached response."""

    key: bytes
    """The question section in lower case."""
    question: bytes
    opt: bytes
    """The OPT record of the answer, or empty."""
    max_size: int
    """Maximum size of a UDP response in bytes."""
    flags: int
    """1 with RD set, 2 with CD set."""


def read_ordinary(data: bytes) -> Ordinary | None:
    """Return the simple query, or None if the packet needs full parsing."""
    if len(data) < 17 or data[2] & 0xFE:
        return None
    counts = data[4:12]
    if counts == _PLAIN:
        question, opt, max_size = data[12:], b"", 512
    elif counts == _WITH_OPT and data[-11:-8] == _OPT_START and data[-6:] == _OPT_END:
        question, opt = data[12:-11], OPT_ANSWER
        max_size = min(max(data[-8] << 8 | data[-7], 512), 1232)
    else:
        return None
    flags = (data[2] & 1) | (data[3] & 0x10) >> 3
    return Ordinary(question[:-4].lower() + question[-4:], question, opt, max_size, flags)


def fits(query: Ordinary, answer: Answer) -> bool:
    """Return whether the response fits in a UDP packet without truncation."""
    return HEADER + len(query.question) + answer.longest + len(query.opt) <= query.max_size
