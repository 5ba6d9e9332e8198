"""The kubelet's endpoints, the Node object and its Events. Shapes are compared, because amounts vary."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from aiohttp import ClientSession

from cluster.api import resources
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from tests.compare.containers.pods import mount, scenario
from tests.compare.node.observations import event_lines, matches
from tests.compare.node.runner import STEP_SECONDS, Run
from tests.compare.suite import Scenario
from tests.waiting import until

PREFIX = "endpoints/"
_SAMPLE = re.compile(r"(\w+)(?:\{(.*)\})? (\S+)")
_LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
_OF_THE_MACHINE = re.compile(
    r"container_(pressure|blkio|fs_(read|write|io|sector))|machine_(dimm|cpu_books|cpu_drawers)"
)
"""These families depend on the cgroup version, the kernel or the hardware."""
_LIMITS = ("container_spec_cpu_quota", "container_spec_cpu_period", "container_spec_memory_limit_bytes")


async def _get(run: Run, path: str, method: str = "GET") -> tuple[int, str]:
    async with ClientSession() as session, session.request(method, run.node.url + path, ssl=False) as response:
        return response.status, await response.text()


async def _when_complete(observe: Any, options: Object) -> Any:
    """Return the first observation that matches `until`. Upstream measures in the background."""

    async def complete() -> Any:
        observed = await observe()
        return observed if matches(options.get("until", {}), observed) else None

    return await until(complete, f"{options['path']} to be complete", STEP_SECONDS, interval=0.5)


def _samples(text: str) -> Iterator[tuple[str, str, Mapping[str, str], float]]:
    """Yield the family, type, labels and value of each sample. Empty labels are left out, as Prometheus does."""
    family = kind = ""
    for line in text.splitlines():
        if line.startswith("# TYPE "):
            family, kind = line.split()[2:]
        elif sample := _SAMPLE.match(line):
            labels = {name: value for name, value in _LABEL.findall(sample[2] or "") if value and name != "le"}
            yield family, kind, labels, float(sample[3])


def _cgroup_kind(labels: Mapping[str, str], namespace: str) -> str | None:
    if "id" not in labels:
        return "machine"
    if labels["id"] == "/":
        return "node"
    if labels["id"].endswith("/kubepods"):
        return "all pods"
    if labels.get("namespace") != namespace:
        return None
    return "container" if "container" in labels else "sandbox" if "image" in labels else "pod"


async def observe_cgroups(run: Run, options: Object) -> Object:
    """Observe the families of /metrics/cadvisor for each kind of cgroup, and the limits of the Pod's cgroups."""

    async def observe() -> Object:
        kinds: Object = {}
        for family, kind, labels, value in _samples((await _get(run, options["path"]))[1]):
            if (cgroup := _cgroup_kind(labels, run.namespace)) and not _OF_THE_MACHINE.match(family):
                limit = [f"{value:.0f}"] if family in _LIMITS and "pod" in labels else []
                names = sorted(labels.keys() - {"boot_id", "machine_id", "system_uuid"})
                kinds.setdefault(cgroup, {})[family] = " ".join([kind, *names, *limit])
        return kinds

    return await _when_complete(observe, options)


async def observe_families(run: Run, options: Object) -> Object:
    """Observe the type and label names of the families whose names match `only`."""

    async def observe() -> Object:
        families: dict[str, set[str]] = {}
        for family, kind, labels, _ in _samples((await _get(run, options["path"]))[1]):
            if re.match(options.get("only", ""), family) and labels.get("namespace", run.namespace) == run.namespace:
                families.setdefault(family, set()).update([f"({kind})", *labels])
        return {family: " ".join(sorted(words)) for family, words in families.items()}

    return await _when_complete(observe, options)


def _shape(value: Any) -> Any:
    """Replace amounts and texts with their types. Fields that depend on the cgroup version are left out."""
    if isinstance(value, dict):
        return {key: _shape(item) for key, item in value.items() if key not in ("psi", "io", "swapAvailableBytes")}
    if isinstance(value, list):
        return {item["name"]: _shape(item) for item in value}
    return type(value).__name__


async def observe_summary(run: Run, options: Object) -> Object:
    async def observe() -> Object:
        code, text = await _get(run, options["path"])
        if code != 200:
            return {}
        summary = json.loads(text)
        pod = next((pod for pod in summary["pods"] if pod["podRef"]["namespace"] == run.namespace), {})
        if network := summary["node"].pop("network", None):  # The names of the interfaces depend on the machine.
            summary["node"]["interface"] = network["interfaces"][0]
        return _shape({"node": summary["node"], "pod": pod})

    return await _when_complete(observe, options)


async def observe_listed_pod(run: Run, options: Object) -> Object:
    """Observe a list of Pods, with only this scenario's Pod."""

    async def observe() -> Object:
        listed = json.loads((await _get(run, options["path"]))[1])
        pods = [pod for pod in listed.pop("items") or () if pod["metadata"]["namespace"] == run.namespace]
        for pod in pods:
            pod["metadata"] = {**pod["metadata"], "resourceVersion": None, "managedFields": None}
            pod["status"] = {field: pod.get("status", {}).get(field) for field in ("phase", "podIP", "qosClass")}
        return {**listed, "pod": pods[0] if pods else {}}

    return await _when_complete(observe, options)


async def observe_responses(run: Run, requests: list[str]) -> Object:
    """Observe the response to each `METHOD PATH`."""
    responses = {}
    for request in requests:
        method, path = request.split(" ")
        code, text = await _get(run, path, method)
        responses[request] = f"{code} {'' if text.startswith(str(code)) else text.strip()}"
    return responses


async def observe_configuration(run: Run, names: list[str]) -> Object:
    configuration = json.loads((await _get(run, "/configz"))[1])["kubeletconfig"]
    return {name: configuration.get(name) for name in names}


async def observe_node(run: Run, _: Any) -> Object:
    client = run.node.api.client

    async def with_images() -> Object | None:
        node = await client.get(resources.NODES, run.node.name)
        return node if node["status"].get("images") else None

    node = await until(with_images, "the Node's images")
    status = node["status"]
    lease = await until(
        lambda: client.get(resources.LEASES, run.node.name, namespace="kube-node-lease"), "a Lease", ignore=(NotFound,)
    )
    amounts = {
        field: sorted(n for n in status.pop(field) if "hugepages" not in n) for field in ("capacity", "allocatable")
    }
    return {
        "labels": sorted(node["metadata"]["labels"]),
        "annotations": node["metadata"]["annotations"],
        "spec": node["spec"],
        **status,
        **amounts,
        "daemonEndpoints": _shape(status["daemonEndpoints"]),
        "nodeInfo": _shape({name: value for name, value in status["nodeInfo"].items() if name != "swap"}),
        "images": sorted(name for image in status["images"] for name in image["names"] if "@" not in name),
        "runtimeHandlers": sorted(handler["name"] for handler in status.get("runtimeHandlers", ())),
        "lease": {**_shape(lease["spec"]), "owners": lease["metadata"].get("ownerReferences")},
    }


async def observe_node_events(run: Run, reasons: list[str]) -> Object:
    """Wait for Events of the Node with these reasons, and observe them."""

    async def recorded() -> Object | None:
        listed = await run.node.api.client.list(resources.named("events"), field_selector="involvedObject.kind=Node")
        events = [event for event in listed["items"] if event["reason"] in reasons]
        if {event["reason"] for event in events} != set(reasons):
            return None
        return {**event_lines(events), "source": events[0]["source"], "namespace": events[0]["metadata"]["namespace"]}

    return await until(recorded, f"the Events {reasons}", STEP_SECONDS, interval=0.3)


STEPS = {
    "cgroups": observe_cgroups,
    "families": observe_families,
    "summary": observe_summary,
    "listed": observe_listed_pod,
    "responses": observe_responses,
    "configuration": observe_configuration,
    "node": observe_node,
    "nodeEvents": observe_node_events,
}


def _with_pod(name: str, *steps: Object) -> Scenario:
    main = {
        "resources": {"limits": {"cpu": "100m", "memory": "64Mi"}},
        "readinessProbe": {"exec": {"command": ["true"]}, "periodSeconds": 5, "timeoutSeconds": 60},
        "volumeMounts": [mount("data", "/data"), mount("keys", "/keys")],
    }
    volumes = [{"name": "data", "emptyDir": {}}, {"name": "keys", "secret": {"secretName": "keys"}}]
    ready = {"until": {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}}
    return scenario(PREFIX + name, main, steps=[ready, *steps], volumes=volumes)


def scenarios() -> Iterator[Scenario]:
    cpu = {"container_cpu_usage_seconds_total": "*"}
    measured = {"container": cpu, "pod": cpu, "sandbox": {"container_network_receive_bytes_total": "*"}}
    yield _with_pod("cadvisor", {"cgroups": {"path": "/metrics/cadvisor", "until": measured}})
    yield _with_pod("resource", {"families": {"path": "/metrics/resource", "until": cpu, "only": "(?!.*swap)"}})
    yield _with_pod("probes", {"families": {"path": "/metrics/probes", "only": "prober_"}})
    yield _with_pod("slis", {"families": {"path": "/metrics/slis", "only": "kubernetes_"}})
    later = ("kubelet_pleg_relist_interval_seconds", "kubelet_pod_start_duration_seconds")
    later += ("kubelet_container_log_filesystem_used_bytes",)
    # Whether a container has terminated depends on the other scenarios.
    only = "kubelet_(?!terminated)|storage_|volume_|kubernetes_build|rest_client_requests"
    only += "|process_(cpu|resident|start|open)"
    yield _with_pod("metrics", {"families": {"path": "/metrics", "only": only, "until": dict.fromkeys(later, "*")}})
    main = {"cpu": {"usageNanoCores": "*"}, "memory": {"rssBytes": "*"}}
    files = {"volume": {"data": {}, "keys": {}}, "containers": {"main": {**main, "rootfs": {"usedBytes": "*"}}}}
    reduced = {"path": "/stats/summary?only_cpu_and_memory=true", "until": {"pod": {"containers": {"main": main}}}}
    yield _with_pod(
        "summary",
        {"summary": {"path": "/stats/summary", "until": {"pod": {**files, "network": {"rxBytes": "*"}}}}},
        {"summary": reduced, "as": "reduced"},
    )
    yield _with_pod(
        "pods",
        {"listed": {"path": "/pods", "until": {"pod": {"status": {"phase": "Running"}}}}},
        {"listed": {"path": "/runningpods/", "until": {"pod": {"spec": {"containers": [{}]}}}}, "as": "running"},
    )
    requests = (
        "GET /healthz", "GET /healthz?verbose", "GET /healthz/ping", "GET /healthz/absent", "GET /", "GET /absent",
        "GET /metrics/absent", "GET /stats/absent", "GET /pods/absent", "POST /pods", "DELETE /runningpods/",
        "GET /run/$NAMESPACE/pod/main?cmd=true", "POST /run/$NAMESPACE/pod/main?cmd=echo+a+b",
        "POST /run/$NAMESPACE/absent/main?cmd=true", "GET /exec/$NAMESPACE/absent/main?output=1&command=true",
        "GET /exec/$NAMESPACE/pod/absent?output=1&command=true", "GET /exec/$NAMESPACE/pod/main?command=true",
        "GET /attach/$NAMESPACE/absent/main?output=1", "GET /portForward/$NAMESPACE/absent",
    )  # fmt: skip
    yield _with_pod("responses", {"responses": list(requests)})
    settings = (
        "address", "allowedUnsafeSysctls", "cgroupDriver", "cgroupsPerQOS", "clusterDNS",
        "clusterDomain", "containerLogMaxFiles", "containerLogMaxSize", "cpuManagerPolicy", "cpuManagerReconcilePeriod",
        "evictionHard", "imageGCHighThresholdPercent", "imageGCLowThresholdPercent", "maxPods", "memoryManagerPolicy",
        "nodeLeaseDurationSeconds", "nodeStatusReportFrequency", "nodeStatusUpdateFrequency", "podPidsLimit",
        "registerNode", "resolvConf", "seccompDefault", "syncFrequency", "topologyManagerPolicy",
        "topologyManagerScope",
    )  # fmt: skip
    yield _with_pod("configz", {"configuration": list(settings)})
    started = ["Starting", "NodeHasSufficientMemory", "NodeHasNoDiskPressure", "NodeHasSufficientPID", "NodeReady"]
    yield _with_pod(
        "node",
        {"node": {}},
        {"nodeEvents": started},
        {"patch": {"resource": "nodes", "name": "localhost", "body": {"spec": {"unschedulable": True}}}},
        {"nodeEvents": ["NodeNotSchedulable"], "as": "cordoned"},
        {"patch": {"resource": "nodes", "name": "localhost", "body": {"spec": {"unschedulable": None}}}},
        {"nodeEvents": ["NodeSchedulable"], "as": "uncordoned"},
    )
