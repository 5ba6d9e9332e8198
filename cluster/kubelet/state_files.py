"""
Read and write the files that describe running containers. They let a restarted kubelet continue. Blocking.

A power cut ends the containers, so no write waits for the disk, and a damaged file counts as a missing one.
"""

import logging
from pathlib import Path
from typing import Any

import orjson

from cluster.process.atomic_file import write_atomically

log = logging.getLogger(__name__)


def read_state(file: Path) -> Any:
    """Return the content of the file, or None. Raises OSError."""
    try:
        return orjson.loads(file.read_bytes())
    except FileNotFoundError:
        return None
    except orjson.JSONDecodeError as error:
        log.warning("ignoring the damaged file %s: %s", file, error)
        return None


def write_state(file: Path, content: object) -> None:
    """Raises OSError."""
    write_atomically(file, orjson.dumps(content), mode=0o644, durable=False)
