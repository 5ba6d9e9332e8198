"""Two releases that differ in one file."""

import tempfile
from pathlib import Path

from tests.kill_points.site import Site
from tests.machines.conftest import BIN, Operator
from tests.machines.other_releases import other_release

_CHANGES = {"site-packages/cluster/other.txt": "another release\n"}


def two_releases(site: Site) -> tuple[str, str]:
    """Return the digests of the running release and of an imported variant."""
    [running] = {host["release"] for host in site.status()["hosts"]}
    with tempfile.TemporaryDirectory(dir=site.home) as scratch:
        return running, other_release(Operator(site.home, str(BIN / "kubectl")), Path(scratch), "other", _CHANGES)
