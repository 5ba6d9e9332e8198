"""
The layout version of `$HANSE_HOME`, recorded in `format.json` and shared by `provision` and `federate`.

Without that file, the directory has format 1: cache/, clusters/, federation-hosts/ and federations/.
"""

import json
from pathlib import Path

from cluster.process.atomic_file import write_atomically
from cluster.stored_formats import HOME, with_version_header

FILE = "format.json"
FEDERATION_HOSTS = "federation-hosts"
"""The provisioner's directory for the hosts that run federation control planes."""
CORRUPT_FILE_HINT = "Remove that file: it only records the format of the directory."
"""The hint shown when the file is corrupt."""


def mark_layout(home: Path) -> None:
    """Write the format file if it does not exist. Raises OSError."""
    if not (home / FILE).exists():
        write_atomically(home / FILE, json.dumps(with_version_header(HOME, {})).encode() + b"\n", mode=0o644)
