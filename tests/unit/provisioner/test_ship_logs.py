"""Log shippers run only with a receiver. A release without them is rejected but can still be rolled back to."""

import dataclasses
import pathlib
import shlex

import jinja2
import pytest
import yaml

import playbooks
from inventory.ansible_export import cluster_variables
from inventory.errors import InvalidInventoryError
from inventory.load import load_cluster
from inventory.model import ClusterSpec, LogSettings
from inventory.sources.nspawn import local_cluster
from inventory.topology import with_services
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.actions.inventory_file import InventoryFile
from provisioner.actions.upgrade.steps import is_upgraded
from provisioner.errors import InventoryError
from provisioner.facts.host_facts import FRESH, HostFacts, UnitFacts, units_of
from provisioner.machines.existing import ExistingMachines
from provisioner.phases.join_nodes import start_log_shippers
from provisioner.phases.operator_files import read_operator_files
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.base import CommandResult
from provisioner.transports.login import SshAccess
from tests.fakes.fake_transport import FakeTransport

HOSTS = "hosts: [{name: a, address: 192.0.2.1}]\n"


def described(to: str) -> ClusterSpec:
    spec = local_cluster("dev", 2, "10.89.0.0/24", "/key")
    return with_services(dataclasses.replace(spec, logs=LogSettings(to=to)))


def running(folder: pathlib.Path, to: str, facts: HostFacts) -> Run:
    home = ClusterHome(folder, "dev")
    access = SshAccess(known_hosts=home.known_hosts, accept_new_host_keys=False)
    run = Run(spec=described(to), home=home, provider=ExistingMachines(), access=access, progress=JsonProgress())
    for host in run.spec.hosts:
        transport = FakeTransport(host.name)
        for program in ("systemctl", "sh"):
            transport.answers[program] = lambda argv, stdin: CommandResult(0, "", "")
        run.transports[host.name], run.facts[host.name] = transport, facts
    return run


def commands(run: Run) -> list[list[str]]:
    transport = run.transports["dev-2"]
    assert isinstance(transport, FakeTransport)
    return [argv[:2] for argv in transport.commands]


async def test_shippers_start_with_a_receiver_and_drop_their_backlog_without_one(tmp_path: pathlib.Path) -> None:
    run = running(tmp_path, "loki://loki", FRESH)
    await start_log_shippers(run)
    assert commands(run) == [["systemctl", "start"]]
    run = running(tmp_path, "", HostFacts(units={"log-shipper": UnitFacts(active=True)}))
    await start_log_shippers(run)
    transport = run.transports["dev-2"]
    assert isinstance(transport, FakeTransport)
    [first, *_] = transport.commands
    assert "systemctl stop log-shipper" in first[-1], "a run that is killed after it would find nothing to stop"
    assert "rm -rf /var/log/pods/.log-shipper" in first[-1]


def test_rollback_to_a_release_without_the_log_shipper_is_allowed() -> None:
    host = described("loki://loki").hosts[1]
    others = {unit: UnitFacts(active=True) for unit in units_of(host) if unit != "log-shipper"}
    assert "log-shipper" in units_of(host)
    assert is_upgraded(host, HostFacts(release="old", units=others), "old", complete=True)


def test_a_receiver_is_read_from_the_inventory_with_its_files(tmp_path: pathlib.Path) -> None:
    (tmp_path / "password").write_text("user:secret\n")
    text = f"{HOSTS}logs: {{to: 'kafka+tls://b1:9093,b2:9093/logs', credentials: {tmp_path}/password}}\n"
    assert read_operator_files(load_cluster(text, "f")) == {"logs/credentials": b"user:secret\n"}
    with pytest.raises(InventoryError, match="needs a topic"):
        read_operator_files(load_cluster(f"{HOSTS}logs: {{to: 'kafka://b1'}}\n", "f"))


@pytest.mark.parametrize("to", ["http://logs/a b", "http://logs/%20", "http://logs/$HOME"])
def test_url_that_is_unsafe_in_a_unit_is_rejected(tmp_path: pathlib.Path, to: str) -> None:
    options = ClusterOptions(inventory=InventoryFile(HOSTS, "f"), logs=LogSettings(to=to))
    with pytest.raises(InvalidInventoryError, match="expected an address like"):
        describe_options(ClusterHome(tmp_path, "dev"), options)


def test_unit_references_the_credentials_without_containing_them() -> None:
    role = pathlib.Path(playbooks.__path__[0]) / "roles" / "log_shipper"
    environment = jinja2.Environment(loader=jinja2.FileSystemLoader(role / "templates"), trim_blocks=True)
    spec = described("kafka+tls://b1:9093/logs")
    text = environment.get_template("log-shipper.service.j2").render(
        hanse_cluster=cluster_variables(spec),
        hanse_host={"name": "dev-1"},
        hanse_log_files={"credentials": "/here/password"},
        **yaml.safe_load((role / "defaults" / "main.yml").read_text()),
    )
    [line] = [line for line in text.replace("\\\n", " ").splitlines() if line.startswith("ExecStart=")]
    words = shlex.split(line)
    assert {"--to=kafka+tls://b1:9093/logs", "--credentials-file=/etc/kubernetes/log-shipper/credentials"} < set(words)
    assert not any("ca-file" in word or "/here" in word for word in words)
