"""Ansible inventories in kubespray's layout, and the ways in which people save inventories of every format."""

import pathlib
import re
import shutil

import pytest

from inventory.errors import InvalidInventoryError
from inventory.model import ClusterSpec
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.actions.inventory_file import read_inventory
from provisioner.state import ClusterHome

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
    path.parent.mkdir(exist_ok=True)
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
