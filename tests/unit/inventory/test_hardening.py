"""Which hardening a cluster gets, and how it reaches flags, units and files."""

import pathlib
from typing import Any

import pytest
import yaml

import playbooks
from inventory.hardening import confinement
from inventory.hardening.export import hardening_variable
from inventory.hardening.policy import Policy, hardened_cluster, hardened_host, policy_of
from inventory.hardening_model import Profile
from inventory.kept import with_kept_settings
from inventory.kept_model import NOTHING_KEPT, KeptSettings
from inventory.load import load_cluster
from inventory.model import ClusterSpec
from inventory.settings.control_plane import apiserver_files, apiserver_flags
from playbooks.action_plugins.hanse_files import harden
from provisioner.operations.clean_host import USERS
from tests.earlier_defaults import FIRST


def cluster(more: str = "", version: KeptSettings = NOTHING_KEPT) -> ClusterSpec:
    spec = load_cluster(f"hosts: [{{name: one, address: 192.0.2.1}}]\n{more}", "hosts.yaml")
    return with_kept_settings(spec, version)


def policy(spec: ClusterSpec) -> Policy:
    return policy_of(spec)


@pytest.mark.parametrize(
    ("text", "version", "expected"),
    [
        ("", NOTHING_KEPT, (Profile.STANDARD, True, True)),
        ("", FIRST, (Profile.NONE, False, False)),
        ("hardening: none", NOTHING_KEPT, (Profile.NONE, False, False)),
        ("hardening: cis", FIRST, (Profile.CIS, True, True)),
        ("hardening: {deny_external_ips: false}", NOTHING_KEPT, (Profile.STANDARD, False, True)),
        ("hardening: {reserve_ingress_hosts: true}", FIRST, (Profile.NONE, False, True)),
    ],
)
def test_inventory_overrides_the_kept_settings_of_the_cluster(text: str, version: int, expected: object) -> None:
    hardening = policy(cluster(text, version))

    assert (hardening.profile, hardening.deny_external_ips, hardening.reserve_ingress_hosts) == expected


def test_operators_settings_are_kept() -> None:
    spec = cluster(
        "hardening: cis\nkubelet: {podPidsLimit: 100}\n"
        "control_plane: {admission: {enable: [AlwaysPullImages]}, pod_security: {enforce: baseline}}"
    )
    hardened = hardened_cluster(spec, policy(spec))
    flags = apiserver_flags(hardened)
    files = {file.path: file.content for file in apiserver_files(hardened)}
    admission = yaml.safe_load(files[flags["admission-control-config-file"]])

    assert flags["enable-admission-plugins"] == "NodeRestriction,AlwaysPullImages,DenyServiceExternalIPs,EventRateLimit"
    assert [plugin["name"] for plugin in admission["plugins"]] == ["PodSecurity", "EventRateLimit"]
    assert hardened_host(spec.hosts[0], policy(spec)).settings.kubelet == {"podPidsLimit": 100}


def test_directives_and_owners_replace_those_of_the_roles() -> None:
    spec = cluster()
    unit = {"name": "kube-scheduler.service", "content": "[Unit]\n[Service]\nUser=hanse-control\nType=notify\n"}
    keys = [{"path": f"/etc/kubernetes/pki/{name}", "owner": "hanse-control"} for name in ("ca.key", "apiserver.key")]
    role: dict[str, Any] = {"units": [unit], "secrets": keys}

    harden([role], hardening_variable(spec.hosts[0], policy(spec)))

    lines = unit["content"].partition("[Service]\n")[2].splitlines()
    assert [line for line in lines if line.startswith("User=")] == ["User=hanse-scheduler"]
    assert {"Type=notify", "ProtectSystem=strict"} <= set(lines)
    assert [key["owner"] for key in keys] == ["hanse-controller-manager", "hanse-control"]
    assert {"name": "hanse-scheduler"} in role["users"]


def test_every_long_running_service_is_hardened_unless_it_runs_containers_or_package_scripts() -> None:
    templates = pathlib.Path(playbooks.__path__[0]).rglob("*.service.j2")
    services = {path.stem for path in templates if "Type=oneshot" not in path.read_text()}

    assert services - {"containerd.service", "host-maintenance.service"} == set(confinement.UNITS)


def test_destroy_knows_every_user() -> None:
    named = {unit[key] for unit in confinement.UNITS.values() for key in ("User", "Group") if key in unit}

    assert named <= set(USERS)
