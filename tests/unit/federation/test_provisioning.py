"""How the federation handles the output of `provision`: progress messages, errors and the final event."""

import json
import pathlib
import sys

import pytest

from federation.errors import FederateError, UnfitHostError, UnreachableError, WrongInputError
from federation.host import hosts
from federation.host.home import FederationConfig, Home
from federation.host.hosts import HostOptions
from federation.host.lifecycle.choose import deployment_of
from federation.provisioning import as_error, provision, read_events
from tests.local_machines import needs_local_machines


def lines(*events: object) -> list[str]:
    return [event if isinstance(event, str) else json.dumps(event) for event in events]


def test_progress_is_reported_and_the_last_other_event_is_returned() -> None:
    reported: list[str] = []
    last = read_events(
        lines(
            {"event": "phase-started", "at": 0.1, "phase": "Start etcd"},
            {"event": "line", "at": 1.0, "text": "restart etcd", "host": "m1"},
            {"event": "phase-ended", "at": 2.0, "phase": "Start etcd", "seconds": 1.9},
            "no JSON at all",
            {"event": "done", "changes": 3},
        ),
        reported.append,
    )
    assert reported == ["   1.0 s  m1: restart etcd", "   2.0 s  Start etcd (1.9 s)", "no JSON at all"]
    assert last == {"event": "done", "changes": 3}


@pytest.mark.parametrize(
    ("code", "kind"), [(1, FederateError), (2, WrongInputError), (3, UnfitHostError), (4, UnreachableError)]
)
def test_error_keeps_its_message_and_exit_code(code: int, kind: type[FederateError]) -> None:
    message = {"what": "the host is unfit", "why": "it swaps", "next_step": "Run swapoff.", "host": "m1"}
    error = as_error({"event": "error", "exit_code": code, **message})
    assert type(error) is kind
    assert error.exit_code == code
    assert str(error) == "m1: the host is unfit: it swaps. Run swapoff."


def test_every_inventory_error_is_reported_with_its_location() -> None:
    faults = [
        {"path": ["hosts", 1, "address"], "message": '"x" is not an IP address', "line": 3, "column": 7},
        {"path": [], "message": "the file is empty", "line": 0, "column": 0},
    ]
    error = as_error({"event": "error", "exit_code": 2, "source": "hosts.yaml", "faults": faults})
    assert error.what == "hosts.yaml is invalid"
    assert error.why == 'line 3: hosts[1].address: "x" is not an IP address; the file is empty'


def test_options_become_the_flags_of_the_same_name() -> None:
    assert HostOptions().arguments() == []
    assert HostOptions(nodes=3).arguments() == ["--provider=local", "--nodes=3"]
    reported = HostOptions(hosts="192.0.2.1,192.0.2.2", accept_new_host_keys=True).arguments()
    assert reported == ["--provider=static", "--hosts=192.0.2.1,192.0.2.2", "--accept-new-host-keys"]


@pytest.mark.parametrize(
    ("options", "why"),
    [
        pytest.param(HostOptions(nodes=4), "4 etcd members are an even number", marks=needs_local_machines),
        (HostOptions(hosts="192.0.2.1,192.0.2.1,192.0.2.3"), '"192.0.2.1" is already the address of hosts'),
        (HostOptions(inventory=pathlib.Path("/nowhere.yaml")), "cannot read the file: No such file"),
    ],
)
def test_options_rejected_by_the_provisioner_leave_no_state(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, options: HostOptions, why: str
) -> None:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    home = Home("prod")
    with pytest.raises(WrongInputError) as caught:
        hosts.init(home, FederationConfig("prod", "fed.example.com", provider="local"), options, lambda _: None)
    assert why in caught.value.why
    assert not home.path.exists()
    assert not (tmp_path / "federation-hosts").exists()


def test_federation_that_was_never_installed_can_be_destroyed(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    home = Home("prod")
    home.write(FederationConfig("prod", "fed.example.com", provider="local"))
    reported: list[str] = []
    deployment_of(home, reported.append).destroy()
    assert reported == ["the federation was never installed on a host"]
    assert not home.path.exists()


def test_a_federation_whose_hosts_cannot_be_removed_yet_is_not_forgotten(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    monkeypatch.setenv("HANSE_BECOME_PASSWORD_FILE", "/nowhere")
    home = Home("prod")
    home.write(FederationConfig("prod", "fed.example.com", provider="static"))
    record = {
        "provider": "static",
        "inventory": "hosts: [{name: a, address: 192.0.2.1}]",
        "dns_zone": "fed.example.com",
    }
    (tmp_path / "federation-hosts/prod").mkdir(parents=True)
    (tmp_path / "federation-hosts/prod/cluster.json").write_text(json.dumps(record))
    with pytest.raises(WrongInputError, match="cannot read the file in"):
        deployment_of(home).destroy()
    assert home.path.exists()


def test_options_for_hosts_alone_do_not_move_a_local_federation(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    home = Home("prod")
    home.write(FederationConfig("prod", "fed.example.com"))
    with pytest.raises(WrongInputError, match="runs on this host"):
        hosts.init(home, FederationConfig("prod", "fed.example.com", provider="local"), HostOptions(nodes=1), print)
    assert home.read() == FederationConfig("prod", "fed.example.com")


def test_provisioner_without_output_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", "/bin/true")
    with pytest.raises(FederateError, match="produced no output"):
        provision(["status", "x"], print)
