"""Benchmark the load on the operator's machine when it contacts hundreds of hosts concurrently."""

import contextlib
import os
import pathlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass

from tests.bench.figures import Figures
from tests.fakes.ssh_hosts import address_of
from tests.ports import free_ports

SIZES, FULL_SIZES = (20, 200), (20, 200, 500)
BIN = pathlib.Path(sys.executable).parent


@dataclass(frozen=True)
class Cost:
    """The resource usage of one process. `memory` is the peak, in MiB."""

    seconds: float
    cpu: float
    memory: float


def measure(figures: Figures) -> None:
    small: Cost | None = None
    for size in FULL_SIZES if figures.full else SIZES:
        with stub_hosts(size) as (folder, inventory):
            argv = [str(BIN / "provision"), "preflight", "fleet", f"--inventory={inventory}", "--accept-new-host-keys"]
            cost = run(argv, folder)
        figures.add(f"preflight, {size} hosts", cost.seconds, "s")
        figures.add(f"preflight, {size} hosts, CPU", cost.cpu, "CPU s")
        figures.add(f"preflight, {size} hosts, memory", cost.memory, "MiB")
        if small is None:
            small = cost
            continue
        more = size - SIZES[0]
        figures.add(f"preflight, one more of {size} hosts", (cost.seconds - small.seconds) / more, "s")
        figures.add(f"preflight, one more of {size} hosts, memory", (cost.memory - small.memory) / more, "MiB")


@contextlib.contextmanager
def stub_hosts(count: int) -> Iterator[tuple[pathlib.Path, pathlib.Path]]:
    """Yield a state directory and an inventory of stub hosts: three masters, and workers for the rest."""
    [port] = free_ports(1)
    with tempfile.TemporaryDirectory(prefix="hanse-fleet-") as name:
        folder = pathlib.Path(name)
        argv = [sys.executable, "-m", "tests.fakes.ssh_hosts", str(count), str(folder), str(port)]
        with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as farm:
            assert farm.stdout is not None
            assert farm.stdout.readline() == "ready\n"
            lines = [
                f"  - {{name: stub-{n}, address: {address_of(n)}, roles: [{'master, etcd' if n < 3 else 'node'}]}}"
                for n in range(count)
            ]
            inventory = folder / "hosts.yaml"
            inventory.write_text("\n".join([f"ssh: {{key: {folder}/client, port: {port}}}", "hosts:", *lines, ""]))
            try:
                yield folder, inventory
            finally:
                farm.terminate()


def run(argv: list[str], home: pathlib.Path) -> Cost:
    """Run a command and return its cost. Raises SystemExit with its output if it fails."""
    began = time.monotonic()
    with (home / "said").open("w+") as message:
        process = subprocess.Popen(
            argv, env={**os.environ, "HANSE_HOME": str(home / "home")}, stdout=message, stderr=subprocess.STDOUT
        )
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            message.seek(0)
            raise SystemExit(f"{' '.join(argv)} exited with {process.returncode}: {message.read()[-2000:]}")
    return Cost(time.monotonic() - began, used.ru_utime + used.ru_stime, used.ru_maxrss / 1024)
