"""
Seeded random histories for the scheduler. Pure.

Each has one right answer: at most one Pod is pending at a time, no two Pods have the same priority, and every Pod
prefers the Nodes in some order. Other scores can outweigh that preference.
"""

from collections.abc import Callable

from cluster.machinery.objects import Object
from tests.compare.controllers.history import ZONE, History
from tests.compare.controllers.steps import create, manifest, on_pods, patch
from tests.compare.suite import Scenario

_HOSTNAME = "kubernetes.io/hostname"
_GPU = "example.com/gpu"
_PODS = 9
_TAINTS = [{"key": "dedicated", "value": "a", "effect": effect} for effect in ("NoSchedule", "PreferNoSchedule")]

Feature = Callable[[History, Object], None]
"""Adds something to a Pod's spec."""


def _node_filters(history: History, spec: Object) -> None:
    terms = history.one_of(
        [{"matchExpressions": [{"key": ZONE, "operator": history.one_of("In", "NotIn"), "values": ["zone-1"]}]}],
        [{"matchExpressions": [{"key": "size", "operator": history.one_of("Gt", "Lt"), "values": ["2"]}]}],
        [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [history.one_of(*history.nodes)]}]}],
        [{"matchExpressions": [{"key": "absent", "operator": "Exists"}]}, {}],
    )
    required = history.sometimes(0.5, requiredDuringSchedulingIgnoredDuringExecution={"nodeSelectorTerms": terms})
    spec["affinity"]["nodeAffinity"] |= required
    toleration = history.one_of({"operator": "Exists"}, {"key": "dedicated", "value": history.one_of("a", "b")})
    spec |= history.sometimes(0.3, nodeSelector={ZONE: "zone-0"}, tolerations=[toleration])
    port = {"containerPort": 80, "hostPort": 80, **history.sometimes(0.3, protocol="UDP", hostIP="127.0.0.1")}
    spec["containers"][0] |= history.sometimes(0.5, ports=[port])


def _large_requests(history: History, spec: Object) -> None:
    def container(name: str, **fields: object) -> Object:
        requests = {"cpu": history.one_of("700m", "1100m", "1900m"), **history.sometimes(0.5, memory="1500Mi")}
        limits = history.sometimes(0.2, **{_GPU: "1"})
        return {"name": name, "image": "app:v1", "resources": {"requests": requests, "limits": limits}, **fields}

    spec["containers"] = [container("main")]
    spec |= history.sometimes(0.3, initContainers=[container("sidecar", restartPolicy="Always"), container("init")])
    spec |= history.sometimes(0.1, resources={"requests": {"cpu": "3900m"}})


def _pod_affinity(history: History, spec: Object) -> None:
    for kind in history.random.sample(("podAffinity", "podAntiAffinity"), history.one_of(1, 1, 2)):
        term = {**_pod_selection(history), **history.sometimes(0.15, namespaces=["default"], namespaceSelector={})}
        spec["affinity"][kind] = history.one_of(
            {"requiredDuringSchedulingIgnoredDuringExecution": [term]},
            {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 70, "podAffinityTerm": term}]},
        )


def _spread(history: History, spec: Object) -> None:
    action = history.one_of("DoNotSchedule", "DoNotSchedule", "ScheduleAnyway")
    constraint = {"maxSkew": history.one_of(1, 1, 2), "whenUnsatisfiable": action, **_pod_selection(history)}
    constraint |= history.sometimes(0.3, nodeAffinityPolicy="Ignore", nodeTaintsPolicy="Honor")
    constraint |= history.sometimes(0.3 * (action == "DoNotSchedule"), minDomains=4)
    spec["topologySpreadConstraints"] = [constraint]
    spec |= history.sometimes(0.25, nodeSelector={ZONE: "zone-0"})


def _pod_selection(history: History) -> Object:
    selector = history.one_of({"matchLabels": {"app": "a"}}, {"matchLabels": {"app": "b"}}, {})
    keys = history.sometimes(0.2, matchLabelKeys=["track"])
    return {"topologyKey": history.one_of(ZONE, _HOSTNAME, _HOSTNAME, "rack"), "labelSelector": selector, **keys}


def _add_node(history: History, name: str) -> list[Object]:
    number = int(name[-1])
    labels = {_HOSTNAME: name, "size": str(number + 1), **({"rack": f"rack-{number}"} if number else {})}
    capacity = {"cpu": f"{2100 + 900 * number}m", "memory": f"{3 + number % 3}Gi", "pods": "4", _GPU: str(number % 2)}
    taints = history.sometimes(0.25, taints=[history.one_of(*_TAINTS)])
    node = history.node(name)
    node["metadata"]["labels"] |= labels
    node["status"] = {"capacity": capacity, "allocatable": capacity}
    return [create(node), patch("Node", name, {"spec": {"taints": None, **taints}})]


def _change_cluster(history: History) -> None:
    node = history.one_of(*history.nodes)
    title, action = history.one_of(
        ("remove a Pod", on_pods("remove", history.pick())),
        ("relabel a Pod", on_pods("relabel", history.pick(), labels={"app": history.one_of("a", "b")})),
        ("cordon a Node", patch("Node", node, {"spec": {"unschedulable": True}})),
        ("restore a Node", patch("Node", node, {"spec": {"unschedulable": None, "taints": None}})),
        ("enlarge a Node", patch("Node", node, {"status": {"allocatable": {"cpu": "7", "pods": "9"}}}, "status")),
    )
    history.add(title, action)


def _preference(weight: int, node: str) -> Object:
    expression = {"key": _HOSTNAME, "operator": "In", "values": [node]}
    return {"weight": weight, "preference": {"matchExpressions": [expression]}}


def _history(family: str, seed: int, features: list[Feature], *, preempt: bool = False) -> Scenario:
    history = History(family, seed)
    budget = manifest("PodDisruptionBudget", "a", spec={"selector": {"matchLabels": {"app": "a"}}, "minAvailable": 9})
    history.add("prepare", *(action for node in history.nodes for action in _add_node(history, node)), create(budget))
    for number in range(_PODS):
        name, weights = f"pod{number}", history.random.sample((7, 31, 59, 97), len(history.nodes))
        preferences = list(map(_preference, weights, history.nodes))
        priority = history.one_of(0, 100, 200) + number if preempt else -number
        policy = history.sometimes(0.15, preemptionPolicy="Never")
        spec = {
            "containers": [{"name": "main", "image": "app:v1"}],
            "priorityClassName": f"{history.name}-{name}",
            "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferences}},
            **history.sometimes(0.08, schedulingGates=[{"name": "example.com/wait"}]),
        }
        for feature in features:
            if len(features) == 1 or history.random.random() < 0.6:
                feature(history, spec)
        labels = {"app": history.one_of("a", "a", "b"), "track": history.one_of("stable", "canary")}
        priority_class = manifest("PriorityClass", spec["priorityClassName"], value=priority, **policy)
        history.steps[0]["actions"].append(create(priority_class))
        history.add(f"create {name}", on_pods("withdraw"), create(manifest("Pod", name, {"labels": labels}, spec=spec)))
        if "schedulingGates" in spec:
            history.add("remove the gate", patch("Pod", name, {"spec": {"schedulingGates": None}}))
        if preempt and number > 1:
            history.finish_pods()
        elif number > 2 and history.random.random() < 0.4:
            _change_cluster(history)
    return Scenario(history.name, {"steps": history.steps})


_FAMILIES = (
    ("filters", [_node_filters], range(5)),
    ("resources", [_large_requests], range(4)),
    ("affinity", [_pod_affinity], range(6)),
    ("spread", [_spread], range(6)),
    ("mixed", [_large_requests, _node_filters, _pod_affinity, _spread], range(5)),
    ("preemption", [_large_requests], range(6)),
    ("preemption-mixed", [_large_requests, _node_filters, _pod_affinity, _spread], range(4)),
)


def histories() -> list[Scenario]:
    return [
        _history(family, seed, features, preempt=family.startswith("preemption"))
        for family, features, seeds in _FAMILIES
        for seed in seeds
    ]
