"""Another state or a concurrent operator cannot change the hosts."""

import dataclasses
import datetime as dt
import pathlib
import shutil

from provisioner.actions.describe import describe_record
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.state import ClusterHome
from tests.machines.conftest import Operator
from tests.machines.existing.story import MASTER, OLD, assert_error
from tests.machines.existing_hosts import OTHER, static
from tests.machines.plain_hosts import Hosts
from tests.waiting import eventually

CLUSTER_STATE = r"""
find /etc/kubernetes /etc/systemd/system /var/lib/hanse/files -type f -printf '%p %i %C@\n' | sort
ls /opt/hanse/releases; systemctl show --property=InvocationID etcd kube-apiserver containerd kubelet
"""


def test_a_second_machine_changes_nothing_on_the_hosts(
    person: Operator, hosts: Hosts, direct_inventory: str, tmp_path: pathlib.Path
) -> None:
    """It has the same inventory and SSH key, first without any state and then with the CAs of another cluster."""
    second = dataclasses.replace(person, home=tmp_path / "second")
    second.home.mkdir()
    (second.home / "cache").symlink_to(person.home / "cache")
    own, other = ClusterHome(person.home, OTHER), ClusterHome(second.home, OTHER)
    before = [hosts.sh(number, CLUSTER_STATE) for number in (MASTER, OLD)]
    rejected = ("plain-1: the host belongs to another cluster", "plain-2: the host belongs to another cluster")

    assert_error(
        static(second, direct_inventory, "--accept-new-host-keys"), 3, *rejected, "has no CA", "copy its current state"
    )
    assert not other.path.exists(), "the next run starts from the same state"

    record = own.read_record()
    assert record is not None
    other.write_record(record)
    shutil.copy(own.known_hosts, other.known_hosts)
    issue_certificates(describe_record(other, record), other.pki, dt.datetime.now(dt.UTC))
    for command in ("cluster", "destroy"):
        assert_error(second.provision(command, OTHER), 3, *rejected, "is unknown to the state in")
    assert other.read_record() == record
    assert second.provision("destroy", OTHER, "--forget-unreachable").code == 0

    assert not other.path.exists()
    assert [hosts.sh(number, CLUSTER_STATE) for number in (MASTER, OLD)] == before


def test_second_operator_is_rejected_while_a_host_is_locked(person: Operator, hosts: Hosts) -> None:
    """A process on the host holds the first operator's lock, so any other operator sees it."""
    holder = (
        "import fcntl,time; f=open('/run/hanse-provision.lock','w'); fcntl.flock(f,2); f.write('eve@desk'); f.flush()"
    )
    hosts.sh(1, f'nohup python3 -c "{holder}; time.sleep(600)" >/dev/null 2>&1 & echo $! > /run/holder')
    hosts.sh(1, "systemctl stop cluster-dns")
    try:
        eventually(lambda: hosts.sh(1, "grep -s eve@desk /run/hanse-provision.lock || true"), "the lock is held")
        done = person.provision("cluster", OTHER, "--provider", "static")
    finally:
        hosts.sh(1, "kill $(cat /run/holder); rm /run/holder")
    assert_error(done, 1, "plain-2: another operator is changing this host", "eve@desk", "Wait until that run ends")

    healed = person.provision("cluster", OTHER, "--provider", "static")
    assert healed.code == 0, healed.err
