"""Upgrades and rotations install files without calling the cloud, and must not drop the kubelet's provider ID."""

import dataclasses
from types import SimpleNamespace

import pytest

from provisioner.facts import collect_facts
from provisioner.facts.host_facts import HostFacts
from provisioner.phases.configure_hosts import export_inventory
from tests.unit.provisioner.counted_work import run_of


@pytest.mark.parametrize(("observed", "expected"), [({}, "hcloud://1"), ({"dev-1": "hcloud://2"}, "hcloud://2")])
def test_the_installed_id_is_kept_unless_the_provider_reports_another(tmp_path, observed, expected):
    (unit := tmp_path / "kubelet.service").write_text("ExecStart=kubelet \\\n  --provider-id=hcloud://1 \\\n  --v=1\n")
    run = dataclasses.replace(run_of(tmp_path, 2), provider=SimpleNamespace(provider_ids=observed))
    for name, path in (("dev-1", unit), ("dev-2", tmp_path / "missing")):
        run.facts[name] = HostFacts(provider_id=collect_facts.provider_id(str(path)))

    hosts = export_inventory(run, run.spec.hosts, "a" * 16)["all"]["hosts"]

    assert [host["hanse_host"].get("provider_id") for host in hosts.values()] == [expected, None]
