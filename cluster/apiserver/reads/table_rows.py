"""Encodes the cells of Table rows. Each revision of an object is printed once, and its ages are filled in later."""

from typing import NamedTuple

import orjson

from cluster.api import printers
from cluster.api.printers import ages
from cluster.api.problems.kinds import CHECKS
from cluster.api.problems.records import why_unknown
from cluster.apiserver.registry.kinds import Kind
from cluster.machinery.memo import MIB, memoized
from cluster.machinery.timestamps import from_unix
from cluster.store.encoding import Entry

_MARK = ages.MARK.encode()
_METADATA_START = len(b'{"metadata":')


class _PrintedRow(NamedTuple):
    kind_id: int
    """The columns differ between versions, and change with a CRD."""
    template: bytes
    """The encoded cells, with `%b` for each age."""
    times: tuple[float, ...]
    metadata_end: int
    """The offset in `Entry.item` at which the metadata ends. Finding it takes as long as the rest of a row."""


def is_printed(kind: Kind, entry: Entry) -> bool:
    return isinstance(entry.row, _PrintedRow) and entry.row.kind_id == kind.id


def encoded_cells(kind: Kind, entry: Entry, now: float) -> bytes:
    """Return the JSON list of an object's cells. `now` is in seconds since the epoch."""
    if kind.resource.qualified == CHECKS.qualified:  # a stored state would stay current after its writer has stopped
        check, time = kind.printed(entry), from_unix(int(now))
        state = why_unknown(check, time) or "The list is current."
        return orjson.dumps(printers.cells(kind.resource, {**check, "state": state}, time))
    row = entry.row
    if not isinstance(row, _PrintedRow) or row.kind_id != kind.id:
        parts = orjson.dumps(printers.cells(kind.resource, kind.printed(entry), ages.LATER)).split(_MARK)
        template = b"%b".join(part.replace(b"%", b"%%") for part in parts[::2])
        metadata_end = _METADATA_START + len(entry.metadata_bytes)
        row = entry.row = _PrintedRow(kind.id, template, tuple(map(float, parts[1::2])), metadata_end)
    return row.template % tuple([_age(int(now - time)) for time in row.times])


def encoded_metadata(entry: Entry) -> bytes:
    """Return `entry.metadata_bytes`, without parsing the object if it has been printed."""
    row = entry.row
    return entry.item[_METADATA_START : row.metadata_end] if isinstance(row, _PrintedRow) else entry.metadata_bytes


@memoized("ages", 1 * MIB, size=lambda *_: 128)
def _age(seconds: int) -> bytes:
    return ages.human_duration(seconds).encode()
