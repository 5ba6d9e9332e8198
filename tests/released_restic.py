"""The restic of the Debian version that releases use. The one on this machine is older."""

import os
import pathlib

from provisioner.bundle.architectures import Architecture
from provisioner.bundle.debian.fetch import unpack_packages
from provisioner.bundle.debian.lock import read_lock

LOCKED = read_lock()[Architecture.AMD64]["restic"]


def released_restic(scratch: pathlib.Path) -> str:
    home = pathlib.Path(os.environ.get("HANSE_TEST_HOME", "/var/tmp/hanse-test-home"))
    folder = home / "cache" / f"restic-{LOCKED.version}"
    if not (folder / "usr/bin/restic").exists():
        unpack_packages({LOCKED.release: ("restic",)}, scratch, folder)
    return str(folder / "usr/bin/restic")
