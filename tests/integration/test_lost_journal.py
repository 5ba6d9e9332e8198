"""Local machines are removed even if the journal that lists them is gone."""

import asyncio
import os
import subprocess

import pytest

from provisioner.machines.nspawn import NspawnMachines
from provisioner.state import ClusterHome


@pytest.mark.needs_root
def test_destroy_unmounts_a_machine_that_no_journal_lists(tmp_path):
    home, reports = ClusterHome(tmp_path, "dev"), []
    home.make()
    root = home.machines / "dev-1" / "root"
    root.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", str(root)], check=True)
    try:
        asyncio.run(NspawnMachines(home, "10.89.255.0/24").destroy(reports.append))
        home.remove()
    finally:
        if os.path.ismount(root):
            subprocess.run(["umount", str(root)], check=True)

    assert (reports, home.path.exists()) == (["dev-1: remove the machine"], False)
