"""A cluster from an inventory in kubespray's layout, on hosts that accept only a password, with hooks."""

import json
import pathlib
import shutil

import pytest

from tests.long_runs import long_run
from tests.machines.separate_operators import new_operators, plain_hosts

pytestmark = pytest.mark.timeout(1200)

NAME = "spray"
PASSWORD = "c0rrect $horse 'battery'"
SAMPLE = pathlib.Path(__file__).parents[1] / "unit" / "inventory" / "kubespray"
HOOKS = [f"{moment}_{event}" for event in ("provision", "drain", "upgrade") for moment in ("before", "after")]
PLAYBOOK = """
- hosts: all
  gather_facts: false
  tasks:
    - name: Record the hook
      ansible.builtin.shell: echo {{ hanse_hook }} $(systemctl is-active kubelet) >> /root/hooks
"""


@pytest.fixture(scope="module")
def hosts(operator):
    with plain_hosts(operator, NAME, 2) as created:
        for number in range(2):
            created.sh(
                number,
                f"chpasswd <<'END'\nroot:{PASSWORD}\nEND\n"
                "printf 'PermitRootLogin yes\\nPasswordAuthentication yes\\n' > /etc/ssh/sshd_config.d/00-test.conf\n"
                "systemctl restart ssh",
            )
        yield created


@pytest.fixture(scope="module")
def folder(tmp_path_factory, hosts):
    """The sample's group_vars, a master with an address, and an SSH alias for a worker that joins later."""
    folder = tmp_path_factory.mktemp("spray")
    shutil.copytree(SAMPLE / "group_vars", folder / "group_vars")
    master, worker = (host.address for host in hosts.spec.hosts)
    groups = "[etcd:children]\nkube_control_plane\n[kube_node]\nnode1\n"
    (folder / "inventory.ini").write_text(f"[kube_control_plane]\nnode1 ansible_host={master} ip={master}\n{groups}")
    (folder / "ssh_config").write_text(f"Host node2\n  HostName {worker}\n")
    (folder / "record.yml").write_text(PLAYBOOK)
    settings = {"hanse": {"name": NAME, "hooks": {hook: ["record.yml"] for hook in HOOKS}}}
    (folder / "group_vars" / "all" / "hanse.json").write_text(json.dumps(settings))
    (folder / "password").touch(0o600)
    (folder / "password").write_text(f"{PASSWORD}\n")
    return folder


@pytest.fixture(scope="module")
def person(operator, folder):
    env = {"HANSE_SSH_PASSWORD_FILE": str(folder / "password"), "HANSE_SSH_CONFIG": str(folder / "ssh_config")}
    with new_operators(operator, NAME, 1, env) as [only]:
        create = ("cluster", f"--inventory={folder}", "--accept-new-host-keys")
        refused = only.try_provision(*create, HANSE_SSH_PASSWORD_FILE="")
        assert (refused.code, "--ask-pass" in refused.err) == (4, True), refused.err
        done = only.try_provision(*create)
        assert done.code == 0, done.err + done.out
        assert PASSWORD not in done.err + done.out
        yield only


def hooks_run(hosts, number):
    return hosts.sh(number, "cat /root/hooks && rm /root/hooks").splitlines()


def test_cluster_has_kubesprays_networks_and_stores_no_password(person, hosts):
    assert person.kubectl("get", "service", "kubernetes", "-o", "jsonpath={.spec.clusterIP}") == "10.233.0.1"
    assert person.kubectl("get", "node", "node1", "-o", "jsonpath={.spec.podCIDR}") == "10.233.64.0/24"
    assert hooks_run(hosts, 0) == ["before_provision inactive", "after_provision active"]
    files = [path for path in (person.home / "clusters").rglob("*") if path.is_file() and path.parent.name != "bundle"]
    assert [path for path in files if PASSWORD.encode() in path.read_bytes()] == []


@long_run
def test_host_known_only_by_its_ssh_alias_joins_and_leaves_with_hooks(person, hosts, folder):
    with (folder / "inventory.ini").open("a") as inventory:
        inventory.write("node2\n")

    person.provision("nodes", "add", NAME, f"--inventory={folder}", "--accept-new-host-keys")
    addresses = json.loads(person.kubectl("get", "node", "node2", "-o", "json"))["status"]["addresses"]
    assert {"type": "InternalIP", "address": hosts.spec.hosts[1].address} in addresses
    assert hooks_run(hosts, 1) == ["before_provision inactive", "after_provision active"]

    person.provision("nodes", "remove", NAME, "node2")
    assert hooks_run(hosts, 1) == ["before_drain active", "after_drain active"]


@long_run
def test_upgrade_runs_its_hooks(person, hosts, folder):
    release = person.import_release(folder, "site-packages/cluster/hooked.txt", "upgraded\n")
    hosts.sh(0, "rm -f /root/hooks")

    person.provision("upgrade", NAME, f"--to={release}")

    assert hooks_run(hosts, 0) == ["before_upgrade active", "after_upgrade active"]
