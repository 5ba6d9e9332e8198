"""
Track and select the device plugin devices of containers. Allocations survive restarts.

Source of the rules and messages: upstream pkg/kubelet/cm/devicemanager/manager.go.
"""

import base64
import logging
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import orjson

from cluster.kubelet.pods.accessors import ContainerKind, PodContainer, app_containers, init_containers, uid_of
from cluster.kubelet.resources.numa_hints import Hint, Nodes, hints_for
from cluster.kubelet.resources.requests_and_limits import amounts
from cluster.kubelet.resources.resource_claims import claimed_resources
from cluster.kubelet.runtime.interface import Device, Mount
from cluster.machinery.objects import Object
from cluster.process.atomic_file import write_atomically

log = logging.getLogger(__name__)

Hints = list[Hint] | None


class DevicesUnavailable(Exception):
    """A container's devices cannot be allocated. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class ContainerDevices:
    """The devices, mounts, variables and annotations that plugins add to one container."""

    devices: tuple[Device, ...] = ()
    mounts: tuple[Mount, ...] = ()
    env: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    cdi: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class DeviceAllocation:
    """The devices of one resource that are allocated to one container."""

    pod: str
    container: str
    resource: str
    devices: frozenset[str]
    answer: bytes
    """The plugin's serialized ContainerAllocateResponse."""


class Allocations:
    def __init__(self, file: Path) -> None:
        self._file = file
        self.held: list[DeviceAllocation] = []
        self.resources: set[str] = set()
        """Every resource that a plugin has registered on this node."""

    def load(self) -> None:
        """Load the checkpoint. Blocking. An unreadable file only logs a warning, and the allocations are lost."""
        try:
            state = orjson.loads(self._file.read_bytes())
            self.resources = set(state["resources"])
            self.held = [
                DeviceAllocation(
                    row["pod"],
                    row["container"],
                    row["resource"],
                    frozenset(row["devices"]),
                    base64.b64decode(row["answer"]),
                )
                for row in state["held"]
            ]
        except FileNotFoundError:
            return
        except (OSError, ValueError, KeyError, TypeError) as error:
            log.warning("cannot load the device allocation checkpoint: %s: %s", self._file, error)

    def save(self) -> None:
        """Write the checkpoint. Blocking. Raises OSError."""
        rows = [
            {
                "pod": h.pod,
                "container": h.container,
                "resource": h.resource,
                "devices": sorted(h.devices),
                "answer": base64.b64encode(h.answer).decode(),
            }
            for h in self.held
        ]
        write_atomically(self._file, orjson.dumps({"resources": sorted(self.resources), "held": rows}))

    def retain_only(self, pods: Collection[str]) -> None:
        self.held = [held for held in self.held if held.pod in pods]

    def of(self, pod: str, container: str) -> list[DeviceAllocation]:
        return [held for held in self.held if held.pod == pod and held.container == container]

    def in_use(self, resource: str) -> frozenset[str]:
        return frozenset[str]().union(*(held.devices for held in self.held if held.resource == resource))

    def wanted(self, pod: Object, item: PodContainer) -> Iterator[tuple[str, int]]:
        """Yield the plugin resources that a container requests, with their counts."""
        for resource, count in amounts((item.spec.get("resources") or {}).get("limits")).items():
            if resource in self.resources and count and resource not in claimed_resources(pod):
                yield resource, count

    def missing(self, pod: Object, item: PodContainer) -> list[tuple[str, int]]:
        """Return the requested resources that are not allocated to the container yet."""
        allocated = {held.resource for held in self.of(uid_of(pod), item.name)}
        return [(resource, count) for resource, count in self.wanted(pod, item) if resource not in allocated]

    def left_by_init(self, pod: Object, resource: str) -> frozenset[str]:
        """Return the devices of the pod's init containers that later containers can reuse."""
        done, kept = frozenset[str](), frozenset[str]()
        for item in (*init_containers(pod), *app_containers(pod)):
            for held in self.of(uid_of(pod), item.name):
                if held.resource == resource and item.kind is ContainerKind.INIT:
                    done |= held.devices
                elif held.resource == resource:
                    kept |= held.devices
        return done - kept


def device_hints(count: int, places: Mapping[str, Nodes], free: frozenset[str], reusable: frozenset[str]) -> Hints:
    """
    Return the topology hints for a device request, or None if no device reports a NUMA node.

    `places` maps every device of the resource to its NUMA nodes. `reusable` devices must be included.
    """
    known = frozenset[int]().union(*places.values())
    if not known:
        return None
    all_free = free | reusable

    def near(devices: Collection[str], nodes: Nodes) -> int:
        return sum(1 for device in devices if places.get(device, known) & nodes)

    def can(nodes: Nodes) -> bool:
        return near(all_free, nodes) >= count and near(reusable, nodes) == len(reusable)

    return hints_for(known, lambda nodes: near(places, nodes) >= count, can) if len(all_free) >= count else []


def choose(
    resource: str,
    count: int,
    healthy: Collection[str] | None,
    in_use: frozenset[str],
    reusable: frozenset[str] = frozenset(),
    preferred: Collection[str] = (),
) -> frozenset[str]:
    """
    Select the devices for a container. Raises DevicesUnavailable.

    `healthy` is None if no plugin is registered for the resource. `reusable` devices belong to the pod's init
    containers. `preferred` devices are those that the plugin prefers or that are NUMA-local.
    """
    if healthy is None:
        raise DevicesUnavailable(f"cannot allocate unregistered device {resource}")
    if not healthy:
        raise DevicesUnavailable(f"no healthy devices present; cannot allocate unhealthy devices {resource}")
    reused = sorted(reusable & frozenset(healthy))[:count]
    needed = count - len(reused)
    available = frozenset(healthy) - in_use
    if len(available) < needed:
        text = f"Requested: {needed}, Available: {len(available)}"
        raise DevicesUnavailable(f"requested number of devices unavailable for {resource}. {text}")
    ranked = sorted(available, key=lambda device: (device not in preferred, device))
    return frozenset([*reused, *ranked[:needed]])
