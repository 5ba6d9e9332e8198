"""Delete a directory while other processes may delete from it too, e.g. an exiting ssh that removes its socket."""

import shutil
from pathlib import Path


def remove_tree(folder: Path) -> None:
    """Delete a directory tree if it exists. Raises OSError."""
    shutil.rmtree(folder, onerror=_unless_gone)


def _unless_gone(_function: object, _path: object, why: tuple[type[BaseException], BaseException, object]) -> None:
    if not isinstance(why[1], FileNotFoundError):
        raise why[1]
