"""fsGroup: which files of a volume change ownership and which do not."""

import stat
from pathlib import Path

import pytest

from cluster.kubelet.volumes.ownership import ON_ROOT_MISMATCH, apply_fs_group, has_fs_group

pytestmark = pytest.mark.needs_root  # only root can change files to any group

GROUP = 12345


@pytest.fixture
def volume(tmp_path: Path) -> Path:
    root = tmp_path / "volume"
    (root / "data").mkdir(parents=True, mode=0o755)
    (root / "data" / "file").write_text("x")
    (root / "data" / "file").chmod(0o600)
    (tmp_path / "outside").write_text("x")
    (tmp_path / "outside").chmod(0o600)
    (root / "link").symlink_to(tmp_path / "outside")
    (root / "folder-link").symlink_to(root / "data")
    return root


def _seen(path: Path) -> tuple[int, int]:
    status = path.lstat()
    return status.st_gid, stat.S_IMODE(status.st_mode)


def test_group_is_applied_to_files_directories_and_links(volume):
    counted = []
    assert not has_fs_group(volume, GROUP)
    apply_fs_group(volume, GROUP, count=lambda: counted.append(1))
    assert _seen(volume / "data" / "file") == (GROUP, 0o660)
    assert _seen(volume / "data") == (GROUP, 0o2775)
    assert has_fs_group(volume, GROUP)
    assert (volume / "folder-link").lstat().st_gid == (volume / "link").lstat().st_gid == GROUP
    assert len(counted) == 5


def test_volume_whose_path_is_a_symlink_gets_the_group(volume):
    (volume.parent / "alias").symlink_to(volume)
    apply_fs_group(volume.parent / "alias", GROUP)
    assert _seen(volume / "data" / "file") == (GROUP, 0o660)
    assert has_fs_group(volume, GROUP)


def test_symlink_target_is_unchanged(volume):
    before = _seen(volume.parent / "outside")
    apply_fs_group(volume, GROUP)
    assert _seen(volume.parent / "outside") == before


def test_read_only_volume_gets_no_write_permission(volume):
    apply_fs_group(volume, GROUP, read_only=True)
    assert _seen(volume / "data" / "file") == (GROUP, 0o640)
    assert has_fs_group(volume, GROUP, read_only=True)


@pytest.mark.parametrize(("policy", "expected"), [(ON_ROOT_MISMATCH, 0o600), ("Always", 0o660), ("", 0o660)])
def test_change_policy_when_root_matches(volume, policy, expected):
    apply_fs_group(volume, GROUP)
    (volume / "data" / "file").chmod(0o600)
    apply_fs_group(volume, GROUP, policy)
    assert _seen(volume / "data" / "file") == (GROUP, expected)


def test_interrupted_run_is_repeated(volume):
    def stop() -> None:
        raise InterruptedError

    with pytest.raises(InterruptedError):
        apply_fs_group(volume, GROUP, ON_ROOT_MISMATCH, count=stop)
    assert not has_fs_group(volume, GROUP)
    apply_fs_group(volume, GROUP, ON_ROOT_MISMATCH)
    assert _seen(volume / "data" / "file") == (GROUP, 0o660)
