"""Debian 12's etcd, which stands in for the etcd of older or adopted clusters."""

import fcntl
import os
import pathlib
import tempfile

import pytest

from provisioner.bundle.debian.fetch import unpack_packages
from provisioner.errors import ProvisionError


def older_etcd() -> str:
    """Return the path of etcd 3.4.23, downloading it and etcdctl once. Skips the test if that is not possible."""
    home = pathlib.Path(os.environ.get("HANSE_HOME", "~/.hanse")).expanduser()
    folder = home / "cache" / "tests" / "etcd-bookworm"
    program = folder / "usr" / "bin" / "etcd"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock, tempfile.TemporaryDirectory() as work:
        fcntl.flock(lock, fcntl.LOCK_EX)  # concurrent test processes download it only once
        if not program.with_name("etcdctl").exists():
            try:
                unpack_packages({"bookworm": ("etcd-server", "etcd-client")}, pathlib.Path(work), folder)
            except ProvisionError as error:
                pytest.skip(f"cannot download Debian 12's etcd: {error}")
    return str(program)
