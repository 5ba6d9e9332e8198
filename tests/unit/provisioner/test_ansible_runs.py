"""What Ansible's events become, without running Ansible."""

import pathlib
import stat
from typing import Any

import pytest

from provisioner import ansible_runs
from provisioner.ansible_runs import HostResult, raise_failed
from provisioner.errors import HostUnfitError, HostUnreachableError, ProvisionError
from provisioner.execution.fan_out import SeveralHostsError

INVENTORY = {"all": {"hosts": {"a": {}}, "children": {"etcd": {"hosts": {"b": {}}}}}}


def collect(*events: dict[str, Any]) -> dict[str, HostResult]:
    results = {name: HostResult() for name in ("a", "b")}
    for event in events:
        ansible_runs._collect(event, results, lambda host, line: None)
    return results


def ended(host: str, kind: str = "runner_on_ok", **res: Any) -> dict[str, Any]:
    return {"event": kind, "event_data": {"host": host, "task": "Lay down", "res": res}}


def test_hosts_of_every_group_are_found() -> None:
    assert ansible_runs._host_names(INVENTORY) == {"a", "b"}


def test_changed_paths_are_kept_a_host() -> None:
    seen = collect(ended("a", changed=True, paths=["/etc/x"]), ended("b", changed=False, paths=[]))

    assert (seen["a"].changed, seen["b"].changed) == (["/etc/x"], [])


def test_each_host_that_failed_is_told_and_unreachable_ones_from_unfit_ones() -> None:
    seen = collect(ended("a", "runner_on_unreachable", msg="no route"), ended("b", "runner_on_failed", msg="disk full"))

    with pytest.raises(SeveralHostsError) as raised:
        raise_failed(seen)

    assert [(type(failure), str(failure.host), failure.why) for failure in raised.value.failures] == [
        (HostUnreachableError, "a", "Lay down: no route"),
        (HostUnfitError, "b", "Lay down: disk full"),
    ]


def test_ansible_that_could_not_start_is_an_error_with_its_last_words() -> None:
    with pytest.raises(ProvisionError, match="no such playbook"):
        ansible_runs._require_all("site.yml", {"a": HostResult()}, "failed", "x\nno such playbook")


def test_a_host_that_ansible_passed_over_is_an_error_though_it_says_that_all_went_well() -> None:
    seen = collect({"event": "playbook_on_stats", "event_data": {"processed": {"a": 1}}})

    with pytest.raises(ProvisionError, match="successful' without b: no hosts matched"):
        ansible_runs._require_all("site.yml", seen, "successful", "no hosts matched")


def test_a_password_goes_through_a_pipe_that_keeps_nothing(tmp_path: pathlib.Path) -> None:
    with ansible_runs._password_pipe(tmp_path, "open sesame") as [option]:
        pipe = pathlib.Path(option.removeprefix("--become-password-file="))
        assert stat.S_ISFIFO(pipe.stat().st_mode)
        assert pipe.stat().st_mode & 0o777 == 0o600
        assert pipe.read_text() == "open sesame\n"


def test_a_password_that_nobody_reads_holds_nobody_up(tmp_path: pathlib.Path) -> None:
    with ansible_runs._password_pipe(tmp_path, "open sesame") as options:
        assert "open sesame" not in str(options)
    with ansible_runs._password_pipe(tmp_path, "") as options:
        assert options == []


def test_ansible_has_a_locale_that_it_takes_and_none_of_the_operators_settings_for_other_playbooks() -> None:
    inherited = {
        "LC_ALL": "C", "LANG": "de_DE.UTF-8", "SSH_AUTH_SOCK": "/agent", "ANSIBLE_REMOTE_USER": "",
        "TITLE": "Gr\udcfc\udcdfe", "ANSIBLE_STDOUT_CALLBACK": "awx_display",
    }  # fmt: skip

    given = ansible_runs.environment(inherited, {"ANSIBLE_CONFIG": "/ours"}, {"ANSIBLE_REMOTE_USER"})

    assert given == {
        "LC_ALL": "C.UTF-8", "PYTHONUTF8": "1", "PYTHONIOENCODING": "utf-8", "LANG": "de_DE.UTF-8",
        "SSH_AUTH_SOCK": "/agent", "ANSIBLE_STDOUT_CALLBACK": "awx_display", "ANSIBLE_CONFIG": "/ours",
    }  # fmt: skip
