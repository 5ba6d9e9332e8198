"""Ansible's events are turned into results, without running Ansible."""

import os
import pathlib
import stat
import tempfile
from typing import Any

import pytest

from provisioner import ansible_runs
from provisioner.ansible_runs import HostResult, raise_failed
from provisioner.errors import HostUnfitError, HostUnreachableError, ProvisionError
from provisioner.execution.fan_out import SeveralHostsError


def collect(*events: dict[str, Any]) -> dict[str, HostResult]:
    results = {name: HostResult() for name in ("a", "b")}
    for event in events:
        ansible_runs._collect(event, results, lambda host, line: None)
    return results


def ended(host: str, kind: str = "runner_on_ok", **res: Any) -> dict[str, Any]:
    return {"event": kind, "event_data": {"host": host, "task": "Install", "res": res}}


def test_changed_paths_are_collected_per_host() -> None:
    seen = collect(ended("a", changed=True, paths=["/etc/x"]), ended("b", changed=False, paths=[]))

    assert (seen["a"].changed, seen["b"].changed) == (["/etc/x"], [])


def test_failed_hosts_are_reported_as_unreachable_or_unfit() -> None:
    seen = collect(ended("a", "runner_on_unreachable", msg="no route"), ended("b", "runner_on_failed", msg="disk full"))

    with pytest.raises(SeveralHostsError) as raised:
        raise_failed(seen)

    assert [(type(failure), str(failure.host), failure.why) for failure in raised.value.failures] == [
        (HostUnreachableError, "a", "Install: no route"),
        (HostUnfitError, "b", "Install: disk full"),
    ]


def test_failure_to_start_includes_ansibles_output() -> None:
    with pytest.raises(ProvisionError, match="no such playbook"):
        ansible_runs._require_all("site.yml", {"a": HostResult()}, "failed", "x\nno such playbook")


def test_skipped_host_is_an_error_although_ansible_succeeded() -> None:
    seen = collect({"event": "playbook_on_stats", "event_data": {"processed": {"a": 1}}})

    with pytest.raises(ProvisionError, match="successful' without b: no hosts matched"):
        ansible_runs._require_all("site.yml", seen, "successful", "no hosts matched")


def test_password_is_passed_through_a_pipe(tmp_path: pathlib.Path) -> None:
    with ansible_runs._password_pipe(tmp_path, "open sesame") as [option]:
        pipe = pathlib.Path(option.removeprefix("--become-password-file="))
        assert stat.S_ISFIFO(pipe.stat().st_mode)
        assert pipe.stat().st_mode & 0o777 == 0o600
        assert pipe.read_text() == "open sesame\n"


def test_unread_password_does_not_block(tmp_path: pathlib.Path) -> None:
    with ansible_runs._password_pipe(tmp_path, "open sesame") as options:
        assert "open sesame" not in str(options)
    with ansible_runs._password_pipe(tmp_path, "") as options:
        assert options == []


def test_environment_has_a_utf8_locale_and_no_inherited_ansible_settings() -> None:
    inherited = {
        "LC_ALL": "C", "LANG": "de_DE.UTF-8", "SSH_AUTH_SOCK": "/agent", "ANSIBLE_REMOTE_USER": "",
        "TITLE": "Gr\udcfc\udcdfe", "ANSIBLE_STDOUT_CALLBACK": "awx_display",
    }  # fmt: skip

    environment = ansible_runs.environment(inherited, {"ANSIBLE_CONFIG": "/ours"}, {"ANSIBLE_REMOTE_USER"})

    assert environment == {
        "LC_ALL": "C.UTF-8", "PYTHONUTF8": "1", "PYTHONIOENCODING": "utf-8", "LANG": "de_DE.UTF-8",
        "SSH_AUTH_SOCK": "/agent", "ANSIBLE_STDOUT_CALLBACK": "awx_display", "ANSIBLE_CONFIG": "/ours",
    }  # fmt: skip


@pytest.mark.parametrize("length", [41, 42, 56])
def test_control_sockets_fit_the_limit_of_macos(monkeypatch: pytest.MonkeyPatch, length: int) -> None:
    """macOS has no /dev/shm, and its temporary directory is behind a symlink."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        os.mkdir(target := f"{folder}/".ljust(length, "x"))
        os.symlink(target, f"{folder}/link")
        monkeypatch.setattr(tempfile, "tempdir", f"{folder}/link")
        monkeypatch.setattr(os, "access", lambda path, _: not path.endswith("/shm"))

        base = os.path.realpath(ansible_runs._scratch())

    # Ansible names a socket with 10 characters, and OpenSSH appends 17 while it creates it.
    assert len(f"{base}/hanse-ansible-4194304-12345678/cp/") + 10 + 17 < 104
