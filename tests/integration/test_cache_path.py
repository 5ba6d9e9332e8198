"""The cache directory can have any name, although apt rejects paths that contain quotes."""

import os
import pathlib

import pytest

from provisioner.machines.base_image import _MOUNT_POINT, _WITH_CACHE_MOUNTED
from provisioner.machines.programs import killed_with_parent, run_program


@pytest.mark.needs_root
@pytest.mark.skipif(os.geteuid() != 0, reason="mounts need root")
def test_cache_is_mounted_at_a_safe_path_only_for_the_image_build(
    tmp_path: pathlib.Path,
) -> None:
    cache = tmp_path / 'it\'s a "cache" of 100% $HOME'
    cache.mkdir()

    run_program(
        killed_with_parent(["sh", "-ec", _WITH_CACHE_MOUNTED, "sh", str(cache), "touch", str(_MOUNT_POINT / "made")])
    )

    assert [path.name for path in cache.iterdir()] == ["made"]
    assert not (_MOUNT_POINT / "made").exists()
