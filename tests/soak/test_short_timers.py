"""
Applications with the defaults of `federate protect` ride out short faults on a busy machine, and then lose their
node and their site.

$HANSE_FAULT_MINUTES is how long the faults last.
"""

import contextlib
import dataclasses
import itertools
import os
import pathlib
import random
import signal
import subprocess
import time

import pytest

from tests.bench.recovery.applications import Applications
from tests.bench.recovery.sites import NAME, note, running_sites
from tests.machines.conftest import address_of
from tests.soak.guestbook import blocked

MINUTES = float(os.environ.get("HANSE_FAULT_MINUTES", "4"))
SERVICES = ("kubelet", "kube-apiserver", "etcd", "kube-controller-manager", "containerd", "kube-scheduler")
pytestmark = pytest.mark.timeout(60 * MINUTES + 1200)


@pytest.fixture(scope="module")
def applications():
    with running_sites(east_nodes=2) as sites:
        applications = Applications(sites, 5)
        applications.protect(applications.namespaces)
        yield applications


@contextlib.contextmanager
def busy_machine():
    loops = [subprocess.Popen(["sh", "-c", "while :; do :; done"]) for _ in range(10 * os.cpu_count())]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


def kill_federation_service(sites, module):
    """Its supervisor starts it again."""
    home = str(sites.operator.home / "federations" / NAME)
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if module in (argv := (process / "cmdline").read_text()).split("\0") and home in argv:
                return os.kill(int(process.name), signal.SIGKILL)
    raise AssertionError(f"{module} does not run")


def worker_of(site):
    return dataclasses.replace(site, address=address_of(site.get(f"node/{site.name}-2")))


def ride_out(applications, minutes):
    sites, chance, end = applications.sites, random.Random(os.environ.get("HANSE_SEED")), time.time() + 60 * minutes
    services = itertools.cycle((*SERVICES[:3], "federation.controller_manager", "federation.apiserver", *SERVICES[3:]))
    worker = worker_of(sites.east)
    while time.time() < end:
        note(f"the link is lost for {(seconds := chance.choice((5, 10, 10)))} s")
        with blocked(sites.east.network):
            time.sleep(seconds)
        time.sleep(chance.uniform(10, 15))
        note(f"{(service := next(services))} restarts")
        if service in SERVICES:
            (worker if service in ("kubelet", "containerd") else sites.east).shell(f"systemctl restart {service}")
        else:
            kill_federation_service(sites, service)
        time.sleep(chance.uniform(25, 30))


def test_short_faults_on_a_busy_machine_stop_nothing(applications):
    sites = applications.sites
    before = {container["containerID"] for container in applications.containers(sites.east)}
    applications.set_writing(applications.namespaces[-1:], "touch")

    with busy_machine():
        ride_out(applications, MINUTES)

    assert "has lapsed" not in worker_of(sites.east).shell("journalctl -u kubelet -u lease-guard")
    assert {container["containerID"] for container in applications.containers(sites.east)} == before
    assert sites.federation.get("dataoperations", "--all-namespaces")["items"] == []


def assert_fails_over_from_copies(applications, machine, failovers):
    times = applications.lose_power(machine)
    print("first Pod after {:.0f} s, last after {:.0f} s, {:.0f} s of writes lost".format(*times))

    def restored():
        operations = applications.sites.federation.get("dataoperations", "--all-namespaces")["items"]
        from_copies = (each for each in operations if "copyTime" in each["status"].get("restored", {}))
        return sorted(each["metadata"]["namespace"] for each in from_copies)

    assert restored() == sorted(applications.namespaces * failovers)


def test_all_applications_leave_a_dead_node(applications):
    assert_fails_over_from_copies(applications, machine=2, failovers=1)


def test_they_return_when_the_other_site_is_lost(applications):
    applications.sites.power("start", applications.sites.east, 2)
    applications.protect(applications.namespaces)

    assert_fails_over_from_copies(applications, machine=1, failovers=2)
