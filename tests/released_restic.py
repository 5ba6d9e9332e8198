"""The restic of the Debian version that releases use. The one on this machine is older."""

import os
import pathlib

from provisioner.bundle.debian.fetch import unpack_packages


def released_restic(scratch: pathlib.Path) -> str:
    folder = pathlib.Path(os.environ.get("HANSE_TEST_HOME", "/var/tmp/hanse-test-home")) / "cache" / "restic"
    if not (folder / "usr/bin/restic").exists():
        unpack_packages({"trixie": ("restic",)}, scratch, folder)
    return str(folder / "usr/bin/restic")
