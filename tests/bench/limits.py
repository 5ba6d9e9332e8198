"""
Benchmark the apiserver's limits (docs/reference/apiserver-limits.md): each large input at its usual size and at ten
times that size.

The apiserver has 3 GB of address space, and the user administers one namespace. Times are the CPU seconds of all of the
server's threads. The wait is the most that the server spent while one small GET of another user was in flight.

`python -m tests.bench.limits CASE...` runs only some cases.
"""

import contextlib
import resource
import sys
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.bench.control_plane import NAMESPACE, Server, apiserver, etcd
from tests.bench.figures import Figures, resident_memory
from tests.bench.limit_cases import CASES, BenchClient, Work

ADDRESS_SPACE = 3 << 30
_RBAC = "rbac.authorization.k8s.io"


@dataclass(frozen=True, slots=True)
class Cost:
    status: int
    cpu: float
    wait: float
    memory: float
    """The growth of the resident memory at its peak, in MiB."""


def measure(figures: Figures, names: Sequence[str] = ()) -> None:
    with limited_server() as (server, url):
        for name in names or CASES:
            prepare, usual = CASES[name]
            for size in (usual, 10 * usual):
                with contextlib.ExitStack() as connections:
                    report(
                        figures,
                        f"{name}, {size}",
                        cost_of(server, prepare(BenchClient(server, url, connections), size)),
                    )


def report(figures: Figures, name: str, cost: Cost) -> None:
    figures.add(f"{name}: status", cost.status, "")
    figures.add(f"{name}: CPU", cost.cpu, "s")
    figures.add(f"{name}: wait", cost.wait, "s")
    figures.add(f"{name}: memory", cost.memory, "MiB")


@contextlib.contextmanager
def limited_server() -> Iterator[tuple[Server, str]]:
    with etcd() as url, apiserver(url) as server:
        resource.prlimit(server.pid, resource.RLIMIT_AS, (ADDRESS_SPACE, ADDRESS_SPACE))
        rules = [{"apiGroups": ["example.com"], "resources": ["*"], "verbs": ["*"]}]
        server.call("POST", f"/apis/{_RBAC}/v1/clusterroles", {"metadata": {"name": "examples"}, "rules": rules})
        for role in ("examples", *(f"system:aggregate-to-{level}" for level in ("admin", "edit", "view"))):
            binding = {
                "metadata": {"name": role},
                "roleRef": {"apiGroup": _RBAC, "kind": "ClusterRole", "name": role},
                "subjects": [{"kind": "User", "name": "bench"}],
            }
            server.call("POST", f"/apis/{_RBAC}/v1/namespaces/{NAMESPACE}/rolebindings", binding)
        yield server, url


def cpu_seconds(pid: int) -> float:
    total = 0
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the thread has just ended
            total += int((task / "schedstat").read_text().split()[0])
    return total / 1e9


def _peak_memory(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024


def cost_of(server: Server, work: Work) -> Cost:
    waits, done = [0.0], threading.Event()
    with server.connection() as get:

        def probe() -> None:
            while True:
                before = cpu_seconds(server.pid)
                get("/api/v1/namespaces/default")
                waits.append(cpu_seconds(server.pid) - before)
                if done.wait(0.02):
                    return

        get("/api/v1/namespaces/default")
        Path(f"/proc/{server.pid}/clear_refs").write_text("5")  # resets the peak
        memory, began = resident_memory(server.pid), cpu_seconds(server.pid)
        thread = threading.Thread(target=probe)
        thread.start()
        try:
            status = work()
        finally:
            done.set()
            thread.join()
    return Cost(status, cpu_seconds(server.pid) - began, max(waits), max(_peak_memory(server.pid) - memory, 0))


if __name__ == "__main__":
    measure(Figures(sys.stdout), sys.argv[1:])
