"""etcd as Debian 12 has it: what clusters come from that were made before, or by others."""

import fcntl
import os
import pathlib
import tempfile

import pytest

from provisioner.bundle import debian
from provisioner.errors import ProvisionError


def older_etcd() -> str:
    """etcd 3.4.23 with its etcdctl beside it, fetched once. Skips the test where no package can be fetched."""
    home = pathlib.Path(os.environ.get("HANSE_HOME", "~/.hanse")).expanduser()
    folder = home / "cache" / "tests" / "etcd-bookworm"
    program = folder / "usr" / "bin" / "etcd"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock, tempfile.TemporaryDirectory() as work:
        fcntl.flock(lock, fcntl.LOCK_EX)  # concurrent test processes download it only once
        if not program.with_name("etcdctl").exists():
            try:
                debian.unpack_packages({"bookworm": ("etcd-server", "etcd-client")}, pathlib.Path(work), folder)
            except ProvisionError as error:
                pytest.skip(f"cannot download Debian 12's etcd: {error}")
    return str(program)
