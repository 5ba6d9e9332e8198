"""Directory trees that are too deep for recursive functions and for one path."""

import os
from pathlib import Path

DEPTH = 2500
"""Above Python's recursion limit, and with a path longer than Linux accepts."""


def nest(root: Path, depth: int = DEPTH) -> None:
    """Create nested directories with a file of 8 KiB in the deepest."""
    here = os.open(root, os.O_RDONLY)
    for _ in range(depth):
        os.mkdir("d", dir_fd=here)
        parent, here = here, os.open("d", os.O_RDONLY, dir_fd=here)
        os.close(parent)
    with os.fdopen(os.open("file", os.O_WRONLY | os.O_CREAT, dir_fd=here), "wb") as file:
        file.write(b"x" * 8192)
    os.close(here)
