"""The renewal timer on the operator's machine: what is installed, and that other entries are untouched."""

import pathlib
import shutil
import subprocess

import pytest

from provisioner.actions.certs import schedule
from provisioner.actions.certs.schedule import Scheduler, crontab_with, unit_files
from provisioner.state import ClusterHome

ARGV = ["/opt/my tools/provision", "certs", "rotate", "--due", "dev"]
VARIABLES = {"HANSE_HOME": "/home/me/100%"}


def test_unit_contains_the_quoted_home_path() -> None:
    files = unit_files("dev", ARGV, VARIABLES)

    service = files["hanse-certificates-dev.service"]
    assert 'Environment="HANSE_HOME=/home/me/100%%"' in service
    assert 'ExecStart="/opt/my tools/provision" "certs" "rotate" "--due" "dev"' in service
    assert "Persistent=true" in files["hanse-certificates-dev.timer"]


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd reads its own files best")
def test_systemd_accepts_the_units(tmp_path: pathlib.Path) -> None:
    for name, text in unit_files("dev", ["/bin/true", "a b"], VARIABLES).items():
        (tmp_path / name).write_text(text)

    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *map(str, tmp_path.iterdir())], capture_output=True, text=True
    )

    assert not [line for line in done.stderr.splitlines() if str(tmp_path) in line], done.stderr


def test_environment_and_command_arguments_are_escaped_differently() -> None:
    odd = 'it\'s "100%" of $HOME \\ \nGrüße'

    service = unit_files("dev", [odd], {"HANSE_HOME": odd})["hanse-certificates-dev.service"]

    assert r'''Environment="HANSE_HOME=it's \"100%%\" of $HOME \\ \nGrüße"''' in service
    assert r'''ExecStart="it's \"100%%\" of $$HOME \\ \nGrüße"''' in service


def test_a_crontab_gets_one_line_and_keeps_those_of_others() -> None:
    others = "5 * * * * mine\n17 3 * * * other # hanse-certificates-dev2\n"

    once = crontab_with(others, "dev", ARGV, VARIABLES)
    twice = crontab_with(once, "dev", ARGV, VARIABLES)

    assert once == twice
    assert once.startswith(others)
    assert r"HANSE_HOME=/home/me/100\% '/opt/my tools/provision' certs rotate --due dev" in once
    assert crontab_with(once, "dev", (), {}) == others


def test_only_this_clusters_timer_is_removed(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ran: list[list[str]] = []
    monkeypatch.setattr(schedule, "scheduler_here", lambda: Scheduler(tmp_path / "units", ("systemctl",)))
    monkeypatch.setattr(schedule, "_run", lambda argv, *_: ran.append(list(argv)))
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "one"))
    schedule.schedule("dev")
    assert ran[-1] == ["systemctl", "start", "hanse-certificates-dev.service"]

    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "two"))
    assert not schedule.unschedule(ClusterHome(tmp_path / "two", "dev"))
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "one"))
    assert schedule.unschedule(ClusterHome(tmp_path / "one", "dev"))

    assert list((tmp_path / "units").iterdir()) == []
