"""The guest itself has the properties on which the other tests in this folder rely."""

import pytest

from provisioner.state import ClusterHome
from tests.guests.machines import GUEST
from tests.guests.sites import BOOT_ID
from tests.machines.conftest import operator as operator, run
from tests.machines.plain_hosts import booted_hosts
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(3600)  # the first test may build the kernel


@pytest.fixture(scope="module")
def guest(operator):
    with booted_hosts(ClusterHome(operator.home, "guest"), "guest", [GUEST]) as hosts:
        yield hosts


def test_it_has_only_cgroup_v2_and_no_unit_has_failed(guest):
    assert guest.sh(0, "grep cgroup /proc/mounts | cut -d' ' -f3").split() == ["cgroup2"]
    assert {"cpu", "cpuset", "io", "memory", "pids"} <= set(
        guest.sh(0, "cat /sys/fs/cgroup/cgroup.controllers").split()
    )
    assert guest.sh(0, "systemctl --failed --no-legend") == ""


def test_a_reboot_starts_a_new_kernel_and_keeps_the_files(guest):
    before = guest.sh(0, f"modprobe vxlan; echo kept > /root/file; {BOOT_ID}")

    guest.sh(0, "(sleep 1; systemctl reboot) >/dev/null 2>&1 &")

    read = [*guest.ssh(0), "-oConnectTimeout=10", BOOT_ID]
    eventually(lambda: run(read).out not in ("", before), "it has rebooted", 240)
    assert guest.sh(0, "cat /root/file; grep -c vxlan /proc/modules || true").split() == ["kept", "0"]


def test_a_power_cut_keeps_only_the_synced_writes(guest):
    """The sleep outlasts the 35 s after which Linux would write the files out by default."""
    guest.sh(
        0,
        """
        cd /root; for file in synced replaced changed; do echo old > $file; done; sync
        echo new > synced; echo new > temporary; mv temporary replaced; echo new 1<> changed
        sync synced .; sleep 40; echo new > created
        """,
    )

    guest.cut_power(0)
    guest.power_on(0)

    contents = "cd /root; for file in synced replaced changed created; do echo $file=$(cat $file); done"
    assert guest.sh(0, contents).split() == ["synced=new", "replaced=", "changed=old", "created="]
