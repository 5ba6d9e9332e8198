"""The cluster is created from a dynamic inventory in kubespray's layout, with a password, an SSH alias and hooks."""

import pathlib
import shutil

import yaml

from tests.dynamic_inventory import instance, save_hosts
from tests.machines.configured.story import HOOKS, MASTER, NAME, WORKER, hooks_run

PASSWORD = "c0rrect $horse 'battery'"
SAMPLE = pathlib.Path(__file__).parents[2] / "unit" / "inventory" / "kubespray"


class VariablesDumper(yaml.SafeDumper):
    """Marks text that looks like a template, as Ansible's users must."""

    def represent_text(self, text):
        return self.represent_scalar("!unsafe", text) if "{{" in text else self.represent_str(text)


VariablesDumper.add_representer(str, VariablesDumper.represent_text)


def write_ansible_inventory(site, inventory):
    """The networks come from the sample's group_vars, and the worker's address from an SSH alias."""
    folder, master = site.folder, site.address(MASTER)
    shutil.copytree(SAMPLE / "group_vars", folder / "group_vars")
    instances = {"n0": instance("master", master, master), "n1": instance("worker", "n1", "n1")}
    hosts = save_hosts(instances, folder / "cloud", folder / "hosts.yaml", "--yaml")
    (folder / "ssh_config").write_text(f"Host n1\n  HostName {site.address(WORKER)}\n")
    settings = {field: value for field, value in inventory.items() if field not in ("hosts", "network")}
    variables = {"hanse": {**settings, "name": NAME, "hooks": HOOKS}}
    (folder / "group_vars/all/hanse.yml").write_text(yaml.dump(variables, Dumper=VariablesDumper))
    (folder / "host_vars").mkdir()
    (folder / "host_vars/n1.yml").write_text(yaml.safe_dump({"hanse_host": inventory["hosts"][WORKER]}))
    return hosts


def test_cluster_is_created_with_a_password_that_is_not_stored(site, first, people, folder):
    for number in (MASTER, WORKER):
        site.hosts.sh(
            number,
            f"chpasswd <<'END'\nroot:{PASSWORD}\nEND\n"
            "printf 'PermitRootLogin yes\\nPasswordAuthentication yes\\n' > /etc/ssh/sshd_config.d/00-test.conf\n"
            "systemctl restart ssh",
        )
    (folder / "password").touch(0o600)
    (folder / "password").write_text(f"{PASSWORD}\n")
    create = ("cluster", f"--inventory={write_ansible_inventory(site, first)}", "--accept-new-host-keys", "--no-merge")
    aliases = {"HANSE_SSH_CONFIG": str(folder / "ssh_config")}

    refused = people[0].try_provision(*create, **aliases)
    done = people[0].try_provision(*create, **aliases, HANSE_SSH_PASSWORD_FILE=str(folder / "password"))

    assert (refused.code, "--ask-pass" in refused.err) == (4, True), refused.err
    assert done.code == 0, done.err + done.out
    assert PASSWORD not in done.err + done.out
    state = (people[0].home / "clusters").rglob("*")
    files = [path for path in state if path.is_file() and path.parent.name != "bundle"]
    assert [path for path in files if PASSWORD.encode() in path.read_bytes()] == []


def test_cluster_has_kubesprays_networks_and_the_hooks_have_run(site):
    worker = site.get("node", "n1")

    assert site.get("service", "kubernetes")["spec"]["clusterIP"] == "10.233.0.1"
    assert worker["spec"]["podCIDR"] in ("10.233.64.0/24", "10.233.65.0/24")
    assert {"type": "InternalIP", "address": site.address(WORKER)} in worker["status"]["addresses"]
    for number in (MASTER, WORKER):
        assert hooks_run(site.hosts, number) == ["before_provision inactive", "after_provision active"]


def test_the_same_inventory_in_hanses_own_format_changes_nothing(site, first):
    """From here on, the operators use an SSH key."""
    output = site.provision(first)

    assert ": change " not in output
    assert "Nothing to do" in site.provision(first)
