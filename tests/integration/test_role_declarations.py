"""Real Ansible renders every role, and sends each host the declarations of its own roles in one request."""

import dataclasses
import json
from pathlib import Path

from cluster.clock import utc_now
from inventory.model import FederationSettings
from inventory.sources.nspawn import local_federation
from provisioner.ansible_runs import PLAYBOOKS, start_ansible
from provisioner.facts.host_facts import HostFacts
from provisioner.phases.configure_hosts import export_inventory
from provisioner.phases.issue_certificates import issue_certificates
from tests.unit.provisioner.counted_work import run_of

RECORDER = """#!/bin/sh
tail -n 1 > "$0.json"
echo '{"changed": false}'
"""
"""Takes the place of a host's Python, so that nothing is installed on this machine."""


async def test_each_host_gets_the_files_of_its_roles(tmp_path: Path) -> None:
    federation = local_federation("fed", 1, "10.89.4.0/24", "/key", FederationSettings(zone="fed.example.com"))
    runs = [run_of(tmp_path / "dev", 1), dataclasses.replace(run_of(tmp_path / "fed", 1), spec=federation)]
    hosts = {}
    for run in runs:
        issue_certificates(run.spec, run.home.pki, utc_now())
        run.facts[run.spec.hosts[0].name] = HostFacts(apparmor=True)
        exported, name = export_inventory(run, run.spec.hosts, "r1")["all"], run.spec.hosts[0].name
        (python := tmp_path / name).write_text(RECORDER)
        python.chmod(0o755)
        connection = {"ansible_connection": "local", "ansible_python_interpreter": str(python)}
        hosts[name] = exported["vars"] | exported["hosts"][name] | connection

    async with start_ansible("site.yml", check=True) as ansible:
        results = await ansible.run({"all": {"hosts": hosts}})

    assert [result.failed for result in results.values()] == ["", ""]
    requests = {name: json.loads((tmp_path / f"{name}.json").read_text()) for name in hosts}
    master, member = ({role["role"]: role for role in requests[name]["roles"]} for name in hosts)
    assert set(master) == {role.name for role in (PLAYBOOKS / "roles").iterdir()} - {"federation"}
    assert list(member) == ["host_baseline", "host_settings", "certificates", "federation"]
    files = {Path(file["path"]).name: file["content"] for file in master["monitoring"]["files"]}
    for name in ("alerts.yml", "records.yml"):
        assert files[name] == (PLAYBOOKS / "roles/monitoring/files" / name).read_text()
    runtime_files = {file["path"]: file["content"] for file in master["container_runtime"]["files"]}
    assert "\nsignal peer=" in runtime_files["/etc/apparmor.d/abstractions/base.d/hanse"]
    assert "federation-apiserver.service" in [unit["name"] for unit in member["federation"]["units"]]
    assert all(request["check"] and request["contents"] for request in requests.values())
