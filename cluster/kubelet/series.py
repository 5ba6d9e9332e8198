"""
What the kubelet counts of its own work, under upstream's names.
"""

import contextlib
import re
import time
from collections import Counter as Counted
from collections.abc import Iterable, Iterator

from cluster.client.metrics import Counter, Gauge, Histogram
from cluster.kubelet.runtime.interface import Container

_SLOW = (0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 20.0, 30.0, 45.0, 60.0, 120.0, 180.0, 240.0, 300.0, 600.0)

NODE_NAME = Gauge("kubelet_node_name", "This node; always 1.", ("node",))
CONFIG_ERROR = Gauge("kubelet_node_config_error", "1 when the configuration could not be used; it would not run then.")
RUNNING_PODS = Gauge("kubelet_running_pods", "Pods with a sandbox that is ready.")
RUNNING_CONTAINERS = Gauge("kubelet_running_containers", "Containers by state.", ("container_state",))
TERMINATED = Counter(
    "kubelet_terminated_containers_total", "Containers that have ended.", ("container_type", "exit_code", "reason")
)
POD_START = Histogram(
    "kubelet_pod_start_duration_seconds", "Seconds from the first sight of a Pod until it ran.", buckets=_SLOW
)
POD_WORKER = Histogram("kubelet_pod_worker_duration_seconds", "Seconds of one look at a Pod.", ("operation_type",))
RELIST = Histogram("kubelet_pleg_relist_duration_seconds", "Seconds in which the runtime told of a Pod.")
RELIST_INTERVAL = Histogram("kubelet_pleg_relist_interval_seconds", "Seconds between two looks at the runtime.")
CGROUPS = Histogram("kubelet_cgroup_manager_duration_seconds", "Seconds of work on a cgroup.", ("operation_type",))
OPERATIONS = Counter("kubelet_runtime_operations_total", "Calls of the container runtime.", ("operation_type",))
OPERATION_ERRORS = Counter(
    "kubelet_runtime_operations_errors_total", "Calls that the container runtime refused.", ("operation_type",)
)
OPERATION_SECONDS = Histogram(
    "kubelet_runtime_operations_duration_seconds", "Seconds of a call of the runtime.", ("operation_type",)
)
STORAGE_SECONDS = Histogram(
    "storage_operation_duration_seconds",
    "Seconds of work on a volume.",
    ("volume_plugin", "operation_name", "status", "migrated"),
)
STORAGE_ERRORS = Counter(
    "storage_operation_errors_total", "Work on volumes that failed.", ("volume_plugin", "operation_name")
)
VOLUMES = Gauge(
    "volume_manager_total_volumes", "Volumes that Pods here want, and that they have.", ("plugin_name", "state")
)
_WORD = re.compile(r"(?<=[a-z])(?=[A-Z])")
_CONTAINER_TYPES = {"app": "container", "ephemeral": "ephemeral_container"}
_BEGAN = time.time_ns()
_last_look = 0.0
_seen_plugins: set[str] = set()


@contextlib.contextmanager
def timed(histogram: Histogram, *labels: str) -> Iterator[None]:
    """However the block ends."""
    began = time.perf_counter()
    try:
        yield
    finally:
        histogram.observe(time.perf_counter() - began, *labels)


@contextlib.contextmanager
def runtime_operation(path: str) -> Iterator[None]:
    """`/runtime.v1.RuntimeService/RunPodSandbox` is `run_podsandbox`."""
    name = _WORD.sub("_", path.rpartition("/")[2]).lower().replace("pod_sandbox", "podsandbox")
    OPERATIONS.inc(name)
    OPERATION_ERRORS.inc(name, by=0)
    try:
        with timed(OPERATION_SECONDS, name):
            yield
    except Exception:
        OPERATION_ERRORS.inc(name)
        raise


@contextlib.contextmanager
def storage_operation(plugin: str, name: str) -> Iterator[None]:
    """Work on one volume."""
    began, status = time.perf_counter(), "fail-unknown"
    STORAGE_ERRORS.inc(plugin, name, by=0)
    try:
        yield
        status = "success"
    except Exception:
        STORAGE_ERRORS.inc(plugin, name)
        raise
    finally:
        STORAGE_SECONDS.observe(time.perf_counter() - began, plugin, name, status, "false")


def count_end(kind: str, run: Container) -> None:
    """`kind`: a ContainerKind. What ended before this kubelet began was counted by the one before."""
    if run.finished_at >= _BEGAN:
        TERMINATED.inc(_CONTAINER_TYPES.get(kind, "init_container"), str(run.exit_code), run.reason)


def count_volumes(wanted: Iterable[str], made: Iterable[str]) -> None:
    """The plugin of each volume; one that has none any more is told as zero."""
    for state, plugins in (("desired_state_of_world", Counted(wanted)), ("actual_state_of_world", Counted(made))):
        for plugin in _seen_plugins | plugins.keys():
            VOLUMES.set(plugins[plugin], plugin, state)
        _seen_plugins.update(plugins)


@contextlib.contextmanager
def relist() -> Iterator[None]:
    """A look at what the runtime has."""
    global _last_look
    now = time.monotonic()
    if _last_look:
        RELIST_INTERVAL.observe(now - _last_look)
    _last_look = now
    with timed(RELIST):
        yield
