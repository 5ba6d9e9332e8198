"""Finds the host names of an application whose DNS records would not follow a failover. Pure."""

from collections.abc import Iterator, Sequence

from cluster.api.gateway_api.kinds import HTTP_ROUTES
from cluster.machinery.objects import Object, annotations_of, name_of
from federation.api.records.reasons import Reason
from federation.api.refs import group_of
from federation.applications.decisions.findings import Finding, finding_id
from federation.dns.routes import KINDS, hosts_in

EXPOSING_KINDS = (
    ("", "Service"),
    ("networking.k8s.io", "Ingress"),
    *((HTTP_ROUTES.group, kind) for kind in ("Gateway", "HTTPRoute", "GRPCRoute", "TLSRoute")),
)
_EXTERNAL_DNS = "external-dns.alpha.kubernetes.io/hostname"
_INTERNAL = (".svc", ".cluster.local")


def host_name_warnings(objects: Sequence[Object], zone: str) -> list[Finding]:
    """Return a finding for each host of a namespace's objects that the federation does not publish."""
    objects = [obj for obj in objects if (group_of(obj["apiVersion"]), obj["kind"]) in EXPOSING_KINDS]
    routes = (obj for obj in objects if (obj["apiVersion"], obj["kind"]) in KINDS)
    published = {host for route in routes for host in hosts_in(route, zone)}
    named: dict[str, str] = {}
    for title, obj in sorted(((f"{obj['kind']} {name_of(obj)}", obj) for obj in objects), key=lambda each: each[0]):
        for host in (host.strip().lower().removesuffix(".") for host in _hosts_of(obj)):
            if host and not host.endswith(_INTERNAL) and not _is_among(host, published):
                named.setdefault(host, title)
    return [
        Finding(Reason.HOST_NOT_PUBLISHED, _describe(host, title, zone), finding_id("host", host))
        for host, title in sorted(named.items())
    ]


def _hosts_of(obj: Object) -> Iterator[str]:
    spec = obj.get("spec") or {}
    yield from (rule.get("host") or "" for rule in spec.get("rules") or ())
    yield from (listener.get("hostname") or "" for listener in spec.get("listeners") or ())
    yield from (*(spec.get("hostnames") or ()), *annotations_of(obj).get(_EXTERNAL_DNS, "").split(","))


def _is_among(host: str, published: set[str]) -> bool:
    """A listener's wildcard counts as published if a route publishes a name that it matches."""
    return host in published or (host.startswith("*.") and any(name.endswith(host[1:]) for name in published))


def _describe(host: str, title: str, zone: str) -> str:
    start = f"the host {host} of {title}"
    if f".{host}".endswith(f".{zone}"):
        return f"{start} has no DNS record that follows a failover; list it in an Ingress or an HTTPRoute"
    return (
        f"{start} is outside the federation's zone {zone}, so its clients would stay with a lost site; add a host "
        "in that zone, make this one a CNAME of it, and then acknowledge this"
    )
