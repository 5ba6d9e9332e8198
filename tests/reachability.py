"""The expected connectivity at each step of scenarios/kube_proxy/network_policies.yaml, for unit and kernel tests."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from cluster.kube_proxy.network_policy.rules import PolicyRules
from cluster.machinery.objects import Key
from cluster.net.families import IPV4, IPV6, Family
from tests.scenario_files import read_yaml

SCENARIOS = read_yaml(Path(__file__).parent / "scenarios/kube_proxy/network_policies.yaml")
PODS = {
    f"{namespace}/{pod}": f"10.244.1.{10 + 10 * i + j}"
    for i, namespace in enumerate("xyz")
    for j, pod in enumerate("abc")
}
PODS_BY_IPV6 = {name: address.replace("10.244.1.", "fd00:10:244:1::") for name, address in PODS.items()}
ADDRESSES = {IPV4: PODS, IPV6: PODS_BY_IPV6}
RANGES = {IPV4: "10.244.1.0/24", IPV6: "fd00:10:244:1::/64"}
PORTS = ("80/tcp", "81/tcp", "80/udp", "81/udp")
Reached = frozenset[tuple[str, str, str]]
"""The allowed (client, server, port) combinations."""


@dataclass(frozen=True)
class Step:
    """The complete state after a step, including objects from earlier steps."""

    policies: dict[str, Any]
    pods: dict[str, dict[str, str]]
    """Labels by Pod name."""
    namespaces: dict[str, dict[str, str]]
    open: Reached


def steps(scenario: dict[str, Any], family: Family = IPV4) -> Iterator[Step]:
    """Yield the steps of a scenario. Scenarios are written for IPv4; their addresses are translated for IPv6."""
    policies: dict[str, Any] = {}
    pods = {name: {"pod": name[2:]} for name in PODS}
    namespaces = {name: {"ns": name, "kubernetes.io/metadata.name": name} for name in "xyz"}
    for step in scenario["steps"]:
        text = json.dumps(step.get("policies") or {})
        for name, address in ADDRESSES[family].items():
            text = text.replace(f"{{{name}}}/32", f"{address}/{family.bits}")
        if family is IPV6:
            text = text.replace("0.0.0.0/4", "fc00::/7")
        policies = {name: spec for name, spec in {**policies, **json.loads(text)}.items() if spec is not None}
        for known, changed in ((pods, step.get("pods")), (namespaces, step.get("namespaces"))):
            known.update({name: {**known[name], **labels} for name, labels in (changed or {}).items()})
        yield Step(dict(policies), dict(pods), dict(namespaces), _reached(step.get("closed"), step.get("open")))


def policy(name: str, spec: dict[str, Any]) -> dict[str, Any]:
    namespace, _, own = name.partition("/")
    metadata = {"namespace": namespace, "name": own}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec}


def pod(name: str, labels: dict[str, str]) -> dict[str, Any]:
    """Return a Pod that runs on node n1."""
    namespace, _, own = name.partition("/")
    ports = [
        {"name": f"serve-{number}-{protocol}", "containerPort": int(number), "protocol": protocol.upper()}
        for number, _, protocol in (port.partition("/") for port in PORTS)
    ]
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"namespace": namespace, "name": own, "labels": labels},
        "spec": {"nodeName": "n1", "containers": [{"name": "serve", "image": "serve", "ports": ports}]},
        "status": {"phase": "Running", "podIP": PODS[name], "podIPs": [{"ip": PODS[name]}, {"ip": PODS_BY_IPV6[name]}]},
    }


def put_step(rules: PolicyRules, before: Step | None, step: Step) -> None:
    """Apply a step's objects in the most difficult order, with the Pods last."""
    for name in {**(before.policies if before else {}), **step.policies}:
        rules.put_policy(_key(name), policy(name, step.policies[name]) if name in step.policies else None)
    for name, labels in step.namespaces.items():
        rules.put_namespace(name, labels)
    for name, labels in step.pods.items():
        rules.put_pod(_key(name), pod(name, labels))
    rules.compile()


def _key(name: str) -> Key:
    namespace, _, own = name.partition("/")
    return Key(namespace, own)


def _reached(closed: list[str] | None, opened: list[str] | None) -> Reached:
    return frozenset(
        (client, server, port)
        for client in PODS
        for server in PODS
        for port in PORTS
        if client == server or not _named(closed, client, server, port) or _named(opened, client, server, port)
    )


def _named(patterns: list[str] | None, client: str, server: str, port: str) -> bool:
    for pattern in patterns or ():
        source, _, target = pattern.partition(" > ")
        target, _, ports = target.partition(" ")
        if fnmatchcase(client, source) and fnmatchcase(server, target) and fnmatchcase(port, ports or "*"):
            return True
    return False
