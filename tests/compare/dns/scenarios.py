"""Every kind of Service with every kind of endpoint. All have the name `app`, each in a namespace of its own."""

from collections.abc import Iterator
from itertools import product

from tests.compare.suite import Scenario

_PORTS = [{"name": "http", "port": 80, "protocol": "TCP"}, {"name": "dns", "port": 53, "protocol": "UDP"}]
_KINDS = {
    "cluster-ip": {"ports": _PORTS},
    "unnamed-port": {"ports": [{"port": 80, "protocol": "TCP"}]},
    "load-balancer": {"type": "LoadBalancer", "ports": _PORTS, "externalIPs": ["198.18.0.1"]},
    "ipv6": {"ports": _PORTS, "ipFamilies": ["IPv6"]},
    "dual-stack": {"ports": _PORTS, "ipFamilyPolicy": "RequireDualStack"},
    "headless": {"clusterIP": "None", "ports": _PORTS, "ipFamilies": ["IPv4"], "ipFamilyPolicy": "SingleStack"},
    "headless-dual-stack": {"clusterIP": "None", "ports": _PORTS, "ipFamilyPolicy": "RequireDualStack"},
    "headless-without-ports": {"clusterIP": "None", "ipFamilies": ["IPv4"], "ipFamilyPolicy": "SingleStack"},
}
_READY = {"conditions": {"ready": True}}
_ENDPOINTS = {
    "none": [],
    "ready": [_READY, {**_READY, "hostname": "app-0"}],
    "same-hostname": [{**_READY, "hostname": "app-0"}] * 2,
    "unready": [_READY, {"conditions": {"ready": False}, "hostname": "app-0"}],
    "terminating": [{"conditions": {"ready": False, "serving": True, "terminating": True}, "hostname": "app-0"}],
}
_EXTERNAL_NAMES = {
    "outside": "www.example.test",
    "trailing-dot": "www.example.test.",
    "missing-outside": "missing.example.test",
    "inside": "known.default.svc.cluster.local",
    "missing-inside": "missing.default.svc.cluster.local",
    "address": "192.0.2.7",
}
_NAMES = (
    "cluster.local", "svc.cluster.local", "pod.cluster.local", "other.cluster.local", "dns-version.cluster.local",
    "default.svc.cluster.local", "missing.svc.cluster.local", "missing.default.svc.cluster.local",
    "KNOWN.Default.svc.CLUSTER.local", "a.b.c.known.default.svc.cluster.local", "10-244-0-9.default.pod.cluster.local",
    "fd00-2--9.default.pod.cluster.local", "10-244-0-256.default.pod.cluster.local",
    "10-244-0-9.missing.pod.cluster.local", "9.0.244.10.in-addr.arpa", "www.example.test", "missing.example.test",
)  # fmt: skip


def scenarios() -> list[Scenario]:
    return [*_services(), *(Scenario(f"name/{name}", {"name": name}) for name in _NAMES)]


def _services() -> Iterator[Scenario]:
    for (kind, spec), (state, endpoints) in product(_KINDS.items(), _ENDPOINTS.items()):
        yield Scenario(f"service/{kind}/{state}", {"spec": spec, "endpoints": endpoints})
    for name, target in _EXTERNAL_NAMES.items():
        spec = {"type": "ExternalName", "externalName": target, "ports": _PORTS}
        yield Scenario(f"external-name/{name}", {"spec": spec, "endpoints": []})
