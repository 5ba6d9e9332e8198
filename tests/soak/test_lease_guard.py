"""
An application without a published name has the defaults of `federate protect`. It loses its kubelet and its runtime,
and later its federation and its power. The tests run in order.
"""

import dataclasses
import time

import pytest

from cluster.data.leases.timers import SHORT
from tests.bench.recovery.applications import Applications
from tests.bench.recovery.sites import NAME, note, running_sites
from tests.machines.conftest import address_of
from tests.soak.guestbook import Site, blocked, wait_until
from tests.soak.states import data_in
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(1200)
NAMESPACE = "app-0"
DISTURBANCES = ("daemon-reload", "daemon-reexec", "start containerd", "restart containerd", "stop containerd")
"""With cgroup v2, systemd and the runtime manage the cgroups that the guard has frozen."""
FIND_LOG = """
for log in /proc/[0-9]*/root/data/log; do
  if [ -s "$log" ]; then find /var/lib/hanse/volumes/ -samefile "$log" -print -quit 2>/dev/null || true; break; fi
done
"""


@dataclasses.dataclass
class Writer:
    """The application's Pod as its host sees it, which needs neither the kubelet nor the runtime."""

    host: Site
    log: str = ""

    def __post_init__(self) -> None:
        self.log = eventually(lambda: self.host.shell(FIND_LOG).strip(), "the application writes", timeout=60)

    def times(self) -> list[int]:
        """Return the seconds in which it has written."""
        return list(map(int, self.host.shell(f"uniq {self.log}").split()))

    def process(self) -> str:
        return self.host.shell("grep -lx perl /proc/[0-9]*/comm || true")

    def is_idle(self) -> bool:
        return self.times()[-1] < time.time() - 4


@pytest.fixture(scope="module")
def applications():
    with running_sites(east_nodes=2) as sites:
        applications = Applications(sites, 1)
        applications.protect([NAMESPACE])
        applications.set_writing([NAMESPACE], "touch")
        yield applications


@pytest.fixture(scope="module")
def east(applications):
    site = applications.sites.east
    node = site.get("pod/app-0", f"--namespace={NAMESPACE}")["spec"]["nodeName"]
    return Writer(dataclasses.replace(site, address=address_of(site.get(f"node/{node}"))))


def holds(applications) -> str:
    return str(data_in(applications.sites.federation, NAMESPACE).get("holds"))


def test_without_its_kubelet_and_runtime_the_application_keeps_running(applications, east):
    sites, process = applications.sites, east.process()
    memory = "grep VmRSS /proc/$(systemctl show -P MainPID lease-guard)/status"
    note(f"a lease guard without a fence: {sites.west.shell(memory)}, and with one: {east.host.shell(memory)}")

    east.host.shell("systemctl stop kubelet containerd")
    stopped = time.time()
    wait_until(lambda: "its Pods still run" in holds(applications), "the status says that the Pods run", timeout=120)
    east.host.shell("systemctl kill --signal=KILL lease-guard")
    outlasted = time.time() + SHORT.wait
    wait_until(lambda: east.times()[-1] > outlasted, "the application outlasts another lease", timeout=60)

    assert "has lapsed" not in east.host.shell("journalctl -u lease-guard")
    assert east.process() == process
    assert east.times()[-1] > stopped + 2 * SHORT.lease
    assert applications.containers(sites.west) == []


def test_a_lapse_pauses_it_through_reloads_and_restarts_until_the_bucket_returns(applications, east):
    sites, process = applications.sites, east.process()
    address, _, port = sites.repository.split("/")[2].partition(":")

    sites.federate("stop", NAME)
    with blocked(address, int(port)):
        wait_until(east.is_idle, "the application is paused", timeout=90)
        last_write = east.times()[-1]
        for command in DISTURBANCES:
            east.host.shell(f"systemctl {command}; sleep 2")
            assert east.times()[-1] == last_write, f"`systemctl {command}` has resumed the Pod"
    returned = time.time()
    wait_until(lambda: east.times()[-1] >= returned, "it writes again", timeout=60)

    note(f"it wrote {min(each for each in east.times() if each >= int(returned)) - returned:.0f} s after the return")
    assert east.process() == process
    sites.federate("init", NAME)


def test_a_requested_failover_kills_it_before_the_other_site_writes(applications, east):
    sites = applications.sites
    wait_until(lambda: "its Pods still run" in holds(applications), "the federation is back", timeout=120)

    note(sites.federate("data", "restore", NAMESPACE, "-n", NAMESPACE, f"--federation={NAME}", "--yes"))

    applications.source, applications.standby = sites.west, sites.east
    started = applications.containers(sites.west)[0]["state"]["running"]["startedAt"]
    assert east.process() == ""
    assert time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(east.times()[-1])) < started
    assert "was revoked" in east.host.shell("journalctl -u lease-guard")
    east.host.shell("systemctl start containerd kubelet")


def test_without_the_federation_a_site_with_one_node_returns_from_a_power_cut(applications, east):
    sites, last_in_east = applications.sites, east.times()[-1]
    query = ("get", "configmap/hanse-fences", "--namespace=kube-system", "-ojsonpath={.data.fences}")
    wait_until(lambda: '"seal":""' not in sites.west.kubectl(*query), "west has the seal", timeout=60)
    sites.federate("stop", NAME)

    sites.power("kill", sites.west)
    time.sleep(SHORT.wait)
    sites.power("start", sites.west)

    touch = ("exec", "app-0", f"--namespace={NAMESPACE}", "--", "touch", "/tmp/write")
    wait_until(lambda: sites.west.try_kubectl(*touch).code == 0, "the application runs again", timeout=180)
    west = Writer(sites.west)
    wait_until(lambda: not west.is_idle(), "it writes", timeout=30)
    assert "is valid again" in sites.west.shell("journalctl -u kubelet -b")
    assert (east.process(), east.times()[-1]) == ("", last_in_east)
