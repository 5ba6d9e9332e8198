"""A subPath never leaves its volume, not even when the volume changes between the check and the mount."""

import os
from pathlib import Path

import pytest

from cluster.kubelet.volumes.sub_paths import OutsideVolume, open_below, resolve_below


def test_links_inside_the_volume_are_followed(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    (tmp_path / "link").symlink_to("a")
    assert resolve_below(tmp_path, "link/b") == (tmp_path, ("a", "b"))


@pytest.mark.parametrize("sub_path", ["/etc", "..", "a/../../x"])
def test_absolute_and_upward_paths_are_refused(tmp_path: Path, sub_path: str) -> None:
    with pytest.raises(OutsideVolume, match=r"must not (be an absolute path|contain)"):
        resolve_below(tmp_path, sub_path)


@pytest.mark.parametrize("target", ["/", "../..", "/etc/passwd"])
def test_links_out_of_the_volume_are_refused(tmp_path: Path, target: str) -> None:
    (tmp_path / "out").symlink_to(target)
    with pytest.raises(OutsideVolume, match="leads out of its volume"):
        resolve_below(tmp_path, "out")


@pytest.mark.parametrize("swapped", ["a", "a/b"])
def test_a_directory_that_becomes_a_link_after_the_check_is_not_opened(tmp_path: Path, swapped: str) -> None:
    volume, outside = tmp_path / "volume", tmp_path / "outside"
    (volume / "a" / "b").mkdir(parents=True)
    (outside / "b").mkdir(parents=True)
    base, parts = resolve_below(volume, "a/b")
    (volume / swapped).rename(volume / "aside")
    (volume / swapped).symlink_to(outside)
    with pytest.raises(OutsideVolume, match="became a link"):
        open_below(base, parts)


def test_nothing_is_created_through_a_symlink(tmp_path: Path) -> None:
    volume, outside = tmp_path / "volume", tmp_path / "outside"
    volume.mkdir()
    outside.mkdir()
    base, parts = resolve_below(volume, "new/dir")
    (volume / "new").symlink_to(outside)
    with pytest.raises(OutsideVolume):
        open_below(base, parts)
    assert not list(outside.iterdir())


@pytest.mark.parametrize("mode", [0o700, 0o755, 0o777, 0o2770])
def test_missing_directories_get_the_mode_of_the_volume(tmp_path: Path, mode: int) -> None:
    tmp_path.chmod(mode)
    descriptor = open_below(tmp_path, ("x", "y"))
    try:
        assert os.fstat(descriptor).st_ino == (tmp_path / "x" / "y").stat().st_ino
        assert [(tmp_path / name).stat().st_mode & 0o7777 for name in ("x", "x/y")] == [mode, mode]
    finally:
        os.close(descriptor)


@pytest.mark.parametrize("last", ["0", "end"])
def test_loop_or_long_chain_of_links_is_refused(tmp_path: Path, last: str) -> None:
    for number in range(1100):
        (tmp_path / str(number)).symlink_to(str(number + 1))
    (tmp_path / "1100").symlink_to(last)
    with pytest.raises(OutsideVolume, match="too many levels"):
        resolve_below(tmp_path, "0")
