"""
Services from the combinations of their fields, and Pods with host ports.

The input of a Service has `spec`, `endpoints` and optionally `labels`, `annotations`, `ingress` (further fields of its
load balancer's status) and `then`, its later endpoints. An endpoint is `POD:STATE`, optionally followed by `@HINT`.
"""

from collections.abc import Iterator
from itertools import product
from typing import Any

from tests.compare.suite import Scenario

ENDPOINTS = {
    "none": [],
    "local": ["local:ready"],
    "remote": ["remote:ready"],
    "both": ["local:ready", "remote:ready"],
    "unready": ["local:unready", "remote:unready"],
    "local-unready": ["local:unready", "remote:ready"],
    "local-terminating": ["local:terminating", "remote:ready"],
    "remote-terminating": ["local:ready", "remote:terminating"],
    "terminating": ["local:terminating", "remote:terminating"],
    "only-remote-terminating": ["remote:terminating"],
    "stopped": ["local:stopped"],
}
_EXPOSURES = {
    "internal": {"type": "ClusterIP"},
    "node-port": {"type": "NodePort", "externalTrafficPolicy": "Cluster"},
    "node-port-local": {"type": "NodePort", "externalTrafficPolicy": "Local"},
    "balanced": {"type": "LoadBalancer", "externalTrafficPolicy": "Cluster"},
    "balanced-local": {"type": "LoadBalancer", "externalTrafficPolicy": "Local"},
}
_BALANCED = ("balanced", "balanced-local")
_STICKY = {"sessionAffinity": "ClientIP"}


def scenarios() -> list[Scenario]:
    return [*_policies(), *_fields(), *_hints(), *_changes(), *_host_ports()]


def _service(name: str, exposure: str, endpoints: str | list[str], spec: Any = None, **more: Any) -> Scenario:
    content = {
        "spec": {**_EXPOSURES[exposure], **(spec or {})},
        "endpoints": ENDPOINTS[endpoints] if isinstance(endpoints, str) else endpoints,
        "protocol": "TCP",
        "family": "IPv4",
    }
    return Scenario(name, content | more)


def _policies() -> Iterator[Scenario]:
    for exposure, policy, state in product(_EXPOSURES, ("Cluster", "Local"), ENDPOINTS):
        yield _service(f"tcp/{exposure}/{policy}/{state}", exposure, state, {"internalTrafficPolicy": policy})
    for exposure, policy, state in product(_BALANCED, ("Cluster", "Local"), ENDPOINTS):
        name, spec = f"{exposure}/{policy}/{state}", {"internalTrafficPolicy": policy}
        yield _service(f"udp/{name}", exposure, state, spec, protocol="UDP")
        yield _service(f"ipv6/{name}", exposure, state, spec, family="IPv6")
        if state in ("none", "remote", "both", "local-terminating", "terminating"):
            yield _service(f"affinity/{name}", exposure, state, spec | _STICKY)


def _fields() -> Iterator[Scenario]:
    ranges = {
        "outside": ["192.0.2.9/32"],
        "hosts": ["192.0.2.0/24"],
        "node": ["192.0.2.1/32"],
        "pods": ["10.244.0.0/16"],
        "nested": ["10.0.0.0/8", "10.244.1.0/24"],
        "padded": [" 192.0.2.9/32 "],
        "other-family": ["fd00:1::/64"],
        "all": ["0.0.0.0/0"],
    }
    variants: dict[str, dict[str, Any]] = {
        **{f"ranges-{name}": {"spec": {"loadBalancerSourceRanges": value}} for name, value in ranges.items()},
        "ranges-annotation": {"annotations": {"service.beta.kubernetes.io/load-balancer-source-ranges": "10.0.0.0/8"}},
        "ip-mode-proxy": {"ingress": {"ipMode": "Proxy"}},
        "no-node-ports": {"spec": {"allocateLoadBalancerNodePorts": False}},
        "other-class": {"spec": {"loadBalancerClass": "example.com/other"}},
        "other-proxy": {"labels": {"service.kubernetes.io/service-proxy-name": "other"}},
        "headless-label": {"labels": {"service.kubernetes.io/headless": ""}},
        "other-port-name": {"slice_port": "other"},
        "other-protocol": {"slice_protocol": "UDP"},
        "more-targets": {"more_targets": True},
    }
    for (name, variant), exposure, state in product(variants.items(), _BALANCED, ("none", "local")):
        yield _service(f"fields/{name}/{exposure}/{state}", exposure, state, **variant)
    for state in ("unknown", "ready-and-terminating", "only-terminating"):
        yield _service(f"fields/conditions-{state}", "balanced-local", [f"local:{state}"])
        yield _service(f"fields/conditions-{state}-and-ready", "balanced-local", [f"local:{state}", "remote:ready"])
    yield _service("fields/hairpin", "balanced", "local", clients=["local"])
    yield _service("fields/hairpin-local", "balanced-local", "local", clients=["local"])


def _hints() -> Iterator[Scenario]:
    """n1 is in the zone `a`."""
    hints = {
        "own-zone": ["local:ready@b", "remote:ready@a"],
        "other-zones": ["local:ready@b", "remote:ready@b"],
        "incomplete": ["local:ready", "remote:ready@a"],
        "unready": ["local:unready@a", "remote:ready@b"],
        "terminating": ["local:terminating@a", "remote:terminating@b"],
        "own-node": ["local:ready@n1", "remote:ready@n2"],
        "other-nodes": ["local:ready@n2", "remote:ready@n2"],
    }
    for (name, endpoints), exposure in product(hints.items(), _BALANCED):
        yield _service(f"hints/{name}/{exposure}", exposure, endpoints, {"trafficDistribution": "PreferClose"})


def _changes() -> Iterator[Scenario]:
    """Open connections are used again after the change, and again after a restart of the proxy."""
    changes = {
        "becomes-ready": (["local:unready"], ["local:ready"]),
        "becomes-unready": (["local:ready"], ["local:unready", "spare:ready"]),
        "terminates": (["local:ready"], ["local:terminating", "spare:ready"]),
        "last-terminates": (["local:ready"], ["local:terminating"]),
        "moves": (["local:ready"], ["remote:ready"]),
        "last-leaves": (["local:ready"], []),
    }
    for (name, (before, after)), exposure, protocol in product(changes.items(), _BALANCED, ("TCP", "UDP")):
        yield _service(f"change/{name}/{exposure}/{protocol}", exposure, before, then=after, protocol=protocol)
    for exposure, family in product(_BALANCED, ("IPv4", "IPv6")):
        both = ["local:ready", "spare:ready"]
        yield _service(f"restart/affinity/{exposure}/{family}", exposure, both, _STICKY, then=both, family=family)
        yield _service(
            f"change/affinity-grows/{exposure}/{family}", exposure, ["local:ready"], _STICKY, then=both, family=family
        )


def _host_ports() -> Iterator[Scenario]:
    host_ips = ("", "0.0.0.0", "::", "127.0.0.1", "192.0.2.1", "198.18.0.1", "fd00:1::1")
    for host_ip, protocol in product(host_ips, ("TCP", "UDP")):
        yield Scenario(f"host-port/{host_ip or 'unset'}/{protocol}", {"hostIP": host_ip, "protocol": protocol})
