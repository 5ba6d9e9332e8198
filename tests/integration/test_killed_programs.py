"""Child processes and their mounts do not outlive a killed run."""

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from cluster.kubelet.volumes.mounts import mounts_below
from tests.waiting import TIMEOUT

MOUNTS_AND_WAITS = """
import sys
from provisioner.machines.programs import killed_with_parent, run_program
folder = sys.argv[1]
run_program(killed_with_parent(["sh", "-c", f"mount -t tmpfs none {folder} && touch {folder}.done; sleep 60 & wait"]))
"""


@pytest.mark.needs_root
@pytest.mark.skipif(os.geteuid() != 0, reason="mounts need root")
def test_child_process_and_its_mounts_end_with_a_killed_run(tmp_path: Path) -> None:
    folder = tmp_path / "mount"
    folder.mkdir()
    run = subprocess.Popen([sys.executable, "-c", MOUNTS_AND_WAITS, str(folder)])
    deadline = time.monotonic() + TIMEOUT
    while not Path(f"{folder}.done").exists():
        assert time.monotonic() < deadline
        time.sleep(0.05)

    run.kill()
    run.wait()

    while _processes_matching(str(folder)) and time.monotonic() < deadline:
        time.sleep(0.05)
    assert _processes_matching(str(folder)) == set()
    assert mounts_below(folder) == []


def _processes_matching(text: str) -> set[int]:
    pids = set()
    for entry in Path("/proc").iterdir():
        try:
            if entry.name.isdigit() and text.encode() in (entry / "cmdline").read_bytes():
                pids.add(int(entry.name))
        except OSError:  # the process exited
            continue
    return pids
