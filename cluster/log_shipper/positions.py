"""Store the delivered position of each log in an atomically replaced file."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cluster.log_shipper.lines import Point
from cluster.process.atomic_file import write_atomically
from cluster.stored_formats import LOG_POSITIONS, parsed, with_version_header


@dataclass(frozen=True, slots=True)
class Positions:
    logs: Mapping[str, Point] = field(default_factory=dict)
    cursor: str = ""
    """The journal cursor."""


def read_positions(path: Path) -> Positions:
    """Read the positions, empty if the file is missing. Raises ValueError, TypeError or KeyError if it is corrupt."""
    if not path.exists():
        return Positions()
    return parsed(
        LOG_POSITIONS,
        json.loads(path.read_bytes()),
        str(path),
        lambda reported: Positions({name: Point(*at) for name, at in reported["logs"].items()}, reported["cursor"]),
    )


def write_positions(path: Path, positions: Positions) -> None:
    """Write the positions. Raises OSError."""
    reported = with_version_header(LOG_POSITIONS, {"logs": positions.logs, "cursor": positions.cursor})
    write_atomically(path, json.dumps(reported).encode(), durable=False)
