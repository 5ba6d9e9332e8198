"""Real Ansible renders every role, and sends each host the declarations of its own roles in one request."""

import dataclasses
import json
import random
import re
from pathlib import Path
from typing import Any

import msgspec

from cluster.clock import utc_now
from cluster.host_maintenance.configuration import Configuration
from cluster.host_reports import configuration as host_reports
from inventory.model import FederationSettings
from inventory.settings_model import MaintenanceWindow
from inventory.sources.nspawn import local_cluster
from provisioner.ansible_runs import start_ansible
from provisioner.bundle.templates import PLAYBOOKS
from provisioner.bundle.versions import UNKNOWN_VERSIONS
from provisioner.facts.host_facts import HostFacts
from provisioner.phases.configure_hosts import export_inventory
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.phases.settings.templates import templates_of
from tests.compare.node.isolation import TUNABLES
from tests.rewordings import draw_cluster, write_inventory
from tests.seeds import SEED
from tests.unit.provisioner.counted_work import run_of
from tests.unit.provisioner.recorded_cluster import RELEASE, RecordedCluster

RECORDER = """#!/bin/sh
tail -n 1 > "$0.json"
echo '{"changed": false}'
"""
"""Takes the place of a host's Python, so that nothing is installed on this machine."""
OOM_SCORES = {
    **dict.fromkeys(("containerd", "kubelet", "lease-guard", "kube-proxy"), -999),
    **dict.fromkeys(("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "cluster-dns"), -997),
}


async def requests_to_hosts(tmp_path: Path, *, has_templates: bool = True) -> dict[str, Any]:
    """Return the requests to a master, a federation's host and a worker."""
    federation = local_cluster("fed", 1, "10.89.4.0/24", "/key", federation=FederationSettings(zone="fed.example.com"))
    runs = [run_of(tmp_path / "dev", 1), dataclasses.replace(run_of(tmp_path / "fed", 1), spec=federation)]
    metal = run_of(tmp_path / "metal", 2)
    settings = dataclasses.replace(
        metal.spec.settings, maintenance_window=MaintenanceWindow(start="02:00", end="05:00")
    )
    runs.append(dataclasses.replace(metal, spec=dataclasses.replace(metal.spec, settings=settings)))
    unpacked = {} if has_templates else {"r1": UNKNOWN_VERSIONS}
    hosts = {}
    for run in runs:
        issue_certificates(run.spec, run.home.pki, utc_now())
        name = run.spec.hosts[-1].name
        run.facts[name] = HostFacts(apparmor=True, own_kernel=run is not runs[0], releases=unpacked)
        exported = export_inventory(run, run.spec.hosts, "r1")["all"]
        (python := tmp_path / name).write_text(RECORDER)
        python.chmod(0o755)
        connection = {"ansible_connection": "local", "ansible_python_interpreter": str(python)}
        hosts[name] = exported["vars"] | exported["hosts"][name] | connection

    async with start_ansible("site.yml", check=True) as ansible:
        results = await ansible.run({"all": {"hosts": hosts}}, templates=templates_of(runs[0], "r1"))

    assert [result.failed for result in results.values()] == ["", "", ""]
    return {name: json.loads((tmp_path / f"{name}.json").read_text()) for name in hosts}


async def test_a_release_without_templates_gets_only_its_certificates(tmp_path: Path) -> None:
    for request in (await requests_to_hosts(tmp_path, has_templates=False)).values():
        [role] = request["roles"]
        assert (role["role"], role["units"], len(role["directories"])) == ("certificates", [], 1)
        assert "/etc/kubernetes/pki/ca.crt" in request["contents"]


async def test_an_inventory_in_other_words_renders_the_same_files(tmp_path, monkeypatch):
    monkeypatch.setenv("HANSE_SSH_CONFIG", "/dev/null")
    chance, cluster = random.Random(SEED), RecordedCluster(tmp_path / "home")
    description, hosts = draw_cluster(chance), {}
    for wording in ("first", "second"):
        described = cluster.describe(write_inventory(description, chance, tmp_path / wording, is_new=not hosts))
        cluster.apply(described)
        exported = export_inventory(run := cluster.run(described), described.spec.hosts, RELEASE)["all"]
        for name, own in exported["hosts"].items():
            (python := tmp_path / wording / f"python-{name}").write_text(RECORDER)
            python.chmod(0o755)
            connection = {"ansible_connection": "local", "ansible_python_interpreter": str(python)}
            hosts[f"{wording}-{name}"] = exported["vars"] | own | connection

    async with start_ansible("site.yml", check=True) as ansible:
        results = await ansible.run({"all": {"hosts": hosts}}, templates=templates_of(run, RELEASE))

    assert {result.failed for result in results.values()} == {""}
    for name in exported["hosts"]:
        first, second = ((tmp_path / wording / f"python-{name}.json").read_text() for wording in ("first", "second"))
        assert json.loads(first) == json.loads(second)


async def test_each_host_gets_the_files_of_its_roles(tmp_path: Path) -> None:
    requests = await requests_to_hosts(tmp_path)

    master, member, worker = ({role["role"]: role for role in requests[name]["roles"]} for name in requests)
    assert set(master) == {role.name for role in (PLAYBOOKS / "roles").iterdir()} - {"federation"}
    assert list(member) == ["host_baseline", "host_settings", "certificates", "federation"]
    files = {Path(file["path"]).name: file["content"] for file in master["monitoring"]["files"]}
    for name in ("alerts.yml", "records.yml"):
        assert files[name] == (PLAYBOOKS / "roles/monitoring/files" / name).read_text()
    runtime_files = {file["path"]: file["content"] for file in master["container_runtime"]["files"]}
    assert "\nsignal peer=" in runtime_files["/etc/apparmor.d/abstractions/base.d/hanse"]
    assert "federation-apiserver.service" in [unit["name"] for unit in member["federation"]["units"]]
    assert all(request["check"] and request["contents"] for request in requests.values())

    assert master["maintenance"]["units"] == []
    (for_reports,) = master["maintenance"]["files"]
    reports = msgspec.json.decode(for_reports["content"], type=host_reports.Configuration)
    assert (for_reports["path"], reports.is_node, list(reports.masters)) == (str(host_reports.PATH), True, ["dev-1"])
    config = Configuration.parse(worker["maintenance"]["files"][0]["content"])
    assert (config.roles, config.window.start, config.hosts_without_node) == (["ingress", "node"], "02:00", [])

    # Only a node with a kernel of its own gets the parameters of upstream's kubelet.
    for untouched in (master, member):
        assert (untouched["host_settings"]["sysctls"], untouched["host_settings"]["files"]) == ({}, [])
    (at_boot,) = worker["host_settings"]["files"]
    assert worker["host_settings"]["sysctls"] == dict(re.findall(r"^(\S+) = (.*)$", at_boot["content"], re.MULTILINE))
    assert {name.replace(".", "/") for name in worker["host_settings"]["sysctls"]} == set(TUNABLES)

    units = {unit["name"]: unit["content"] for role in master.values() for unit in role.get("units", ())}
    scores = {name: re.findall(r"^OOMScoreAdjust=(.*)$", content, re.MULTILINE) for name, content in units.items()}
    assert {name.removesuffix(".service"): int(*score) for name, score in scores.items() if score} == OOM_SCORES
