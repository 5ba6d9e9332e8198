"""The steps that join a host."""

import contextlib
import pathlib

import pytest

from inventory.model import NetworkSettings
from inventory.sources.nspawn import local_cluster
from inventory.topology import with_services
from provisioner.actions.nodes import add
from provisioner.bundle.model import UNBUILT
from provisioner.facts.host_facts import NODE_UNITS, HostFacts, UnitFacts, units_of
from provisioner.machines.existing import ExistingMachines
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.login import SshAccess


async def test_a_host_has_joined_when_all_of_its_services_run(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = ClusterHome(tmp_path, "dev")
    spec = with_services(local_cluster("dev", 2, "10.89.0.0/24", "/key", network=NetworkSettings(ingress=True)))
    access = SshAccess(known_hosts=home.known_hosts, accept_new_host_keys=False)
    run = Run(spec=spec, home=home, provider=ExistingMachines(), access=access, progress=JsonProgress())
    host = spec.hosts[1]

    async def known(*_: object) -> None:
        return

    monkeypatch.setattr(add, "gather_facts", known)
    for running, joined in ((NODE_UNITS, False), (units_of(host), True)):
        run.facts[host.name] = HostFacts(units={unit: UnitFacts(active=True) for unit in running})
        _, step = add.Joining(run, UNBUILT, host, None, contextlib.AsyncExitStack(), files=None, sender=None).services()
        assert await step.done() is joined
