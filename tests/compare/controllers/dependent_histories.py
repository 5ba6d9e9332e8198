"""Histories of objects that depend on others: endpoints, PodDisruptionBudgets, ResourceQuotas and owned objects."""

import zlib

from cluster.machinery.objects import Object
from tests.compare.controllers.history import LABELS, NAME, NEVER, History
from tests.compare.controllers.steps import create, delete, manifest, on_pods, patch, release
from tests.compare.controllers.workload_histories import workload_spec
from tests.compare.suite import Scenario

_POD_STEPS = {
    History.start_pod: 3,
    History.disturb_pod: 3,
    History.finish_pods: 1,
    History.scale: 2,
    History.change_template: 1,
}
_OBSOLETE_ANNOTATION = "service.alpha.kubernetes.io/tolerate-unready-endpoints"
_PORTS = (
    [{"port": 80}],
    [{"name": "web", "port": 80, "targetPort": "http", "appProtocol": "http"}],
    [{"name": "web", "port": 80, "targetPort": "http"}, {"name": "dns", "port": 53, "protocol": "UDP"}],
    [{"name": "web", "port": 80, "targetPort": 9000}, {"name": "other", "port": 81, "targetPort": "absent"}],
    [{"port": 80, "targetPort": "absent"}],
)


def _begin_workload(history: History, *before: Object, kinds=("Deployment", "ReplicaSet", "StatefulSet")) -> None:
    kind = history.one_of(*kinds)
    extras = {
        "Deployment": {"progressDeadlineSeconds": NEVER},
        "StatefulSet": {"serviceName": NAME, "podManagementPolicy": "Parallel"},
    }
    history.begin(kind, workload_spec(history, replicas=3, **extras.get(kind, {})), *before)
    history.start_pods()


# --- Services ---


def _service(history: History, **spec: object) -> Object:
    """The address is explicit, because the in-memory API allocates none."""
    number = zlib.crc32(history.name.encode())
    address = history.one_of("None", f"10.96.{1 + number % 250}.{1 + number // 250 % 250}")
    spec |= {"clusterIP": address, "clusterIPs": [address], "ipFamilies": ["IPv4"], "ports": history.one_of(*_PORTS)}
    return create(manifest("Service", NAME, {"labels": {"team": "a"}}, spec=spec))


def service(history: History) -> Scenario:
    _begin_workload(history)
    history.add("create a Service", _service(history, selector=LABELS))
    history.continue_with({**_POD_STEPS, _change_service: 6})
    history.add("hold the Service", patch("Service", NAME, {"metadata": {"finalizers": ["example.com/hold"]}}))
    history.add("delete the Service", delete("Service", NAME))
    history.disturb_pod()
    history.add("release the Service", release("Service", NAME, "example.com/hold"))
    return history.scenario()


def _change_service(history: History) -> None:
    title, change = history.one_of(
        ("ports", {"spec": {"ports": history.one_of(*_PORTS)}}),
        ("selector", {"spec": {"selector": {"tier": history.one_of("web", "other", None), **LABELS}}}),
        ("readiness", {"spec": {"publishNotReadyAddresses": history.one_of(True, True, False)}}),
        ("distribution", {"spec": {"trafficDistribution": history.one_of("PreferSameZone", "PreferSameNode", None)}}),
        ("labels", {"metadata": {"labels": {"team": history.one_of("b", None)}}}),
        ("annotations", {"metadata": {"annotations": {_OBSOLETE_ANNOTATION: "true"}}}),
    )
    history.add(f"change the Service's {title}", patch("Service", NAME, change))


def mirrored_endpoints(history: History) -> Scenario:
    history.add("create a Service", _service(history))
    history.add("create Endpoints", create(manifest("Endpoints", NAME, subsets=_subsets(history))))
    history.continue_with({_change_endpoints: 1}, length=7)
    history.add("delete", delete(history.one_of("Endpoints", "Service"), NAME))
    return history.scenario()


def _subsets(history: History) -> list[Object]:
    addresses = [{"ip": "10.0.0.1", "hostname": "first"}, {"ip": "10.0.0.2", "nodeName": "node"}, {"ip": "fd00::1"}]
    addresses += [{"ip": "10.0.0.3", "targetRef": {"kind": "Pod", "name": "elsewhere"}}, {"ip": "10.0.0.4"}]
    history.random.shuffle(addresses)
    ports = [[{"port": 80}], [{"name": "a", "port": 81, "appProtocol": "http"}, {"name": "b", "port": 82}], []]
    return [
        {"addresses": addresses[:2], "notReadyAddresses": addresses[2:3], "ports": history.one_of(*ports)},
        {"addresses": addresses[3:], "ports": history.one_of(*ports)},
    ][: history.one_of(0, 1, 2, 2)]


def _change_endpoints(history: History) -> None:
    skip = {"endpointslice.kubernetes.io/skip-mirror": history.one_of("true", None)}
    title, change = history.one_of(
        ("subsets", {"subsets": _subsets(history)}),
        ("subsets", {"subsets": _subsets(history)}),
        ("metadata", {"metadata": {field: {"team": history.one_of("a", None)} for field in ("labels", "annotations")}}),
        ("mirroring", {"metadata": {"labels": skip}}),
    )
    history.add(f"change the {title}", patch("Endpoints", NAME, change))


# --- PodDisruptionBudgets ---


def disruption_budget(history: History) -> Scenario:
    _begin_workload(history)
    spec = {"selector": history.one_of({"matchLabels": LABELS}, {}), **_budget(history)}
    history.add("create a budget", create(manifest("PodDisruptionBudget", NAME, spec=spec)))
    history.continue_with({**_POD_STEPS, _change_budget: 3, History.release_pod: 1})
    return history.scenario()


def _budget(history: History) -> Object:
    field = history.one_of("minAvailable", "minAvailable", "maxUnavailable", "maxUnavailable", "")
    limit = {field: history.one_of(0, 1, 2, "34%", "100%")} if field else {}
    return {"minAvailable": None, "maxUnavailable": None, **limit}


def _change_budget(history: History) -> None:
    history.add("change the budget", patch("PodDisruptionBudget", NAME, {"spec": _budget(history)}))


# --- ResourceQuotas ---


def resource_quota(history: History) -> Scenario:
    """No step both frees quota and causes a creation, because upstream may then count too little for minutes."""
    names = ["pods", "count/pods", "cpu", "requests.cpu", "limits.memory", "requests.example.com/gpu"]
    hard = dict.fromkeys(history.random.sample(names, 4), "1T")
    counts = dict.fromkeys(("configmaps", "count/replicasets.apps", "count/deployments.apps"), "50")
    scoped = {"hard": {"pods": "50"}, "scopes": [history.one_of("BestEffort", "NotBestEffort", "NotTerminating")]}
    quotas = (
        manifest("ResourceQuota", "all", spec={"hard": hard | counts}),
        manifest("ResourceQuota", "scoped", spec=scoped),
    )
    history.add("create a ConfigMap", create(manifest("ConfigMap", "settings")))
    _begin_workload(history, *map(create, quotas), kinds=("Deployment", "ReplicaSet"))
    history.continue_with({**_POD_STEPS, History.disturb_pod: 0, _change_quota: 2}, length=10)
    history.add("delete a ConfigMap", delete("ConfigMap", "settings"))
    history.add("delete the workload", delete(history.workload["kind"], NAME))
    history.add("a Pod exits", on_pods("exit", 0, code=0))
    history.finish_pods()
    return history.scenario()


def _change_quota(history: History) -> None:
    name = history.one_of("pods", "secrets", "services.nodeports", "requests.storage", "count/absent.example.com")
    history.add("change a quota", patch("ResourceQuota", "all", {"spec": {"hard": {name: history.one_of("70", None)}}}))


# --- garbage collection ---


def ownership(history: History) -> Scenario:
    """
    ConfigMaps that own each other. Some have a finalizer.

    The result of a foreground deletion depends on a race unless the objects form a tree of blocking references.
    """
    names = [f"object{number}" for number in range(6)]
    held, is_tree = history.random.sample(names[1:], 2), history.one_of(True, False)
    for number, name in enumerate(names):
        owners = history.random.sample(names[:number], min(number, 1 if is_tree else history.one_of(1, 2, 2)))
        owners += ["absent"] * (number > 0 and history.random.random() < 0.2)
        blocks = is_tree and (name != names[-1] or history.one_of(True, False))
        references = [
            {"apiVersion": "v1", "kind": "ConfigMap", "name": owner, "blockOwnerDeletion": blocks} for owner in owners
        ]
        metadata = {"ownerReferences": references, "finalizers": ["example.com/hold"] * (name in held)}
        history.add(f"create {name}", create(manifest("ConfigMap", name, metadata)))
    first = history.one_of("Background", "Orphan")
    last = "Foreground" if is_tree else history.one_of("Background", "Orphan")
    history.add(f"delete with {first}", delete("ConfigMap", history.one_of(*names[1:]), first))
    history.add(f"delete the root with {last}", delete("ConfigMap", names[0], last))
    for name in held:
        history.add(f"release {name}", release("ConfigMap", name, "example.com/hold"))
    return history.scenario()
