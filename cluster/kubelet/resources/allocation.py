"""
Track the resources allocated and actually applied to a pod's containers, which may lag behind the spec.

`PodResources` stores both in the pod's directory to survive kubelet restarts.
"""

from enum import StrEnum
from pathlib import Path

from cluster.api.qos import COMPUTE
from cluster.kubelet.pods.accessors import PodContainer, app_containers, init_containers
from cluster.kubelet.resources.requests_and_limits import Amounts, effective_limits, requests_of
from cluster.kubelet.state_files import read_state, write_state
from cluster.machinery.objects import Object

POD_LEVEL = ""
"""The key for pod-level resources."""

Granted = dict[str, Object]
"""Container -> its resources."""


class Resize(StrEnum):
    NONE = "none"
    IN_PLACE = "in place"
    BY_RESTART = "by restart"


def resizable(pod: Object) -> list[PodContainer]:
    return [*app_containers(pod), *init_containers(pod)]


def resources_of(pod: Object) -> Granted:
    return {c.name: c.spec.get("resources") or {} for c in resizable(pod)} | {
        POD_LEVEL: pod["spec"].get("resources") or {}
    }


def with_resources(pod: Object, granted: Granted) -> Object:
    """Return the pod with its resources replaced by the allocated ones."""
    if resources_of(pod) == granted:
        return pod
    spec = dict(pod["spec"])
    for field in ("containers", "initContainers"):
        if spec.get(field):
            spec[field] = [{**c, "resources": granted[c["name"]]} if c["name"] in granted else c for c in spec[field]]
    if granted.get(POD_LEVEL):
        spec["resources"] = granted[POD_LEVEL]
    elif POD_LEVEL in granted:
        spec.pop("resources", None)
    return {**pod, "spec": spec}


def enforced_resources(pod: Object, container: Object) -> tuple[Amounts, Amounts]:
    """Return the CPU and memory requests and limits that a container's cgroup enforces."""
    requests, limits = requests_of(container), effective_limits(pod, container)
    return {n: requests[n] for n in COMPUTE if requests.get(n)}, {n: limits[n] for n in COMPUTE if limits.get(n)}


def resize_of(pod: Object, container: Object, actuated: Granted) -> Resize:
    """Return the action needed to apply the allocated resources to a running container."""
    name = container["name"]
    if name not in actuated:
        return Resize.NONE
    before = with_resources(pod, {**resources_of(pod), **actuated})
    former = next(c.spec for c in resizable(before) if c.name == name)
    wanted, previous = enforced_resources(pod, container), enforced_resources(before, former)
    changed = {
        n
        for n in COMPUTE
        for now, old_amounts in zip(wanted, previous, strict=True)
        if now.get(n) != old_amounts.get(n)
    }
    if not changed:
        same = actuated.get(POD_LEVEL, {}) == resources_of(pod)[POD_LEVEL]
        return Resize.NONE if same else Resize.IN_PLACE  # only the pod's cgroup changes
    policies = {p["resourceName"]: p.get("restartPolicy") for p in container.get("resizePolicy") or ()}
    return Resize.BY_RESTART if any(policies.get(n) == "RestartContainer" for n in changed) else Resize.IN_PLACE


class PodResources:
    """The allocated and applied resources of one pod. Methods block, but the file is small."""

    def __init__(self, directory: Path, pod: Object) -> None:
        self._file = directory / "resources.json"
        self.allocated: Granted = resources_of(pod)
        self.actuated: Granted = {}
        if (kept := read_state(self._file)) is not None:
            self.allocated, self.actuated = kept["allocated"], kept["actuated"]

    def grant(self, resources: Granted) -> None:
        # Containers started by an older kubelet have no record; assume that they have the previous allocation.
        self.actuated = {**self.allocated, **self.actuated}
        self.allocated = resources
        self._save()

    def mark_actuated(self, container: str) -> None:
        """Record that the container's allocated resources have been applied."""
        now = {name: self.allocated[name] for name in (container, POD_LEVEL) if name in self.allocated}
        if any(self.actuated.get(name) != resources for name, resources in now.items()):
            self.actuated = {**self.actuated, **now}
            self._save()

    def _save(self) -> None:
        write_state(self._file, {"allocated": self.allocated, "actuated": self.actuated})
