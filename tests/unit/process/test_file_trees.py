"""Walking, deleting and reading files that a container controls."""

import os
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from cluster.process.file_trees import OPEN_LEVELS, open_regular, remove_tree, walk
from tests.unit.process.deep_trees import DEPTH, nest


def descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


def test_deep_tree_is_walked_with_few_descriptors_and_removed(tmp_path: Path) -> None:
    root = tmp_path / "volume"
    root.mkdir()
    nest(root)
    before = descriptors()
    assert next(descriptors() for _ in walk(root)) <= before + OPEN_LEVELS + 2
    assert sum(1 for _ in walk(root)) == DEPTH + 1
    remove_tree(root)
    assert not root.exists()


def test_links_are_removed_and_not_followed(tmp_path: Path) -> None:
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside/data").touch()
    (tmp_path / "volume").mkdir()
    (tmp_path / "volume/link").symlink_to(tmp_path / "outside")
    os.mkfifo(tmp_path / "volume/fifo")
    remove_tree(tmp_path / "volume")
    remove_tree(tmp_path / "volume")
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["data", "outside"]


def test_directory_that_becomes_a_link_during_the_walk_is_not_entered(tmp_path: Path) -> None:
    for name in ("outside/secret", "volume/a", "volume/b"):
        (tmp_path / name).mkdir(parents=True)
    entries = walk(tmp_path / "volume")
    other = tmp_path / "volume" / ("a" if next(entries).name == "b" else "b")
    other.rmdir()
    other.symlink_to(tmp_path / "outside")
    assert list(entries) == []


def test_walk_stops_when_its_directory_is_moved_out(tmp_path: Path) -> None:
    root = tmp_path / "volume"
    root.mkdir()
    nest(root, OPEN_LEVELS + 4)
    entries = walk(root)
    assert next(entries).name == "file"
    root.joinpath(*["d"] * (OPEN_LEVELS + 4)).rename(tmp_path / "moved")
    with pytest.raises(OSError, match="was moved"):
        next(entries)


@given(st.sets(st.lists(st.sampled_from("abc"), min_size=1, max_size=4).map(tuple), max_size=6))
def test_walk_yields_everything_but_the_skipped(tmp_path_factory: pytest.TempPathFactory, paths) -> None:
    root = tmp_path_factory.mktemp("tree")
    for parts in paths:
        root.joinpath(*parts).mkdir(parents=True, exist_ok=True)
    expected = [path for path in root.rglob("*") if not path.is_relative_to(root / "a/b")]
    inodes = [os.stat(name, dir_fd=parent).st_ino for parent, name, _ in walk(root, skip={("a", "b")})]
    assert sorted(inodes) == sorted(path.stat().st_ino for path in expected)


def test_only_regular_files_are_opened(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")
    (tmp_path / "file").write_bytes(b"text")
    with open_regular(tmp_path / "file") as file:
        assert file.read() == b"text"
    for path in (tmp_path / "fifo", tmp_path):
        with pytest.raises(OSError, match="not a regular file"):
            open_regular(path)
