"""
Benchmark the protection of twenty applications, and three times the loss of a site with fifty and its return.

One pair of clusters serves all runs: the sites are lost in turns. Each figure comes with the CPU time of the programs.
"""

import contextlib
import itertools
import time
from collections.abc import Iterator, Sequence

from cluster.clock import utc_now
from federation.applications.status.groups import data_summaries
from tests.bench.cpu_profile import cpu_profile
from tests.bench.figures import Figures
from tests.bench.recovery.applications import SETTLE_SECONDS, Applications
from tests.bench.recovery.sites import Sites, running_sites, wait_for
from tests.soak.states import data_states

APPLICATIONS, PROTECTED_TOGETHER, RUNS = 50, 20, 3
_PROGRAMS = 12


def measure(figures: Figures) -> None:
    with running_sites() as sites:
        applications = Applications(sites, APPLICATIONS, has_drills=True)
        with profiled(figures, "Pods alone"):
            figures.add(f"{APPLICATIONS} Pods start by themselves", applications.restart(), "s")
        applications.delete_unprotected()
        for first in range(0, APPLICATIONS, PROTECTED_TOGETHER):
            protect(figures, applications, min(PROTECTED_TOGETHER, APPLICATIONS - first))
        for _ in range(RUNS):
            lose_site(figures, applications)
            bring_back(figures, applications)


@contextlib.contextmanager
def profiled(figures: Figures, title: str) -> Iterator[None]:
    with cpu_profile() as seconds:
        yield
    for program, used in (("all", seconds.total()), *seconds.most_common(_PROGRAMS)):
        figures.add(f"  {title}: {program}", used, "CPU s")


def _wait_until_protected(sites: Sites, namespaces: Sequence[str]) -> None:
    """Wait until each is Protected, and its warm standby has a copy."""

    def are_protected() -> bool:
        states, clusters = data_states(sites.federation, "-A"), sites.federation.get("clusters")["items"]
        return set(namespaces) <= {
            each["namespace"]
            for each in data_summaries(states, clusters, utc_now())
            if each["state"] == "Protected" and (each["standby"] or {}).get("time")
        }

    wait_for(lambda: are_protected() or time.sleep(3), f"{len(namespaces)} are Protected")


def protect(figures: Figures, applications: Applications, count: int) -> None:
    with profiled(figures, "protect"):
        began = time.monotonic()
        _wait_until_protected(applications.sites, applications.apply_protected(count))
        figures.add(f"from `kubectl apply` until {count} are Protected", time.monotonic() - began, "s")
    _wait_for_checks(applications)


def _wait_for_checks(applications: Applications) -> None:
    """Wait for the standby's drills and checks of repositories, so that the next run begins on an idle machine."""

    def is_idle() -> bool:
        standby, schedules = applications.standby, applications.sites.federation.get("backupschedules", "-A")["items"]
        drilled = [each for each in standby.get("drills", "-A")["items"] if "lastResult" in each.get("status", ())]
        return len(drilled) == len(schedules) and not standby.get("volumerestores", "-A")["items"]

    wait_for(lambda: is_idle() or time.sleep(5), "the standby is idle")


def lose_site(figures: Figures, applications: Applications) -> None:
    applications.set_writing(applications.namespaces[:1], "touch")
    time.sleep(2 * SETTLE_SECONDS)
    with profiled(figures, "loss"):
        first, last, lost = applications.fail_over()
        figures.add("from a power loss to the first Pod", first, "s")
        figures.add("from a power loss to the last Pod", last, "s")
        figures.add("writes lost by the one that writes", lost, "s")


def bring_back(figures: Figures, applications: Applications) -> None:
    """Start the lost site while the other one takes its first backups, which is the busiest time."""
    sites, active = applications.sites, applications.source
    folder = sites.federation.kubeconfig.parent

    def count(phase: str) -> int:
        logs = [log.read_text() for log in folder.rglob("*controller*.log")]
        assert any(" is Unreachable" in log for log in logs), "the logs do not show the loss of the site"
        return sum(log.count(f"cluster {site.name} is {phase}") for log in logs for site in (sites.east, sites.west))

    def containers() -> set[str]:
        return {each["containerID"] for each in applications.containers(active)}

    running, before = containers(), {phase: count(phase) for phase in ("Suspect", "Unreachable")}
    applications.set_writing(applications.namespaces[:1], "touch")
    since = time.time()
    with profiled(figures, "return"):
        began = time.monotonic()
        sites.power("start", applications.standby)
        _wait_until_protected(sites, applications.namespaces)
        figures.add("from the return until all are Protected", time.monotonic() - began, "s")
    _wait_for_checks(applications)
    for phase, earlier in before.items():
        figures.add(f"return: times that a member became {phase}", count(phase) - earlier, "")
    figures.add("return: containers that were stopped", len(running - containers()), "")
    written = active.kubectl("exec", "app-0", "-n", applications.namespaces[0], "--", "cat", "/data/log").split()
    pauses = (later - earlier for earlier, later in itertools.pairwise(map(int, written)) if earlier >= since)
    figures.add("return: longest time between two writes", max(pauses), "whole s")
