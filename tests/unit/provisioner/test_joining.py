"""Repeating `nodes add` resumes adding the same hosts."""

import contextlib
import pathlib

import pytest

from cluster.client.rest import ApiClient
from inventory.sources.nspawn import local_cluster
from inventory.topology import with_ingress
from provisioner.actions.nodes import add
from provisioner.actions.nodes.joining import begin_joining, end_joining, joining
from provisioner.bundle.model import UNBUILT
from provisioner.errors import ProvisionError
from provisioner.facts.host_facts import NODE_UNITS, HostFacts, UnitFacts, units_of
from provisioner.machines.existing import ExistingMachines
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.login import SshAccess

ADD = ["provision", "nodes", "add", "dev"]


def test_same_command_resumes_and_another_is_rejected(tmp_path: pathlib.Path) -> None:
    home, spec = ClusterHome(tmp_path, "dev"), local_cluster("dev", 3, "10.89.0.0/24", "/key")
    assert joining(home, spec, ADD) == []
    begin_joining(home, ADD, ["dev-3"])

    assert [host.name for host in joining(home, spec, ADD)] == ["dev-3"]
    with pytest.raises(ProvisionError, match="dev-3 did not finish joining dev") as reported:
        joining(home, spec, [*ADD, "--count=2"])
    assert "`provision nodes add dev` again" in reported.value.next_step

    end_joining(home)
    end_joining(home)
    assert joining(home, spec, ADD) == []


def test_hosts_missing_from_the_record_count_as_not_started(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "dev")
    begin_joining(home, ADD, ["dev-4"])

    assert joining(home, local_cluster("dev", 3, "10.89.0.0/24", "/key"), ADD) == []


def test_corrupt_state_file_is_reported(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "dev")
    home.make()
    (home.path / "joining.json").write_text("[]")

    with pytest.raises(ProvisionError, match="cannot read"):
        joining(home, local_cluster("dev", 3, "10.89.0.0/24", "/key"), ADD)


async def test_a_host_has_joined_when_all_of_its_services_run(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, spec = ClusterHome(tmp_path, "dev"), with_ingress(local_cluster("dev", 2, "10.89.0.0/24", "/key"), True)
    access = SshAccess(known_hosts=home.known_hosts, accept_new_host_keys=False)
    run = Run(spec=spec, home=home, provider=ExistingMachines(), access=access, progress=JsonProgress())
    host = spec.hosts[1]

    async def known(*_: object) -> None:
        return

    monkeypatch.setattr(add, "gather_facts", known)
    for running, joined in ((NODE_UNITS, False), (units_of(host), True)):
        run.facts[host.name] = HostFacts(units={unit: UnitFacts(active=True) for unit in running})
        steps = add.Joining(run, UNBUILT, host, ApiClient.__new__(ApiClient), contextlib.AsyncExitStack()).steps()
        assert await steps["dev-2/services"].done() is joined
