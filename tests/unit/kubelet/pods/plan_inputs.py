"""Pods and runtime states from which a pod sync is planned."""

from typing import Any

from cluster.kubelet.backoff import BackOff
from cluster.kubelet.pods.plan import PodPlan, ProbeResults, observe, plan_pod
from cluster.kubelet.runtime.interface import Container, ContainerState, Sandbox
from cluster.machinery.objects import Object

NOW = 1_000_000.0


def pod(*names: str, init: tuple[Object, ...] = (), **spec: Any) -> Object:
    containers = [{"name": name, "image": "i"} for name in names or ("main",)]
    return {
        "metadata": {"name": "p", "namespace": "ns", "uid": "u"},
        "spec": {"containers": containers, "initContainers": list(init), **spec},
    }


def sandbox(**changes: Any) -> Sandbox:
    fields: dict[str, Any] = {"ready": True, "attempt": 0, "ips": ("10.0.0.1",), **changes}
    return Sandbox(id="s", name="p", namespace="ns", uid="u", created_at=1, **fields)


def run(name: str, state: ContainerState = ContainerState.RUNNING, code: int = 0, **changes: Any) -> Container:
    fields: dict[str, Any] = {"attempt": 0, "sandbox_id": "s", "finished_at": int(NOW * 1e9), **changes}
    return Container(id=f"{name}-id", name=name, state=state, exit_code=code, created_at=5, **fields)


def plan(
    p: Object,
    *runs: Container,
    sandboxes: tuple[Sandbox, ...] = (sandbox(),),
    backoff: BackOff | None = None,
    probes: ProbeResults | None = None,
) -> PodPlan:
    return plan_pod(p, observe(sandboxes, runs), probes or ProbeResults(), backoff or BackOff(), NOW)


EXITED = ContainerState.EXITED
