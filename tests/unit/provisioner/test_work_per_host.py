"""The work for one host does not grow with the cluster. These tests count work and measure no time."""

import asyncio
import json
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, cast

import pytest
import yaml

from cluster.api import resources
from cluster.client.rest import ApiClient
from inventory import ansible_export
from inventory.model import HostSpec
from provisioner.actions.upgrade import steps
from provisioner.ansible_runs import Ansible, HostResult
from provisioner.bundle.model import Bundle
from provisioner.bundle.templates import PLAYBOOKS, templates_in
from provisioner.phases import configure_hosts
from provisioner.phases.join_nodes import label_nodes, missing_labels, wait_nodes_ready
from provisioner.run import Run
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.unit.provisioner.counted_work import record_calls, run_of


def test_variables_of_a_worker_do_not_depend_on_other_workers(tmp_path: Path) -> None:
    small, large = (run_of(tmp_path, count) for count in (10, 100))
    worker = small.spec.hosts[9]

    exported = [json.dumps(configure_hosts.export_inventory(run, [worker], "r")) for run in (small, large)]

    assert exported[0] == exported[1]
    assert (
        configure_hosts.wanted_inputs(small, "r")[worker.name] == configure_hosts.wanted_inputs(large, "r")[worker.name]
    )


def test_inputs_of_one_host_are_hashed_as_they_are_among_all(tmp_path: Path) -> None:
    run = run_of(tmp_path, 6)

    singly = [configure_hosts.wanted_inputs(run, "r", [host]) for host in run.spec.hosts]

    assert singly == [{name: digest} for name, digest in configure_hosts.wanted_inputs(run, "r").items()]


async def test_checking_each_host_exports_it_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = run_of(tmp_path, 40)
    exports = record_calls(monkeypatch, ansible_export, "_host_variables")
    reads = record_calls(monkeypatch, configure_hosts, "read_recorded")
    files = configure_hosts.BatchedFiles(lambda: run, "r")

    assert await files.are_installed(run.spec.hosts[0]) is False
    assert not any(await asyncio.gather(*map(files.are_installed, run.spec.hosts[1:])))

    assert (len(exports), len(reads)) == (40, 2)


async def test_workers_of_one_batch_share_an_ansible_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = run_of(tmp_path, 43)
    plays = []

    async def play(_run: Run, _release: str, hosts: Sequence[HostSpec]) -> None:
        plays.append(len(hosts))

    async def started(_: Run) -> None:
        """There are no hosts to start services on."""

    monkeypatch.setattr(configure_hosts, "configure_hosts", play)
    for name in ("start_runtime", "start_node_services"):
        monkeypatch.setattr(steps, name, started)
    work = steps.UpgradeSteps(run, Bundle("r"), cast("ApiClient", MemoryClient(MemoryApi())), etcd_apart=False)

    await asyncio.gather(*map(work.upgrade, run.spec.hosts[3:]))

    assert plays == [40]


async def test_large_cluster_is_configured_in_plays_of_bounded_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run, plays = run_of(tmp_path, 120), []

    async def play(_: Ansible, inventory: dict[str, Any], *_more: object) -> dict[str, HostResult]:
        plays.append(len(inventory["all"]["hosts"]))
        return {name: HostResult() for name in inventory["all"]["hosts"]}

    monkeypatch.setattr(Ansible, "run", play)

    results = await configure_hosts.configure_hosts(run, "r", run.spec.hosts, check=True)

    assert plays == [50, 50, 20]
    assert list(results) == [host.name for host in run.spec.hosts]


def test_roles_do_not_use_the_lookup_that_copies_all_variables() -> None:
    lookups = {
        name
        for path in PLAYBOOKS.rglob("*.yml")
        for name in re.findall(r"lookup\('([\w.]*template)'", path.read_text())
    }

    assert lookups == {"hanse_template"}


def test_one_task_installs_the_declarations_of_all_roles() -> None:
    [play] = yaml.safe_load((PLAYBOOKS / "site.yml").read_text())
    [task] = play["tasks"]
    declared = re.findall(r"(\w+)_declaration", str(task["hanse_files"]["roles"]))

    assert declared == play["roles"]
    assert sorted(declared) == sorted(role.name for role in (PLAYBOOKS / "roles").iterdir())
    assert not list(PLAYBOOKS.glob("roles/*/tasks/*"))


def test_templates_have_unique_names_because_the_lookup_searches_all_roles() -> None:
    names = [Path(path).name for path in templates_in(PLAYBOOKS).files if path.endswith(".j2")]

    assert len(names) == len(set(names))


async def test_joining_host_lists_no_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run, api = run_of(tmp_path, 6), MemoryApi()
    status = {"conditions": [{"type": "Ready", "status": "True"}]}
    await api.create(resources.NODES, {"metadata": {"name": "dev-6"}, "status": status})
    client, spec = cast("ApiClient", MemoryClient(api)), run.narrowed(run.spec.hosts[5:]).spec
    lists = record_calls(monkeypatch, client, "list")

    await wait_nodes_ready(client, spec)
    assert await missing_labels(client, spec)
    await label_nodes(client, spec)

    assert await missing_labels(client, spec) == []
    assert lists == []
