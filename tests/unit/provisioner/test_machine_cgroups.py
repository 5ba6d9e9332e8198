"""The cgroups of local machines on a host without a cgroup manager."""

import signal
import subprocess
from pathlib import Path

import pytest

from provisioner.machines import nspawn_process


def test_cpu_shares_scale_with_the_number_of_machines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(nspawn_process, "_CGROUPS", tmp_path)
    shares = tmp_path / "cpu" / "hanse" / "cpu.shares"
    shares.parent.mkdir(parents=True)
    shares.write_text("1024")
    (tmp_path / "cpu" / "cgroup.procs").touch()

    nspawn_process.make_cgroups("one")
    nspawn_process.make_cgroups("two")
    nspawn_process.make_cgroups("two")

    assert shares.read_text() == "2048"


def test_the_paused_pods_of_a_machine_are_killed_and_thawed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(nspawn_process, "_CGROUPS", tmp_path)
    (pod := tmp_path / "freezer" / "hanse" / "paused" / "pod").mkdir(parents=True)
    (pod / "freezer.state").write_text("FROZEN")
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        (pod / "cgroup.procs").write_text(f"{process.pid}\n")

        nspawn_process.end_machine("paused", tmp_path / "root")

    assert (process.returncode, (pod / "freezer.state").read_text()) == (-signal.SIGKILL, "THAWED")
