"""The kubelet's own Prometheus metrics, with upstream's names."""

import contextlib
import re
import time
from collections import Counter as Counted
from collections.abc import Iterable, Iterator

from cluster.client.metrics import Counter, Gauge, Histogram
from cluster.clock import monotonic, unix_time
from cluster.kubelet.runtime.interface import Container

_SLOW = (0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 20.0, 30.0, 45.0, 60.0, 120.0, 180.0, 240.0, 300.0, 600.0)

NODE_NAME = Gauge("kubelet_node_name", "This node; always 1.", ("node",))
CONFIG_ERROR = Gauge("kubelet_node_config_error", "Always 0: the kubelet exits on a configuration error.")
BUILD = Gauge("kubernetes_build_info", "The Kubernetes version; always 1.", ("git_version", "major", "minor"))
CGROUP_VERSION = Gauge("kubelet_cgroup_version", "The cgroup version of the host.")
DESIRED_PODS = Gauge("kubelet_desired_pods", "Pods that the kubelet knows.", ("static",))
ACTIVE_PODS = Gauge("kubelet_active_pods", "Pods that have not ended.", ("static",))
EPHEMERAL_CONTAINERS = Gauge("kubelet_managed_ephemeral_containers", "Ephemeral containers in this node's Pods.")
STARTED_PODS = Counter("kubelet_started_pods_total", "Attempts to start a sandbox.")
STARTED_PODS_ERRORS = Counter("kubelet_started_pods_errors_total", "Attempts to start a sandbox that failed.")
SANDBOX_SECONDS = Histogram("kubelet_run_podsandbox_duration_seconds", "Duration of starting a sandbox.")
LAST_RELIST = Gauge("kubelet_pleg_last_seen_seconds", "When the last relist began, in seconds since the epoch.")
RUNNING_PODS = Gauge("kubelet_running_pods", "Pods with a sandbox that is ready.")
RUNNING_CONTAINERS = Gauge("kubelet_running_containers", "Containers by state.", ("container_state",))
TERMINATED = Counter(
    "kubelet_terminated_containers_total", "Containers that have exited.", ("container_type", "exit_code", "reason")
)
POD_START = Histogram(
    "kubelet_pod_start_duration_seconds", "Seconds from first seeing a Pod until it is running.", buckets=_SLOW
)
POD_WORKER = Histogram("kubelet_pod_worker_duration_seconds", "Duration of one Pod sync.", ("operation_type",))
RELIST = Histogram("kubelet_pleg_relist_duration_seconds", "Duration of listing a Pod in the runtime.")
RELIST_INTERVAL = Histogram("kubelet_pleg_relist_interval_seconds", "Seconds between runtime relists.")
CGROUPS = Histogram("kubelet_cgroup_manager_duration_seconds", "Duration of cgroup operations.", ("operation_type",))
OPERATIONS = Counter("kubelet_runtime_operations_total", "Calls of the container runtime.", ("operation_type",))
OPERATION_ERRORS = Counter(
    "kubelet_runtime_operations_errors_total", "Container runtime calls that failed.", ("operation_type",)
)
OPERATION_SECONDS = Histogram(
    "kubelet_runtime_operations_duration_seconds", "Duration of container runtime calls.", ("operation_type",)
)
STORAGE_SECONDS = Histogram(
    "storage_operation_duration_seconds",
    "Duration of volume operations.",
    ("volume_plugin", "operation_name", "status", "migrated"),
)
STORAGE_ERRORS = Counter(
    "storage_operation_errors_total", "Volume operations that failed.", ("volume_plugin", "operation_name")
)
VOLUMES = Gauge(
    "volume_manager_total_volumes", "Desired and actual volumes of this node's Pods.", ("plugin_name", "state")
)
_WORD = re.compile(r"(?<=[a-z])(?=[A-Z])")
_CONTAINER_TYPES = {"app": "container", "ephemeral": "ephemeral_container"}
_BEGAN = time.time_ns()
_last_relist = 0.0
_seen_plugins: set[str] = set()


@contextlib.contextmanager
def timed(histogram: Histogram, *labels: str) -> Iterator[None]:
    """Record the duration of a block, even if it raises."""
    began = time.perf_counter()
    try:
        yield
    finally:
        histogram.observe(time.perf_counter() - began, *labels)


@contextlib.contextmanager
def runtime_operation(path: str) -> Iterator[None]:
    """Measure a runtime call. `/runtime.v1.RuntimeService/RunPodSandbox` is labelled `run_podsandbox`."""
    name = _WORD.sub("_", path.rpartition("/")[2]).lower().replace("pod_sandbox", "podsandbox")
    OPERATIONS.inc(name)
    OPERATION_ERRORS.inc(name, by=0)
    starts_pod = name == "run_podsandbox"
    STARTED_PODS.inc(by=starts_pod)
    STARTED_PODS_ERRORS.inc(by=0)
    try:
        with timed(OPERATION_SECONDS, name), timed(SANDBOX_SECONDS) if starts_pod else contextlib.nullcontext():
            yield
    except Exception:
        OPERATION_ERRORS.inc(name)
        STARTED_PODS_ERRORS.inc(by=starts_pod)
        raise


@contextlib.contextmanager
def storage_operation(plugin: str, name: str) -> Iterator[None]:
    """Measure an operation on one volume."""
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


def count_exit(kind: str, run: Container) -> None:
    """Count a container exit, unless it predates this process and was already counted. `kind` is a ContainerKind."""
    if run.finished_at >= _BEGAN:
        TERMINATED.inc(_CONTAINER_TYPES.get(kind, "init_container"), str(run.exit_code), run.reason)


def count_volumes(wanted: Iterable[str], mounted: Iterable[str]) -> None:
    """Count desired and actual volumes by plugin name. A plugin without volumes left reports zero."""
    for state, plugins in (("desired_state_of_world", Counted(wanted)), ("actual_state_of_world", Counted(mounted))):
        for plugin in _seen_plugins | plugins.keys():
            VOLUMES.set(plugins[plugin], plugin, state)
        _seen_plugins.update(plugins)


@contextlib.contextmanager
def relist() -> Iterator[None]:
    """Measure a relist of the runtime."""
    global _last_relist
    now = monotonic()
    if _last_relist:
        RELIST_INTERVAL.observe(now - _last_relist)
    _last_relist = now
    LAST_RELIST.set(int(unix_time()))
    with timed(RELIST):
        yield
