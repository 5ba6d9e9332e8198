"""Exports of an inventory: the Ansible inventory and the JSON Schema."""

import pathlib
import shlex

import jsonschema  # type: ignore[import-untyped]  # its type stubs are not a dependency

from inventory.ansible_export import ExportContext, ansible_inventory
from inventory.json_schema import inventory_schema
from inventory.model import ClusterSpec, HostSpec, SshSettings
from inventory.sources.nspawn import local_cluster
from tests.scenario_files import read_yaml

ROOT = pathlib.Path(__file__).parents[3]


def exported() -> dict[str, dict[str, object]]:
    spec = local_cluster("dev", 5, "10.89.0.0/24", "/key")
    pki = {"dev-1": {"ca.crt": "/state/pki/ca.crt"}}
    context = ExportContext(release="abc", known_hosts="/known", pki=pki, interfaces={})
    return ansible_inventory(spec, context)["all"]  # type: ignore[no-any-return]


def test_groups_hold_the_hosts_of_each_role() -> None:
    children = exported()["children"]

    assert {group: sorted(members["hosts"]) for group, members in children.items()} == {  # type: ignore[index]
        "etcd": ["dev-1", "dev-2", "dev-3"],
        "control_plane": ["dev-1", "dev-2", "dev-3"],
        "node": ["dev-1", "dev-2", "dev-3", "dev-4", "dev-5"],
    }


def test_secrets_are_passed_as_files_and_host_keys_are_checked() -> None:
    host = exported()["hosts"]["dev-1"]

    assert host["hanse_pki"] == {"ca.crt": "/state/pki/ca.crt"}  # type: ignore[index]
    assert "StrictHostKeyChecking=yes" in host["ansible_ssh_common_args"]  # type: ignore[index]


def test_a_bastion_is_passed_with_the_same_key_and_pinned_keys() -> None:
    ssh = SshSettings(user="ops", key="/key", bastion="jump@192.0.2.9:2222")
    spec = ClusterSpec(name="far", hosts=(HostSpec(name="a", address="192.0.2.1", ssh=ssh),))
    context = ExportContext(release="abc", known_hosts="/known", pki={}, interfaces={})

    message = ansible_inventory(spec, context)["all"]["hosts"]["a"]["ansible_ssh_common_args"]

    [through] = [word for word in shlex.split(message) if word.startswith("-oProxyCommand=")]
    words = through.partition("=")[2].split()
    assert words[0] == "ssh"
    assert words[-5:] == ["-p", "2222", "-W", "[%h]:%p", "jump@192.0.2.9"]
    assert {"/key", "UserKnownHostsFile=/known", "StrictHostKeyChecking=yes"} <= set(words)


def test_cluster_variables_name_every_apiserver_and_member() -> None:
    shared = exported()["vars"]["hanse_cluster"]

    assert shared["api_servers"] == [f"https://10.89.0.1{n}:6443" for n in (1, 2, 3)]  # type: ignore[index]
    assert [member["name"] for member in shared["etcd"]] == ["dev-1", "dev-2", "dev-3"]  # type: ignore[index]


def test_every_example_matches_the_schema() -> None:
    schema = inventory_schema()
    jsonschema.Draft202012Validator.check_schema(schema)
    for path in (ROOT / "inventory" / "examples").glob("*.yaml"):
        jsonschema.validate(read_yaml(path), schema)


def test_schema_rejects_the_same_strings_as_the_loader() -> None:
    schema = jsonschema.Draft202012Validator(inventory_schema())
    hosts = [{"name": "a", "address": "192.0.2.1"}]

    assert schema.is_valid({"hosts": hosts, "monitoring": {"alertmanagers": ["alerts.example.com:9093"]}})
    assert not schema.is_valid({"hosts": hosts, "monitoring": {"alertmanagers": ["alerts.example.com"]}})
    assert schema.is_valid({"hosts": hosts, "control_plane": {"load_balancer": "2001:db8::1"}})
    assert not schema.is_valid({"hosts": hosts, "control_plane": {"load_balancer": "https://2001"}})
