"""Ansible inventories in kubespray's layout, and the ways in which people save inventories of every format."""

import json
import os
import pathlib
import re
import shutil
import subprocess
import sys

import pytest

from inventory import fields
from inventory.errors import InvalidInventoryError
from inventory.model import ClusterSpec
from inventory.sources.ansible_inventory import is_ansible_inventory
from inventory.sources.ansible_templates import Expansion, TemplateError
from inventory.sources.kubespray_ignored import EQUIVALENTS
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.actions.inventory_file import read_inventory
from provisioner.state import ClusterHome
from tests.dynamic_inventory import instance, save_hosts

SAMPLE = pathlib.Path(__file__).with_name("kubespray")
HANSE = """\
network: {service_cidr: 10.233.0.0/18, pod_cidr: 10.233.64.0/18}
ssh: {user: admin, become: true}
hosts:
  - {name: node1, address: 192.0.2.11, roles: [master, etcd], ssh: {address: 198.51.100.11}}
  - {name: node2, address: 192.0.2.12, roles: [master, etcd], ssh: {address: 198.51.100.12}}
  - {name: node3, address: 192.0.2.13, roles: [master, etcd], ssh: {address: 198.51.100.13}}
  - {name: node4, address: 192.0.2.14, roles: [node], ssh: {port: 2222}}
"""
ONE_HOST = "[kube_control_plane]\nm ansible_host=192.0.2.1 {}\n[etcd]\nm\n[kube_node]\nm\n"
TWO_HOSTS = "[kube_control_plane]\nm ip=192.0.2.1\n[etcd:children]\nkube_control_plane\n[kube_node]\nw ip=192.0.2.2\n"


@pytest.fixture
def folder(tmp_path: pathlib.Path) -> pathlib.Path:
    shutil.copytree(SAMPLE, tmp_path, dirs_exist_ok=True)
    (tmp_path / "hanse.yaml").write_text(HANSE)
    return tmp_path


def load(path: pathlib.Path) -> ClusterSpec:
    return describe_options(
        ClusterHome(path.parent / "home", "dev"), ClusterOptions(inventory=read_inventory(path))
    ).spec


def write(path: pathlib.Path, text: str) -> pathlib.Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(text.encode())
    return path


@pytest.mark.parametrize("name", ["inventory.ini", "hosts.yaml", "hanse.yaml"])
def test_every_format_gives_the_same_cluster_with_bom_crlf_comments_and_upper_case(
    folder: pathlib.Path, name: str
) -> None:
    expected = load(folder / "hanse.yaml")
    for path in (folder / name, *folder.glob("group_vars/*/*")):
        text = re.sub(r"(?<!\{\{ )\b(?!admin|cluster\.|local)[a-z]\w+", lambda word: word[0].upper(), path.read_text())
        write(
            path, "\ufeff# Zürich\r\n" + "".join(f"{line}  # checked\r\n# a comment\r\n" for line in text.splitlines())
        )

    assert load(folder / name) == expected


def test_variables_follow_ansibles_precedence_and_ranges_expand(folder: pathlib.Path) -> None:
    text = (
        "[kube-master]\nM1 ip=192.0.2.1 ansible_host=192.0.2.1 ansible_user=inline\n[etcd]\nm1\n[kube-node]\nw[01:02]\n"
        "[bastion]\ngate ansible_host=198.51.100.7 ansible_user=jump\n[databases]\ndb\n"
        "[kube-node:vars]\nansible_user=overridden\nansible_become=no\n"
    )
    write(folder / "group_vars" / "all" / "more.yml", "ansible_user: everyone\nhanse: {etcd: {snapshots_kept: 3}}")
    write(folder / "group_vars" / "kube-node.yml", "node_labels: {ssd: true}\nnode_taints: ['a=b:NoSchedule']")
    write(folder / "host_vars" / "w01.yml", "ansible_host: 192.0.2.2\nansible_user: own")
    write(folder / "host_vars" / "w02" / "main.yml", "ansible_host: 192.0.2.3")

    spec = load(write(folder / "old.ini", text))

    assert [(host.name, host.address, host.ssh.user, host.ssh.become) for host in spec.hosts] == [
        ("m1", "192.0.2.1", "inline", True),
        ("w01", "192.0.2.2", "own", False),
        ("w02", "192.0.2.3", "everyone", False),
    ]
    assert {host.ssh.bastion for host in spec.hosts} == {"jump@198.51.100.7:22"}
    assert (spec.hosts[1].labels, spec.hosts[1].taints) == ({"ssd": "true"}, ("a=b:NoSchedule",))
    assert (spec.etcd.snapshots_kept, spec.network.pod_cidr) == (3, "10.233.64.0/18")


def test_passwords_are_not_stored_and_ignored_variables_are_reported(folder: pathlib.Path) -> None:
    (folder / "hosts.yaml").unlink()
    write(folder / "inventory.ini", ONE_HOST.format("ansible_password=hunter2"))
    write(folder / "group_vars" / "all" / "vault.yml", "$ANSIBLE_VAULT;1.1;AES256\n6162\n")

    file = read_inventory(folder)

    assert "hunter2" not in repr(file)
    encrypted, password, ignored = file.warnings
    assert "vault.yml is encrypted" in encrypted
    assert "use --ask-pass" in password
    assert ignored == "these variables have no effect: kube_network_plugin, kube_script_dir, bin_dir"


def test_scripts_and_templates_are_never_executed(tmp_path: pathlib.Path) -> None:
    marker = tmp_path / "executed"
    script = write(tmp_path / "dynamic", f"#!/bin/sh\ntouch {marker}\n")
    script.chmod(0o755)
    template = write(
        tmp_path / "a.ini", ONE_HOST.format(f"ansible_user=\"{{{{ lookup('pipe', 'touch {marker}') }}}}\"")
    )

    with pytest.raises(InvalidInventoryError, match="expected a mapping"):
        load(script)
    with pytest.raises(
        InvalidInventoryError, match="ansible_user: templates and Ansible Vault values are not evaluated"
    ):
        load(template)
    assert not marker.exists()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("all:\n  vars:\n    ansible_user:\u00a0admin\n", "ansible_user of group all needs a plain space"),
        (TWO_HOSTS.replace("[etcd:children]", "[etcd]"), r"kube_control_plane is a group, .* \[etcd:children\]"),
        ("[web]\nw1\n", "the group kube_control_plane is missing or has no hosts"),
        (ONE_HOST.format("ansible_password='hunter2"), r"a:2:1: invalid host definition: No closing quotation$"),
        (ONE_HOST.format("ansible_port=70000"), r"a: hosts\[0\].ssh.port: 70000 is not between .* \(host m\)$"),
        ("etcd: {hosts: {m: }}\nkube_node: {host: {m: }}\n", r"invalid group: unexpected key \(host\)"),
        (
            "\n\nHosts:\n  - {name: m, address: 192.0.2.1, Roles: [mastr]}\n",
            r"a:4:43: hosts\[0\].roles\[0\]: unknown value",
        ),
    ],
)
def test_errors_refer_to_what_the_operator_wrote(tmp_path: pathlib.Path, text: str, message: str) -> None:
    with pytest.raises(InvalidInventoryError, match=message):
        load(write(tmp_path / "a", text))


def directory(folder: pathlib.Path, files: dict[str, str]) -> pathlib.Path:
    for name, text in {"inventory.ini": TWO_HOSTS, **files}.items():
        write(folder / name, text)
    return folder


def hosts_of(folder: pathlib.Path) -> dict[str, dict]:
    return {host["name"]: host for host in json.loads(read_inventory(folder).text.partition("\n")[2])["hosts"]}


def test_hanse_settings_apply_to_the_hosts_that_have_them_and_add_to_those_of_other_groups(tmp_path) -> None:
    files = {
        "inventory.ini": f"{TWO_HOSTS}[all:vars]\nansible_host=198.51.100.1\n[kube_node:vars]\nansible_port=2222\n",
        "group_vars/all/a.yml": "hanse: {kubelet: {podPidsLimit: 500}, files: [{path: /etc/a, content: a}]}",
        "group_vars/all/b.yml": "hanse: {etcd: {snapshots_kept: 3}}",
        "group_vars/kube_control_plane.yml": "hanse: {sysctls: {vm.swappiness: 1}}",
        "group_vars/kube_node.yml": "hanse: {Kubelet: {maxPods: 30}, etcd: {heartbeat_interval: 150}}",
        "host_vars/w.yml": "hanse_host: {files: [{path: /etc/b, content: !unsafe '{{ b }}'}]}",
    }

    spec = load(directory(tmp_path, files))

    master, worker = (host.settings for host in spec.hosts)
    assert (master.kubelet, worker.kubelet) == ({"podPidsLimit": 500}, {"podPidsLimit": 500, "maxPods": 30})
    assert (list(master.sysctls), list(worker.sysctls)) == (["vm.swappiness"], [])
    assert [(file.path, file.content) for file in worker.files] == [("/etc/a", "a"), ("/etc/b", "{{ b }}")]
    assert (spec.etcd.snapshots_kept, spec.etcd.heartbeat_interval) == (3, 150)


def test_contradicting_values_for_the_whole_cluster_are_rejected(tmp_path) -> None:
    files = {
        "group_vars/all.yml": "hanse: {etcd: {snapshots_kept: 3}, hosts: []}",
        "host_vars/w.yml": "hanse: {etcd: {snapshots_kept: 4}}",
    }

    with pytest.raises(InvalidInventoryError) as raised:
        read_inventory(directory(tmp_path, files))

    assert "hanse.etcd.snapshots_kept: m and w have different values" in str(raised.value)
    assert "hanse.hosts: the groups list the hosts" in str(raised.value)


def test_everything_that_has_no_effect_is_named(tmp_path) -> None:
    defaults = [f"kube_default_{number:03}" for number in range(120)]
    more = "[databases]\ndb\n[databases:vars]\nip=192.0.2.9\n[bastion]\ngate ansible_private_key_file=/key\n"
    files = {
        "inventory.ini": TWO_HOSTS + more,
        "workers.ini": "[kube_node]\nw2\n",
        "dynamic/cloud.aws_ec2.yml": "plugin: amazon.aws.aws_ec2",
        "hook.yml": "- hosts: all",
        "group_vars/all/defaults.yml": "".join(f"{name}: 1\n" for name in defaults),
        "group_vars/all/own.yml": "kube_oidc_auth: true\nkube_oidc_url: x\nkubernetes_audit: false\nA: 1\na: 2\na: 3",
        "group_vars/all/notes.txt": "",
        "group_vars/all/.own.yml.swp": "",
        "group_vars/all.yml": "ansible_user: shadowed",
        "group_vars/kube_nodes.yml": "ansible_user: mistyped",
        "group_vars/kube_node.yml": "dns_domain: other.local\nkubelet_max_pods: 30",
        "host_vars/db/main.yml": "ansible_user: other",
    }

    warnings = read_inventory(directory(tmp_path, files)).warnings

    expected = [
        "dynamic/cloud.aws_ec2.yml was not read; to combine",
        "workers.ini was not read; to combine",
        "the key of gate is not used",
        "group_vars/all/notes.txt was not read, because of its extension",
        "group_vars/all/own.yml: line 6 sets a again",
        "group_vars/all.yml was not read; Ansible reads only the first",
        "these files apply to no host of the cluster and were not read: group_vars/kube_nodes.yml",
        "these files apply to no host of the cluster and were not read: host_vars/db",
        "these hosts are in none of the cluster's groups and are ignored: db",
        "the variables of these groups apply to no host of the cluster: databases",
        "dns_domain has no effect where it is set for w; the value of the control plane hosts applies",
        "kube_oidc_auth, kube_oidc_url have no effect; set control_plane.oidc in the variable hanse",
        "kubelet_max_pods has no effect; set kubelet.maxPods in the variable hanse",
        f"these variables have no effect: {', '.join(defaults)}, A, a, kubernetes_audit",
    ]
    assert [warning[: len(start)] for warning, start in zip(warnings, expected, strict=True)] == expected


def test_ansible_variables_next_to_a_hanse_inventory_are_reported(tmp_path) -> None:
    write(tmp_path / "inventory.yaml", HANSE)
    write(tmp_path / "group_vars" / "all.yml", "ansible_user: admin")

    [warning] = read_inventory(tmp_path).warnings

    assert warning == "group_vars was not read, because inventory.yaml is not an Ansible inventory"


def test_a_hanse_inventory_without_hosts_is_not_mistaken_for_ansibles() -> None:
    assert not is_ansible_inventory("machines: {nodes: 1}\npools: {hosts: {nodes: 1}}\ngroups: {vars: {}}")


@pytest.mark.parametrize("path", EQUIVALENTS)
def test_each_suggested_field_exists(path: str) -> None:
    section, _, name = path.partition(".")

    assert section in fields.CLUSTER
    assert not name or name in fields.CLUSTER[section].section


def test_references_and_comma_separated_lists(tmp_path) -> None:
    inventory = ONE_HOST.format('node_labels="a=b, c=d" node_taints=e=f:NoSchedule').replace(
        "ansible_host=192.0.2.1", "ansible_host='{{ inventory_hostname }}.{{ Domain }}'"
    )
    variables = "domain: example.com\nansible_private_key_file: '{{ inventory_dir }}/key'"

    host = hosts_of(directory(tmp_path, {"inventory.ini": inventory, "group_vars/all.yml": variables}))["m"]

    assert host["ssh"] == {"address": "m.example.com", "key": f"{tmp_path}/key"}
    assert (host["labels"], host["taints"]) == ({"a": "b", "c": "d"}, ["e=f:NoSchedule"])


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"a": "x{{ b }}"}, "refers to the variable b, which the inventory does not set"),
        ({"a": "{{ b }}", "b": ["{{ a }}"]}, "a refers to itself"),
        ({"a": "x{{ b }}", "b": [1]}, "not a string or a number"),
        ({"a": "{{ b | upper }}", "b": "x"}, "not evaluated"),
        ({"a": "{{ b }}", "b": "$ANSIBLE_VAULT;1.1"}, "not evaluated"),
        ({"a": "{{ b }}" * 1000, "b": "{{ c }}" * 1000, "c": "x" * 1000}, "expands to more than"),
    ],
)
def test_references_that_cannot_be_replaced(variables: dict, message: str) -> None:
    with pytest.raises(TemplateError, match=message):
        Expansion(variables).variable("a")


def test_the_precedence_of_variables_is_that_of_ansible_inventory(tmp_path) -> None:
    """Each host has one more source of ansible_user than the host before it."""
    groups = {"a": "h[2:8]", "z": "h[3:8]", "child": "h[4:8]", "first": "h[5:8]", "filed": "h[6:8]"}
    inventory = "".join(
        f"[{name}]\n{hosts}\n[{name}:vars]\nansible_user={name}\n" for name, hosts in groups.items()
    ).replace("ansible_user=first", "ansible_user=first\nansible_group_priority=5")
    files = {
        "inventory.ini": "[kube_node]\nh[1:8]\n[etcd]\nh1\n[kube_control_plane]\nh1\n[all:vars]\nansible_user=all\n"
        f"{inventory}[a:children]\nchild\nfirst\n[etcd]\nh[7:8] ansible_user=inline\n",
        "group_vars/filed/1.yml": "ansible_user: earlier",
        "group_vars/filed/2/main": "ansible_user: file",
        "group_vars/filed/3.yml/main.yml": "ansible_user: skipped",
        "group_vars/filed.yml": "ansible_user: shadowed",
        "host_vars/h8.json": '{"ansible_user": "own"}',
    }
    folder = directory(tmp_path / "inventory", files)
    argv = [sys.executable, "-m", "ansible.cli.inventory", "--inventory", str(folder), "--list"]
    environment = os.environ | {"ANSIBLE_HOME": str(tmp_path / "home"), "LC_ALL": "C.UTF-8"}
    listed = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, env=environment, check=True).stdout
    expected = {name: host["ansible_user"] for name, host in json.loads(listed)["_meta"]["hostvars"].items()}

    assert {name: host["ssh"]["user"] for name, host in hosts_of(folder).items()} == expected
    assert len(set(expected.values())) == len(expected)


def test_the_saved_output_of_a_dynamic_inventory_describes_the_cluster(tmp_path) -> None:
    instances = {
        "m": instance("master", "198.51.100.1", "192.0.2.1"),
        "w": instance("worker", "198.51.100.2", "192.0.2.2"),
    }
    folder = write(tmp_path / "prod/group_vars/all.yml", "ansible_user: admin").parents[1]
    save_hosts(instances, tmp_path / "sources", folder / "hosts.yaml", "--yaml")

    assert [(host.address, host.ssh.address, host.ssh.user, len(host.roles)) for host in load(folder).hosts] == [
        ("192.0.2.1", "198.51.100.1", "admin", 3),
        ("192.0.2.2", "198.51.100.2", "admin", 1),
    ]


def test_other_forms_of_a_dynamic_inventory_are_rejected_with_the_command_that_saves_it(tmp_path) -> None:
    listed = save_hosts({"m": instance("master", "198.51.100.1", "192.0.2.1")}, tmp_path / "in", tmp_path / "out.json")

    for path in (listed, tmp_path / "in/1-cloud", tmp_path / "in/2-groups.yml"):
        with pytest.raises(InvalidInventoryError, match="--list --yaml"):
            read_inventory(path)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (TWO_HOSTS + "# a comment\n" * 100_000 + "last ip=192.0.2.3\n", "more than 1048576 bytes"),
        (TWO_HOSTS + "w[1:99999999]\n", "more than 5000 hosts"),
        (TWO_HOSTS + "a[1:4000]\nb[1:4000]\n", "more than 5000 hosts"),
        ("all:\n  hosts:\n    w[a:z][a:z][a:z][a:z][a:z][a:z]:\n", "more than 5000 hosts"),
        (TWO_HOSTS + "".join(f"[g{each}:children]\ng{each + 1}\n" for each in range(5000)), "more than 1000 groups"),
    ],
    ids=["size", "range", "ranges", "YAML", "groups"],
)
def test_an_inventory_past_a_limit_is_rejected_with_its_cause(tmp_path: pathlib.Path, text: str, cause: str) -> None:
    with pytest.raises(InvalidInventoryError) as error:
        read_inventory(write(tmp_path / "hosts", text))

    assert cause in error.value.faults[0].message
