"""
Compare `provision cluster` with an earlier release in one run: creating local machines, and a run with nothing to do.

The two versions take turns, so that both see the same load. The CPU time is that of `provision` and its hosts.
HANSE_BENCH_HOSTS lists the sizes of the clusters (default: 5,20), and HANSE_BENCH_ROUNDS sets the number of turns.
"""

import contextlib
import os
import pathlib
import shutil
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from typing import NamedTuple

import psutil

from tests.bench.figures import Figures
from tests.bench.local_cluster import BIN, HOME
from tests.packages import ROOT, call, installed

BASELINE = "6a492dfa"
NAME = "ratios"
UNCHANGED_RUNS = 5
SETTLE = 5.0  # seconds for a new cluster to finish its first work


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float


class Version(NamedTuple):
    label: str
    program: pathlib.Path
    home: pathlib.Path

    def provision(self, *args: str) -> Cost:
        environment = {**os.environ, "HANSE_HOME": str(self.home), "KUBECONFIG": str(self.home / "kubeconfig")}
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
        cpu, began = self._cpu_seconds(), time.monotonic()
        argv = [str(self.program), *args]
        done = subprocess.run(
            argv, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise SystemExit(f"{' '.join(argv)} exited with {done.returncode}: {done.stdout}{done.stderr}")
        return Cost(time.monotonic() - began, self._cpu_seconds() - cpu)

    def _cpu_seconds(self) -> float:
        """Return the CPU time of the commands that have ended, and of the running machines."""
        seconds = os.times().children_user + os.times().children_system
        for process in psutil.process_iter(["cmdline"]):
            if any(word.startswith(f"--directory={self.home}/") for word in process.info["cmdline"] or ()):
                for member in (process, *process.children(recursive=True)):
                    with contextlib.suppress(psutil.NoSuchProcess):
                        used = member.cpu_times()
                        seconds += used.user + used.system + used.children_user + used.children_system
        return seconds

    def apply(self, hosts: int) -> Cost:
        return self.provision("cluster", NAME, "--nodes", str(hosts), "--no-merge")

    def destroy(self) -> None:
        if (self.home / "clusters" / NAME).exists():
            self.provision("destroy", NAME, "--purge", "--yes")


def measure(figures: Figures) -> None:
    sizes = [int(size) for size in os.environ.get("HANSE_BENCH_HOSTS", "5,20").split(",")]
    old, new = versions = (_baseline(), Version("now", BIN / "provision", HOME))
    for version in versions:
        _run_once(version, 1, unchanged_runs=0)  # builds the base image and the release, and caches the bytecode
    for hosts in sizes:
        costs: dict[str, dict[Version, list[Cost]]] = defaultdict(lambda: defaultdict(list))
        for _ in range(int(os.environ.get("HANSE_BENCH_ROUNDS", "1"))):
            for version in versions:
                created, *unchanged = _run_once(version, hosts, UNCHANGED_RUNS)
                costs[f"create {hosts} hosts"][version].append(created)
                costs[f"nothing to do on {hosts} hosts"][version].extend(unchanged)
        for row, by_version in costs.items():
            for index, (quantity, unit) in enumerate((("time", "s"), ("CPU", "CPU s"))):
                medians = {key: statistics.median(cost[index] for cost in runs) for key, runs in by_version.items()}
                for version, median in medians.items():
                    figures.add(f"{row}, {quantity}, {version.label}", median, unit)
                figures.add(f"{row}, {quantity}, ratio", medians[new] / medians[old], f"of {BASELINE}")


def _run_once(version: Version, hosts: int, unchanged_runs: int) -> list[Cost]:
    """Return the cost of creating a cluster, followed by that of each run with nothing to do."""
    version.destroy()
    os.sync()  # do not charge a version for the writes of the previous one
    try:
        created = version.apply(hosts)
        time.sleep(SETTLE if unchanged_runs else 0)
        return [created, *(version.apply(hosts) for _ in range(unchanged_runs))]
    finally:
        version.destroy()


def _baseline() -> Version:
    """Install the earlier release from the repository's history, once. It has its own home and cache."""
    home = pathlib.Path(f"{HOME}-{BASELINE}")
    environment = pathlib.Path(f"{home}-venv")
    if not (environment / "bin" / "provision").exists():
        shutil.rmtree(environment, ignore_errors=True)
        with tempfile.TemporaryDirectory() as scratch:
            call("git", "archive", "--prefix=source/", f"--output={scratch}/source.tar", BASELINE, cwd=ROOT)
            call("tar", "-xf", "source.tar", cwd=pathlib.Path(scratch))
            installed(environment, f"{scratch}/source[operator]")
    return Version(BASELINE, environment / "bin" / "provision", home)
