"""Ingresses and Gateways that request certificates."""

from cluster.api.acme.names import ISSUER
from cluster.machinery.objects import Object


def _metadata(name: str, issuer: str) -> Object:
    namespace, _, name = name.partition("/")
    return {"namespace": namespace, "name": name, "annotations": {ISSUER: issuer}}


def secure_ingress(name: str, *hosts: str, issuer: str = "pebble", **spec: object) -> Object:
    """`name` is NAMESPACE/NAME, for the Secret too."""
    metadata, backend = _metadata(name, issuer), {"service": {"name": "web", "port": {"number": 80}}}
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": metadata,
        "spec": {
            "tls": [{"hosts": list(hosts), "secretName": metadata["name"]}],
            "rules": [{"host": host, "http": {"paths": paths}} for host in hosts],
            **spec,
        },
    }


def secure_gateway(name: str, host: str, *, issuer: str = "pebble", **reference: str) -> Object:
    metadata = _metadata(name, issuer)
    tls = {"certificateRefs": [{"name": metadata["name"], **reference}]}
    listeners = [
        {"name": "http", "port": 80, "protocol": "HTTP"},
        {"name": "https", "port": 443, "protocol": "HTTPS", "hostname": host, "tls": tls},
    ]
    return {
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": "Gateway",
        "metadata": metadata,
        "spec": {"gatewayClassName": "hanse", "listeners": listeners},
    }
