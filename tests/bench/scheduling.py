"""
Benchmark Pods bound per second, from the first create to the last binding, with etcd, API server and scheduler
processes.

The Nodes are hollow. `--full` runs all workloads; the default runs only plain Pods and the scheduling cycle alone
(scheduling_cycle.py), which is the part that depends on cluster size.
"""

import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from tests.bench import load, scheduling_cycle
from tests.bench.control_plane import NAMESPACE, Server, apiserver, etcd, put
from tests.bench.figures import Figures, process_cpu_seconds

PODS = 1500
PEER = 145
"""Pods per second of kube-scheduler 1.36.2 with kube-apiserver and 5,000 Nodes, on the reference machine."""
_PRIORITY = {
    "apiVersion": "scheduling.k8s.io/v1",
    "kind": "PriorityClass",
    "metadata": {"name": "important"},
    "value": 1000,
}


def measure(figures: Figures) -> None:
    scheduling_cycle.measure(figures)
    for name in (*scheduling_cycle.RULES, "preemption") if figures.full else ("basic",):
        rates = {}
        for size in scheduling_cycle.SIZES:
            rates[size] = bound_per_second(figures, name, size)
        figures.add(f"{name}: 5000 nodes against 1000", rates[5000] / rates[1000], "x")
        if name == "basic":
            figures.add("basic: 5000 nodes against kube-scheduler", rates[5000] / PEER, "x")


def bound_per_second(figures: Figures, name: str, size: int) -> float:
    preempts = name == "preemption"
    spec = {"priorityClassName": "important"} if preempts else scheduling_cycle.RULES[name]
    number = min(PODS, size - 1)  # one Pod is bound before timing starts, and some need a whole Node
    with etcd() as url:
        put(url, {f"/registry/minions/node-{at}": _stored(scheduling_cycle.node(at)) for at in range(size)})
        if preempts:
            put(url, {f"/registry/pods/{NAMESPACE}/lesser-{at}": _low_priority_pod(at) for at in range(size)})
        with apiserver(url) as server, _scheduler(server) as scheduler:
            server.call("POST", "/apis/scheduling.k8s.io/v1/priorityclasses", _PRIORITY)
            _bind_one(server, spec)
            processes = {"scheduler": scheduler.pid, "apiserver": server.pid}
            before = {what: process_cpu_seconds(pid) for what, pid in processes.items()}
            began = time.perf_counter()
            load.creates(server, number, "pods", json.dumps(spec))
            created = time.perf_counter() - began
            _wait_for_all(server)
            rate = number / (time.perf_counter() - began)
            cpu = {what: process_cpu_seconds(pid) - before[what] for what, pid in processes.items()}
    figures.add(f"{name}, {size} nodes: bound", rate, "pods/s")
    figures.add(f"{name}, {size} nodes: created meanwhile", number / created, "pods/s")
    for what, seconds in cpu.items():
        figures.add(f"{name}, {size} nodes: CPU time of the {what}", 1e3 * seconds / number, "ms/pod")
    return rate


def _stored(obj: dict[str, Any]) -> dict[str, Any]:
    """Return the object as the API server would store it."""
    name = obj["metadata"]["name"]
    obj["metadata"] |= {"uid": f"uid-of-{name}", "creationTimestamp": "2026-01-01T00:00:00Z"}
    return obj


def _low_priority_pod(number: int) -> dict[str, Any]:
    """Return a low-priority Pod that fills its Node and terminates immediately."""
    resources = {"requests": {"cpu": "3900m"}}
    return _stored(
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": f"lesser-{number}", "namespace": NAMESPACE},
            "spec": {
                "nodeName": f"node-{number}",
                "priority": 0,
                "schedulerName": "default-scheduler",
                "terminationGracePeriodSeconds": 0,
                "containers": [{"name": "c", "image": "pause:3", "resources": resources}],
            },
            "status": {"phase": "Running", "startTime": "2026-01-01T00:00:00Z"},
        }
    )


@contextlib.contextmanager
def _scheduler(server: Server) -> Iterator["subprocess.Popen[bytes]"]:
    kubeconfig = server.directory / "scheduler.conf"
    kubeconfig.write_text(json.dumps(server.kubeconfig))
    argv = [sys.executable, "-m", "cluster.scheduler", f"--kubeconfig={kubeconfig}", "--leader-elect=false"]
    with Path(server.directory, "scheduler.log").open("wb") as log:
        process = subprocess.Popen([*argv, "--secure-port=0"], stdout=log, stderr=log)
        try:
            yield process
        finally:
            process.terminate()
            process.wait(20)


def _bind_one(server: Server, spec: Mapping[str, Any]) -> None:
    """Bind one Pod, which shows that the scheduler has synced all Nodes."""
    load.creates(server, 1, "pods", json.dumps(spec))
    _wait_for_all(server)


def _wait_for_all(server: Server) -> None:
    path = f"/api/v1/namespaces/{NAMESPACE}/pods?fieldSelector=spec.nodeName%3D&limit=1&resourceVersion=0"
    deadline = time.monotonic() + 300
    with server.connection() as get:  # reuse a connection, so that polling adds little load
        while get(path)["items"]:
            if time.monotonic() > deadline:
                log = Path(server.directory, "scheduler.log").read_text(errors="replace")
                raise SystemExit(f"Pods were not bound; scheduler log:\n{log[-2000:]}")
            time.sleep(0.1)
