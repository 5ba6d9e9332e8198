"""Encodes the cells of Table rows. Each revision of an object is printed once, and its ages are filled in later."""

import functools
from typing import NamedTuple

import orjson

from cluster.api import printers
from cluster.api.printers import ages
from cluster.api.resources import Resource
from cluster.apiserver.registry.kinds import Kind
from cluster.store.encoding import Entry

_MARK = ages.MARK.encode()


class _PrintedRow(NamedTuple):
    resource: Resource
    """The columns differ between versions, and change with a CRD."""
    template: bytes
    """The encoded cells, with `%b` for each age."""
    times: tuple[float, ...]


def encoded_cells(kind: Kind, entry: Entry, now: float) -> bytes:
    """Return the JSON list of an object's cells. `now` is in seconds since the epoch."""
    row = entry.row
    if not isinstance(row, _PrintedRow) or row.resource is not kind.resource:
        parts = orjson.dumps(printers.cells(kind.resource, kind.printed(entry), ages.LATER)).split(_MARK)
        template = b"%b".join(part.replace(b"%", b"%%") for part in parts[::2])
        row = entry.row = _PrintedRow(kind.resource, template, tuple(map(float, parts[1::2])))
    return row.template % tuple([_age(int(now - time)) for time in row.times])


@functools.lru_cache(maxsize=4096)
def _age(seconds: int) -> bytes:
    return ages.human_duration(seconds).encode()
