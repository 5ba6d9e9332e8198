"""Build Ingresses from rules, translate them, and look up where a URL is routed."""

from typing import Any

from cluster.ingress.ingress_merge import merge_ingresses
from cluster.ingress.ingresses import read_ingress
from cluster.ingress.merging import Note
from cluster.ingress.routes import Certificate, ServicePort, Traffic
from cluster.machinery.objects import Key
from tests.fakes.ingress_requests import Request, find

OWN = Certificate("self-made", "PEM")


def path(at: str, service: str, kind: str = "Prefix") -> dict[str, Any]:
    return {"path": at, "pathType": kind, "backend": {"service": {"name": service, "port": {"number": 80}}}}


def ingress(rules: dict[str, list[dict[str, Any]]], name: str = "web", **more: Any) -> dict[str, Any]:
    listed = [{**({"host": host} if host else {}), "http": {"paths": paths}} for host, paths in rules.items()]
    metadata = {"namespace": "shop", "name": name, "creationTimestamp": more.pop("created", "2026-01-01T00:00:00Z")}
    return {"metadata": metadata, "spec": {"rules": listed, **more}}


def translated(*ingresses: dict[str, Any], secrets: tuple[str, ...] = ()) -> tuple[Traffic, list[Note]]:
    def certificate(key: Key) -> str:
        return f"PEM of {key.name}" if key.name in secrets else ""

    return merge_ingresses(map(read_ingress, ingresses), certificate, OWN, (80, 443))


def service(traffic: Traffic, url: str) -> str | None:
    """Return the name of the Service that `HOST/PATH` is routed to."""
    host, _, path = url.partition("/")
    route = find(traffic, Request(host, f"/{path}"))
    if route is None:
        return None
    target = route.shares[0].target
    return target.service if isinstance(target, ServicePort) else str(target)
