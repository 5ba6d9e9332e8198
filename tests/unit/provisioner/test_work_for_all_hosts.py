"""Steps that cover all hosts do work in proportion to their number. These tests count work and measure no time."""

import dataclasses
import ipaddress
from pathlib import Path
from typing import Any

import pytest

from inventory.model import Provider
from inventory.sources.cloud import cloud_cluster
from provisioner import journal
from provisioner.actions import hooks
from provisioner.actions.settings.roll_out import roll_out_settings
from provisioner.first_boot_keys import with_first_boot_key
from provisioner.machines.aws.cluster_resources import machine_resources, network_resources
from provisioner.machines.cloud import host_identities
from provisioner.machines.cloud.machines import CloudMachines
from provisioner.phases.settings import variables
from provisioner.preflight import check_firewall, checks, run as preflight
from provisioner.preflight.model import Examined, Fleet, Result, Subject
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports import host_keys
from tests.unit.provisioner.counted_work import record_calls, run_of
from tests.unit.provisioner.memory_cloud import SETTINGS, MemoryCloud

POD_NETWORK = "10.244.0.0/16"


def test_hook_inventory_links_each_local_file_once(tmp_path: Path) -> None:
    run, linked = run_of(tmp_path, 40), []

    def link(path: Path) -> str:
        linked.append(path)
        return f"/links/{path.name}"

    hosts = hooks._inventory(run, "before_upgrade", run.spec.hosts[:1], link)["all"]["hosts"]

    assert sorted(linked) == sorted([Path("/key"), run.home.known_hosts, run.home.kubeconfig])
    assert list(hosts) == [host.name for host in run.spec.hosts]
    for host in hosts.values():
        assert host["ansible_ssh_private_key_file"] == "/links/key"
        assert "UserKnownHostsFile=/links/known_hosts " in host["ansible_ssh_common_args"]


def test_first_boot_keys_are_found_in_one_pass(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = run_of(tmp_path, 40)
    spec = dataclasses.replace(run.spec, provider=Provider.AWS)
    run.home.make()
    replaced = [f"{host.address} ssh-ed25519 NEW generated-on-host\n" for host in spec.hosts[:30]]
    first = [f"{host.address} ssh-ed25519 OLD\n" for host in spec.hosts[29:39]]
    run.home.known_hosts.write_text("".join([*replaced, *first]))
    parsed = record_calls(monkeypatch, host_keys, "_names_in")

    assert with_first_boot_key(run.home, spec, spec.hosts) == list(spec.hosts[29:39])
    assert len(parsed) == 40


def test_keys_of_new_machines_are_pinned_in_one_write(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = run_of(tmp_path, 6)
    home, (existing, moved, *new) = run.home, run.spec.hosts
    before = host_identities.first_identities(home, [existing, moved], new={existing.name, moved.name})
    home.known_hosts.write_text(f"{existing.address} ssh-ed25519 KEPT\n{new[0].address} ssh-rsa STALE\n")
    writes = record_calls(monkeypatch, host_identities, "store_pins")

    keys = host_identities.first_identities(home, run.spec.hosts, new={host.name for host in new})

    assert len(writes) == 1
    assert list(keys) == [host.name for host in (moved, *new)]
    assert keys[moved.name] == before[moved.name]
    public = {host.address: home.machines / host.name / "ssh_host_ed25519_key.pub" for host in (moved, *new)}
    assert host_keys.pins_by_host(home.known_hosts.read_text()) == {
        existing.address: [["ssh-ed25519", "KEPT"]],
        **{address: [path.read_text().split()] for address, path in public.items()},
    }


async def test_journal_is_read_as_often_for_many_machines_as_for_few(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("provisioner.machines.cloud.machines.require_ssh", lambda: None)  # no host is contacted
    reads = record_calls(monkeypatch, journal.Journal, "entries")

    async def reads_for(count: int) -> int:
        cloud: Any = MemoryCloud()
        home, spec = ClusterHome(tmp_path / str(count), "prod"), cloud_cluster("prod", count, SETTINGS, "/key")
        network = network_resources(spec, SETTINGS)
        machines = CloudMachines(home, cloud, network, lambda host, key: machine_resources(host, SETTINGS, key))
        reads.clear()
        await machines.create(spec.hosts, lambda *_: None)
        assert {entry.name for entry in journal.Journal(home.journal).entries()} == cloud.observe().keys()
        await machines.destroy(lambda *_: None)
        assert journal.Journal(home.journal).entries() == []
        return len(reads)

    assert await reads_for(5) == await reads_for(20)


async def test_settings_are_compared_once_for_each_release(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = run_of(tmp_path, 40)
    run.facts["dev-7"] = dataclasses.replace(run.facts["dev-7"], release="other")
    scans = record_calls(monkeypatch, variables, "desired_versions")

    await roll_out_settings(run, run.spec)

    assert len(scans) == 2 * len(["", "other"])


@pytest.mark.parametrize("count", [2, 21, 22, 50])
def test_each_host_probes_the_hosts_that_follow_it(tmp_path: Path, count: int) -> None:
    run = run_of(tmp_path, count)
    subjects = [Subject(run.spec, host, run.facts_of(host)) for host in run.spec.hosts]

    targets = preflight._targets(subjects)

    for at, subject in enumerate(subjects):
        assert targets[subject.host.name] == [*subjects[at + 1 :], *subjects[:at]][: preflight.MAX_PROBED_PEERS]


def firewall_results(run: Run, trusted: list[list[str]]) -> list[Result]:
    """Check hosts that run firewalld. `trusted` has each host's trusted sources."""
    state = {"zone": "public", "ports": ["6443/tcp", "80/tcp", "443/tcp"]}
    subjects = tuple(
        Subject(
            run.spec,
            host,
            run.facts_of(host),
            Examined({"ufw": None, "iptables": {}, "nftables": [], "firewalld": {**state, "trusted": sources}}),
        )
        for host, sources in zip(run.spec.hosts, trusted, strict=True)
    )
    return checks._run_all(check_firewall.CHECKS, Fleet(run.spec, subjects), ())


@pytest.mark.parametrize("rule_per_host", [False, True])
def test_firewall_check_parses_a_few_networks_for_each_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rule_per_host: bool
) -> None:
    run, parsed, parse = run_of(tmp_path, 60), [], ipaddress.ip_network
    addresses = [host.address for host in run.spec.hosts]
    trusted = [
        [*(other for other in addresses if other != own), POD_NETWORK] if rule_per_host else ["10.0.0.0/8"]
        for own in addresses
    ]

    def counted(text: str, *, strict: bool = True) -> object:
        parsed.append(text)
        return parse(text, strict=strict)

    monkeypatch.setattr(ipaddress, "ip_network", counted)

    assert firewall_results(run, trusted) == []
    assert len(parsed) <= 5 * len(addresses)


def test_hosts_with_the_same_firewall_rules_get_their_own_commands(tmp_path: Path) -> None:
    run = run_of(tmp_path, 3)
    partial = ["10.89.0.13/32", "::/0", POD_NETWORK]

    results = firewall_results(run, [partial, partial, ["10.89.0.8/29", "10.244.0.0/17"]])

    missing = {result.host: [word for word in result.fix.split() if "--add-source" in word] for result in results}
    assert missing == {
        "dev-1": ["--add-source=10.89.0.12"],
        "dev-2": ["--add-source=10.89.0.11"],
        "dev-3": [f"--add-source={POD_NETWORK}"],
    }
