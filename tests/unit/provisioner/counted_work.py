"""Build a run for any number of hosts, and count the calls that it makes."""

import dataclasses
from pathlib import Path
from typing import Any

import pytest

from inventory import topology
from inventory.model import MonitoringSettings
from inventory.sources.nspawn import local_cluster
from provisioner.facts.host_facts import HostFacts
from provisioner.machines.existing import ExistingMachines
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.login import SshAccess


def run_of(folder: Path, count: int) -> Run:
    home = ClusterHome(folder, "dev")
    spec = dataclasses.replace(local_cluster("dev", count, "10.89.0.0/24", "/key"), monitoring=MonitoringSettings())
    return Run(
        spec=topology.with_services(dataclasses.replace(spec, network=dataclasses.replace(spec.network, ingress=True))),
        home=home,
        provider=ExistingMachines(),
        access=SshAccess(known_hosts=home.known_hosts),
        progress=JsonProgress(),
        facts={host.name: HostFacts(files_hash="files") for host in spec.hosts},
    )


def record_calls(monkeypatch: pytest.MonkeyPatch, module: object, name: str) -> list[tuple[Any, ...]]:
    calls, original = [], getattr(module, name)

    def recorded(*arguments: Any) -> Any:
        calls.append(arguments)
        return original(*arguments)

    monkeypatch.setattr(module, name, recorded)
    return calls
