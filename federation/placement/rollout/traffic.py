"""Finds the limits that rollouts put on the DNS answers of a Service, Ingress or HTTPRoute. Pure."""

from collections.abc import Callable, Iterable, Iterator

import orjson

from cluster.machinery.objects import Object


def traffic_of(placement: Object) -> dict[str, int]:
    """Return the percentage of DNS answers for each cluster that the Placement's rollout limits."""
    entries = (placement["spec"].get("rollout") or {}).get("clusters") or ()
    return {entry["name"]: entry["trafficPercent"] for entry in entries if "trafficPercent" in entry}


def limits_for(named: Object, service: Callable[[str], Object | None], placements: Iterable[Object]) -> dict[str, int]:
    """
    Return the lowest percentage for each cluster among the rollouts of the Pods behind an object.

    Args:
        named: a Service, Ingress or HTTPRoute.
        service: returns a Service in its namespace by name.
        placements: the Placements in its namespace that limit traffic.
    """
    limits: dict[str, int] = {}
    for placement in placements:
        selectors = pod_selectors(named, service)
        if any(selector.items() <= labels.items() for labels in _pod_labels(placement) for selector in selectors):
            for cluster, percent in traffic_of(placement).items():
                limits[cluster] = min(percent, limits.get(cluster, percent))
    return limits


def pod_selectors(named: Object, service: Callable[[str], Object | None]) -> list[Object]:
    """Return the selectors of a Service, or of the Services behind an Ingress or HTTPRoute."""
    services = [named] if named["kind"] == "Service" else map(service, _backends(named))
    return [selector for obj in services if (selector := ((obj or {}).get("spec") or {}).get("selector"))]


def _pod_labels(placement: Object) -> Iterator[Object]:
    for revision in placement["spec"]["rollout"].get("revisions") or ():
        content = orjson.loads(revision.get("content") or "{}")
        pod = (content.get("spec") or {}).get("template") or content  # a custom workload, or a Pod template
        yield (pod.get("metadata") or {}).get("labels") or {}


def _backends(route: Object) -> Iterator[str]:
    spec = route.get("spec") or {}
    rules = spec.get("rules") or ()
    if route["kind"] != "Ingress":
        yield from (ref["name"] for rule in rules for ref in rule.get("backendRefs") or ())
        return
    paths = (path for rule in rules for path in (rule.get("http") or {}).get("paths") or ())
    for backend in (spec.get("defaultBackend"), *(path.get("backend") for path in paths)):
        if name := ((backend or {}).get("service") or {}).get("name"):
            yield name
