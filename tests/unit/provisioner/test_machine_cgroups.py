"""The CPU shares of local machines on a host without a cgroup manager."""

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
