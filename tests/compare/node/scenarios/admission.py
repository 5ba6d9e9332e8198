"""The kubelet's admission of Pods that are bound to it, and the status of Pods with resources."""

from tests.compare.node.kubelets import NODE_NAME
from tests.compare.node.scenarios.building import event, events, idle, scenario, shell, sidecar
from tests.compare.node.steps import READY

REJECTED = [{"status": {"phase": "Failed"}}, events(event("*"))]
ADMITTED = [{"status": READY}]


def scenarios():
    return [*_node_selection(), *_ports(), *_resources()]


def _affinity(**term):
    return {
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    }


def _node_selection():
    name_is = {"key": "metadata.name", "operator": "In", "values": [NODE_NAME]}
    for name, spec, steps in (
        ("node-selector", {"nodeSelector": {"disk": "ssd"}}, REJECTED),
        ("matching-node-selector", {"nodeSelector": {"kubernetes.io/os": "linux"}, "os": {"name": "linux"}}, ADMITTED),
        ("affinity", _affinity(matchExpressions=[{"key": "disk", "operator": "Exists"}]), REJECTED),
        ("matching-affinity", _affinity(matchFields=[name_is]), ADMITTED),
        ("operating-system", {"os": {"name": "windows"}}, REJECTED),
        ("operating-system-label", {"metadata": {"labels": {"kubernetes.io/os": "windows"}}}, REJECTED),
        ("sysctl", {"securityContext": {"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}}, REJECTED),
    ):
        yield scenario(f"admission/{name}", [idle()], steps, **spec)


def _ports():
    def port(number, **fields):
        return {"ports": [{"containerPort": 80, "hostPort": number, **fields}]}

    def other(*containers, init=()):
        spec = {"containers": list(containers), "initContainers": list(init)}
        return [{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "other"}, "spec": spec}]

    for name, main, objects, steps in (
        ("taken", port(7001), other(idle(**port(7001))), REJECTED),
        ("taken-on-address", port(7002), other(idle(**port(7002, hostIP="127.0.0.1"))), REJECTED),
        ("taken-by-sidecar", port(7003), other(idle(), init=[sidecar(idle("side", **port(7003)))]), REJECTED),
        ("other-protocol", port(7004), other(idle(**port(7004, protocol="UDP"))), ADMITTED),
    ):
        yield scenario(f"admission/port-{name}", [idle(**main)], steps, objects=objects)


def _resources():
    huge = {"cpu": "100000", "memory": "1Pi", "ephemeral-storage": "1Ei"}
    for name, amount in huge.items():
        yield scenario(f"admission/out-of-{name}", [idle(resources={"requests": {name: amount}})], REJECTED)
    init = [shell("true", "init", resources={"requests": {"cpu": huge["cpu"]}})]
    yield scenario("admission/out-of-cpu-for-init", [idle()], REJECTED, init=init)
    yield scenario("admission/out-of-cpu-for-pod", [idle()], REJECTED, resources={"requests": {"cpu": huge["cpu"]}})
    # No other admitted Pod requests this resource, which the critical Pod may use up.
    critical = idle(resources={"requests": {"ephemeral-storage": huge["ephemeral-storage"]}})
    steps = [{"status": {"phase": "[RF]*"}}]
    yield scenario("admission/critical-pod-too-large", [critical], steps, priorityClassName="system-node-critical")
    amounts = {"cpu": "200m", "memory": "64Mi"}
    for name, resources in (
        ("guaranteed", {"limits": amounts}),
        ("burstable", {"requests": {"cpu": "10m", "memory": "1Mi"}}),
        ("unknown-resource", {"limits": {"hanse.test/licence": "1"}}),
    ):
        yield scenario(f"resources/{name}", [idle(resources=resources)], ADMITTED)
