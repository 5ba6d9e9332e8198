"""One run creates a cluster on hosts with a tenth of a core each, with the manual's settings for slow hosts."""

import pathlib
import re

import pytest

from provisioner.machines.nspawn_process import has_cgroup_v1
from tests.machines.conftest import Kubectl, Operator, Traces, operator as operator
from tests.machines.existing_hosts import OTHER, hosts as hosts, person as person
from tests.machines.plain_hosts import Hosts

pytestmark = pytest.mark.timeout(3600)
CGROUPS = pathlib.Path("/sys/fs/cgroup")
REQUIREMENTS = pathlib.Path(__file__).parents[2] / "docs/start/requirements.md"


def limit_to_a_tenth_of_a_core(machine: str) -> None:
    if has_cgroup_v1():
        (CGROUPS / "cpu/hanse" / machine / "cpu.cfs_quota_us").write_text("10000")
    else:
        [scope] = [path for path in CGROUPS.glob("machine.slice/*") if machine in path.name.replace(r"\x2d", "-")]
        (scope / "cpu.max").write_text("10000 100000")


def test_creation_succeeds_and_the_only_master_keeps_the_address(
    person: Operator, hosts: Hosts, tmp_path: pathlib.Path
) -> None:
    address = hosts.spec.control_plane.virtual_address
    [settings] = re.findall(r"(?s)```yaml\n(control_plane:.*?)```", REQUIREMENTS.read_text())
    inventory = hosts.write_inventory(tmp_path / "hosts.yaml", more=f"{settings}  virtual_address: {address}")
    for machine in Traces.of(person.home, "plain").machines:
        limit_to_a_tenth_of_a_core(machine)

    done = person.provision("cluster", OTHER, "--inventory", inventory, "--accept-new-host-keys", timeout=3000)

    print(done.err, *(hosts.sh(number, "journalctl --unit='kube*' --lines=200") for number in range(2)))
    assert done.code == 0, done.err
    user = Kubectl(person.home / "clusters" / OTHER / "kubeconfig")
    assert user.kubectl("config", "view", "-o=jsonpath={.clusters[0].cluster.server}") == f"https://{address}:6443"
    assert user.kubectl("get", "nodes").count(" Ready ") == 2
    log = hosts.sh(0, "journalctl --unit=kube-proxy --output=cat")
    assert f"acquired {address}" in log
    assert f"released {address}" not in log
