"""
The folders that a group has used, in a short form. Pure.

`a/b/` stands for everything below that folder, and `a/b` only for the files in it.
"""

from collections.abc import Collection, Iterable, Iterator

_NOT_COVERED = ("tests/groups",)
"""Committing the records must make no group due."""
_ALWAYS_COVERED = ("Makefile", "pyproject.toml", "hatch_build.py", "requirements-dev.lock")


def folder_of(path: str) -> str:
    return path.rpartition("/")[0]


def shortened(used: Collection[str], files: Iterable[str]) -> list[str]:
    """`files` are all that git tracks."""
    folders = {folder_of(file) for file in files} - {""}
    used = {folder for folder in folders.intersection(used) if not folder.startswith(_NOT_COVERED)}
    partly_used = {parent for folder in folders - used for parent in _with_parents(folder)}
    return sorted(
        {next((f"{top}/" for top in _with_parents(folder) if top not in partly_used), folder) for folder in used}
    )


def _with_parents(folder: str) -> Iterator[str]:
    """The outermost is first."""
    parts = folder.split("/")
    return ("/".join(parts[:length]) for length in range(1, len(parts) + 1))


def is_covered(path: str, covers: Collection[str]) -> bool:
    trees = tuple(folder for folder in covers if folder.endswith("/"))
    return path in _ALWAYS_COVERED or folder_of(path) in covers or path.startswith(trees)
