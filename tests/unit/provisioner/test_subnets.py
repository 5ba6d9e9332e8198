"""No two local clusters get the same subnet, even when they are created concurrently."""

import contextlib
import ipaddress
import json
import os
import pathlib
import subprocess
import sys

import pytest

from provisioner.errors import ProvisionError
from provisioner.machines import subnets
from provisioner.machines.local_network import LocalNetwork
from provisioner.machines.subnets import choose_subnet, require_unused
from provisioner.state import FEDERATION, ClusterHome, ClusterRecord


def with_rules(monkeypatch: pytest.MonkeyPatch, rules: str) -> None:
    monkeypatch.setattr(subnets.shutil, "which", str)
    monkeypatch.setattr(subnets, "run_program", lambda command, **_: subprocess.CompletedProcess(command, 0, rules))


@pytest.fixture(autouse=True)
def no_routes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subnets, "_routed", lambda: ["10.89.0.0/24"])
    with_rules(monkeypatch, "")


def test_concurrent_runs_get_different_subnets(tmp_path: pathlib.Path) -> None:
    chosen = tmp_path / "chosen"
    assert choose_subnet((), chosen) == "10.89.1.0/24"
    assert choose_subnet(("10.89.2.0/23",), chosen) == "10.89.4.0/24"
    assert json.loads(chosen.read_text()).keys() == {"10.89.1.0/24", "10.89.4.0/24"}


def test_a_subnet_whose_table_has_outlived_its_bridge_is_skipped(tmp_path, monkeypatch) -> None:
    with_rules(monkeypatch, LocalNetwork("hanse-gone", "hanse_gone", "10.89.1.0/24")._ruleset())
    assert choose_subnet((), tmp_path / "chosen") == "10.89.2.0/24"


def test_reservation_of_a_dead_process_is_released(tmp_path: pathlib.Path) -> None:
    chosen = tmp_path / "chosen"
    ended = subprocess.Popen([sys.executable, "-c", ""])
    ended.wait()
    chosen.write_text(json.dumps({"10.89.1.0/24": [ended.pid, 1.0], "10.89.2.0/24": [os.getpid(), 1.0]}))
    assert choose_subnet((), chosen) == "10.89.1.0/24"
    assert list(json.loads(chosen.read_text())) == ["10.89.1.0/24"]


@pytest.mark.parametrize("scrap", ["{", "[]", '{"10.89.1.0/24": 3}'])
def test_corrupt_reservation_file_is_ignored(tmp_path: pathlib.Path, scrap: str) -> None:
    chosen = tmp_path / "chosen"
    chosen.write_text(scrap)
    assert choose_subnet((), chosen) == "10.89.1.0/24"


def test_stopped_clusters_keep_their_subnets(tmp_path: pathlib.Path) -> None:
    ClusterHome(tmp_path, "one").write_record(ClusterRecord(provider="local", nodes=1, subnet="10.89.1.0/24"))
    ClusterHome(tmp_path, "one", kind=FEDERATION).write_record(ClusterRecord(provider="local", subnet="10.89.2.0/24"))
    ClusterHome(tmp_path, "far").write_record(ClusterRecord(provider="static", inventory="x", inventory_name="f"))
    assert ClusterHome(tmp_path, "two").subnets_of_others() == ["10.89.1.0/24", "10.89.2.0/24"]
    assert ClusterHome(tmp_path, "one").subnets_of_others() == ["10.89.2.0/24"]


@pytest.mark.parametrize(("subnet", "free"), [("10.89.0.0/24", False), ("10.89.0.0/16", False), ("10.89.1.0/24", True)])
def test_subnet_now_used_by_another_bridge_is_rejected(subnet: str, free: bool) -> None:
    rejected = contextlib.nullcontext() if free else pytest.raises(ProvisionError, match=f"{subnet} .* is in use")
    with rejected:
        require_unused(ipaddress.ip_network(subnet))


def test_wider_route_does_not_conflict(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subnets, "_routed", lambda: ["10.0.0.0/8"])  # e.g. a VPN that was added later
    require_unused(ipaddress.ip_network("10.89.1.0/24"))
