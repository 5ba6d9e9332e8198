"""The command line's contract: exit codes, and error messages without tracebacks."""

import json
import os
import pathlib
import pty
import subprocess
import sys

import click
import pytest
from click.testing import CliRunner, Result

from provisioner.cli import lifecycle, provision
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord, LockedError
from tests.local_machines import needs_local_machines


@pytest.fixture(autouse=True)
def home(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> pathlib.Path:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    return tmp_path / "home"


def call(*arguments: str) -> Result:
    return CliRunner().invoke(provision, arguments)


@needs_local_machines
def test_even_etcd_member_count_exits_with_2_and_creates_nothing(home: pathlib.Path) -> None:
    result = call("cluster", "dev", "--nodes", "4", "--etcd", "2")

    assert result.exit_code == 2
    assert "2 etcd members are an even number" in result.stderr
    assert not home.exists()


def test_invalid_inventory_is_rejected_with_all_errors(tmp_path: pathlib.Path) -> None:
    file = tmp_path / "hosts.yaml"
    file.write_text("hosts:\n  - {name: _, address: 1.2.3}\n")

    result = call("cluster", "--provider", "static", "--inventory", str(file))

    assert result.exit_code == 2
    assert f"{file}:2:6: hosts[0].name" in result.stderr
    assert f"{file}:2:15: hosts[0].address" in result.stderr


def test_inventory_errors_are_available_as_json(tmp_path: pathlib.Path) -> None:
    file = tmp_path / "hosts.yaml"
    file.write_text("hosts: []\n")

    result = call("cluster", "--inventory", str(file), "--json")

    event = json.loads(result.stdout.splitlines()[-1])
    assert (result.exit_code, event["event"], event["faults"][0]["line"]) == (2, "error", 1)


@pytest.mark.parametrize("command", ["status", "verify", "kubeconfig", "ui", "destroy"])
def test_unknown_cluster_error_explains_how_to_create_it(command: str) -> None:
    result = call(command, "nowhere")

    assert result.exit_code == 2
    assert "there is no cluster nowhere" in result.stderr
    assert "provision cluster nowhere" in result.stderr


def test_static_hosts_need_an_inventory() -> None:
    result = call("cluster", "--provider", "static")

    assert result.exit_code == 2
    assert "--inventory FILE" in result.stderr


def test_the_schema_is_json() -> None:
    assert json.loads(call("inventory", "--schema").stdout)["title"] == "Hanse inventory"


def test_conflicting_hosts_and_networks_are_reported_with_positions(tmp_path: pathlib.Path, home: pathlib.Path) -> None:
    file = tmp_path / "hosts.yaml"
    file.write_text(
        "hosts:\n  - {name: a, address: 192.0.2.1}\n  - {name: a, address: 192.0.2.1}\n"
        "network: {service_cidr: 10.96.0.0/12, pod_cidr: 10.100.0.0/16}\n"
    )

    result = call("cluster", "--inventory", str(file))

    assert result.exit_code == 2
    assert '3:6: hosts[1].name: "a" is already the name of hosts[0]' in result.stderr
    assert '3:15: hosts[1].address: "192.0.2.1" is already the address of hosts[0]' in result.stderr
    assert "4:39: network.pod_cidr: 10.100.0.0/16 overlaps service_cidr 10.96.0.0/12" in result.stderr
    assert not home.exists()


@pytest.mark.parametrize("command", [["status"], ["stop"], ["destroy"], ["kill", "m"], ["start", "m"]])
def test_unknown_federation_error_explains_how_to_create_it(command: list[str]) -> None:
    result = call("federation", command[0], "nowhere", *command[1:])

    assert result.exit_code == 2
    assert "there is no federation nowhere" in result.stderr
    assert "provision cluster --federation nowhere" in result.stderr


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (["--nodes", "1"], "needs a DNS zone"),
        (["--dns-zone", "com", "--nodes", "1"], "is not a valid DNS zone"),
        (["--dns-zone", "a.example", "--nodes", "2"], "a federation cannot have 2 hosts"),
        (["--dns-zone", "a.example", "--hosts", "192.0.2.1,x,192.0.2.3"], '"x" is not an IP address'),
        (
            ["--dns-zone", "a.example", "--hosts", "192.0.2.1", "--inventory", "/dev/null"],
            "both specify the hosts",
        ),
        (["--dns-zone", "a.example", "--hosts", "192.0.2.1", "--nodes", "1"], "--nodes cannot be combined with"),
        (
            ["--dns-zone", "a.example", "--provider", "local", "--hosts", "192.0.2.1"],
            "cannot be used with local machines",
        ),
    ],
)
@needs_local_machines
def test_invalid_federation_is_rejected_and_nothing_is_created(
    home: pathlib.Path, arguments: list[str], why: str
) -> None:
    result = call("federation", "init", "prod", *arguments)

    assert (result.exit_code, why in result.stderr) == (2, True), result.stderr
    assert not home.exists()


@pytest.mark.parametrize("command", [["upgrade"], ["certs", "status"], ["certs", "rotate-ca"], ["etcd", "snapshot"]])
def test_federation_subcommands_look_up_federations(command: list[str]) -> None:
    result = call("federation", *command, "nowhere")

    assert result.exit_code == 2
    assert "there is no federation nowhere" in result.stderr


@pytest.mark.parametrize("typed", ["dve", ""])
def test_destroy_on_a_terminal_requires_typing_the_name(home: pathlib.Path, typed: str) -> None:
    cluster_home = ClusterHome(home, "dev")
    cluster_home.write_record(ClusterRecord(provider="local", nodes=1, subnet="10.89.0.0/24"))
    command = [sys.executable, "-m", "provisioner", "destroy", "dev"]
    operator, terminal = pty.openpty()
    with subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=subprocess.PIPE, text=True) as process:
        os.write(operator, f"{typed}\n".encode())
        _, message = process.communicate(timeout=50)
    os.close(terminal)
    os.close(operator)

    assert (process.returncode, cluster_home.read_record() is not None) == (1, True), message
    assert "all workloads and data on dev-1" in message
    assert "There is no snapshot on this machine, so this cannot be undone." in message
    assert "nothing was destroyed: the name typed is not dev. Run the command again, or use --yes" in message


def test_destroy_does_not_prompt_in_scripts(home: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ClusterHome(home, "dev").write_record(ClusterRecord(provider="local", nodes=1, subnet="10.89.0.0/24"))
    taken: list[str] = []

    async def destroy(run: Run, *, forget_unreachable: bool, purge: bool, delete_volumes: bool) -> None:
        taken.append(run.spec.name)

    monkeypatch.setattr(lifecycle, "destroy_cluster", destroy)

    assert call("destroy", "dev").output == "Cluster dev was destroyed.\n"
    assert call("destroy", "dev", "--yes").exit_code == 0
    assert taken == ["dev", "dev"]


@pytest.mark.parametrize(("count", "message"), [(1, "1 snapshot and its keys"), (2, "2 snapshots and their keys")])
def test_destroy_counts_the_remaining_snapshots(home: pathlib.Path, count: int, message: str) -> None:
    cluster = ClusterHome(home, "dev")
    cluster.snapshots.mkdir(parents=True)
    for revision in range(count):
        (cluster.snapshots / f"dev-20260101T000000Z-{revision}.snapshot").touch()

    assert lifecycle._remaining_snapshots_note(cluster).startswith(f" {message} remain in {cluster.path}. ")


def test_lock_holder_is_reported_with_its_command(home: pathlib.Path) -> None:
    cluster_home = ClusterHome(home, "dev")

    @click.command("add")
    def add() -> None:
        with (
            cluster_home.lock(),
            pytest.raises(LockedError, match=rf"process {os.getpid()} \(add\) holds"),
            cluster_home.lock(),
        ):
            pass

    assert CliRunner().invoke(add).exception is None
