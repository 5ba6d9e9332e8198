"""
The contract that every provider of cloud or virtual machines must pass, as pytest tests.

Subclass `ProviderContract` in a class whose name starts with `Test`, and define the fixture `machines`. It returns the
section `machines` of an inventory. Each test creates up to two machines and destroys them. They need not boot.
"""

# ruff: noqa: S101 - these are tests

import asyncio
import dataclasses
import json
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from inventory.model import HostSpec
from provisioner.actions.describe import ClusterOptions, describe_options, machine_provider
from provisioner.actions.inventory_file import InventoryFile
from provisioner.machines.base import MachineState
from provisioner.machines.cloud.driver import TERMINATING_STATES
from provisioner.machines.cloud.machines import MACHINE, CloudMachines
from provisioner.state import ClusterHome, ClusterRecord


@dataclasses.dataclass(frozen=True)
class ContractCluster:
    """A recorded cluster whose machines a test creates."""

    home: ClusterHome
    record: ClusterRecord
    hosts: tuple[HostSpec, ...]

    @classmethod
    def described(cls, folder: Path, machines: Mapping[str, Any]) -> "ContractCluster":
        home = ClusterHome(folder, "contract")
        text = json.dumps({"machines": machines})
        spec, record = describe_options(home, ClusterOptions(inventory=InventoryFile(text, str(folder / "inventory"))))
        home.write_record(record)
        return cls(home, record, spec.hosts)

    @property
    def provider(self) -> CloudMachines:
        """A new object each time, as in a new command, so that a driver cannot rely on its memory."""
        provider = machine_provider(self.home, self.record)
        assert isinstance(provider, CloudMachines)
        return provider

    def create(self) -> list[str]:
        """Create or repair everything, and return the progress messages."""
        messages: list[str] = []
        asyncio.run(self.provider.create(self.hosts, messages.append))
        return messages

    def destroy(self) -> None:
        asyncio.run(self.provider.destroy(print))

    def states(self) -> list[MachineState]:
        return list(self.provider.observe(self.hosts).values())

    def ids(self) -> dict[str, str]:
        existing = self.provider.observe_all().items()
        return {name: resource.id for name, resource in existing if resource.state not in TERMINATING_STATES}


NewCluster = Callable[..., ContractCluster]


class _Interrupted(Exception):
    """Stands for the end of a killed command."""


class ProviderContract:
    @pytest.fixture
    def new_cluster(self, machines: Mapping[str, Any], tmp_path: Path) -> Iterator[NewCluster]:
        """Return a function that describes a cluster. Its keyword arguments override keys of `machines`."""
        clusters: list[ContractCluster] = []

        def describe(**overrides: Any) -> ContractCluster:
            clusters.append(ContractCluster.described(tmp_path / f"home-{len(clusters)}", {**machines, **overrides}))
            return clusters[-1]

        yield describe
        for cluster in clusters:
            cluster.destroy()

    def test_planning_creates_nothing(self, new_cluster: NewCluster) -> None:
        cluster = new_cluster(count=1)

        cluster.provider.require_quota(cluster.hosts)
        cluster.provider.monthly_cost(cluster.hosts)

        assert cluster.home.read_record() == cluster.record, "the settings must survive JSON"
        assert cluster.states() == [MachineState.ABSENT]
        assert cluster.provider.remaining() == []

    def test_machines_are_created_once_removed_and_replaced(self, new_cluster: NewCluster) -> None:
        cluster = new_cluster(count=1, pools={"extra": {"nodes": 1}})
        master, member = cluster.hosts

        cluster.create()
        ids = cluster.ids()
        assert ids.keys() >= {resource.name for resource in cluster.provider.wanted(cluster.hosts)}
        assert cluster.create() == [], "a second run must change nothing"

        asyncio.run(cluster.provider.remove([member], print))
        assert cluster.states() == [MachineState.RUNNING, MachineState.ABSENT]

        cluster.create()
        assert cluster.states() == [MachineState.RUNNING, MachineState.RUNNING]
        assert cluster.ids()[f"{MACHINE}/{master.name}"] == ids[f"{MACHINE}/{master.name}"]

        cluster.destroy()
        assert cluster.provider.remaining() == []

    def test_a_cluster_with_the_same_name_is_left_alone(self, new_cluster: NewCluster) -> None:
        first = new_cluster(count=1)
        first.create()
        ids = first.ids()
        second = new_cluster(count=1)

        assert second.provider.remaining() == [], "names must not prove ownership"
        second.destroy()

        assert first.ids() == ids

    def test_interrupted_commands_continue(self, new_cluster: NewCluster, monkeypatch: pytest.MonkeyPatch) -> None:
        cluster = new_cluster(count=1)
        finished: list[str] = []

        def interrupt(point: str) -> None:
            if point.startswith(("made ", "removed ")):
                finished.append(point)
                if finished.count(point) == 1:
                    raise _Interrupted

        with monkeypatch.context() as patch:
            patch.setattr("provisioner.machines.cloud.descriptor.reach", interrupt)
            _repeat_until_finished(cluster.create)
            assert cluster.states() == [MachineState.RUNNING]
            assert finished.count(f"made {MACHINE}/{cluster.hosts[0].name}") == 1
            _repeat_until_finished(cluster.destroy)

        assert cluster.provider.remaining() == []


def _repeat_until_finished(command: Callable[[], object]) -> None:
    while True:
        try:
            command()
        except _Interrupted:
            continue
        return
