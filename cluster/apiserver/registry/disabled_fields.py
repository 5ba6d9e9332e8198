"""
Drops fields whose feature gates are disabled by default in this version, unless the old object uses them.

Source: the dropDisabled functions of k8s.io/kubernetes, pkg/api and pkg/registry.
"""

from cluster.machinery.objects import Object

_PROJECTIONS = ("clusterTrustBundle", "podCertificate")


def drop_pod_fields(spec: Object, old: Object | None = None) -> None:
    """Drop the disabled fields from the spec of a Pod or Pod template, in place."""
    if "schedulingGroup" in spec and not (old or {}).get("schedulingGroup"):
        del spec["schedulingGroup"]
    for volume in spec.get("volumes") or ():
        sources = (volume.get("projected") or {}).get("sources")
        if sources and any(source.get(key) is not None for source in sources for key in _PROJECTIONS):
            _drop_projections(sources, old or {})
    for key in ("containers", "initContainers"):
        for container in spec.get(key) or ():
            lifecycle = container.get("lifecycle")
            if lifecycle and lifecycle.get("stopSignal") is not None and not _stops_by_signal(old or {}):
                del lifecycle["stopSignal"]


def _drop_projections(sources: list[Object], old: Object) -> None:
    used = {
        key
        for volume in old.get("volumes") or ()
        for source in (volume.get("projected") or {}).get("sources") or ()
        for key in source
    }
    for source in sources:
        for key in _PROJECTIONS:
            if key not in used:
                source.pop(key, None)


def _stops_by_signal(spec: Object) -> bool:
    containers = [*(spec.get("containers") or ()), *(spec.get("initContainers") or ())]
    return any((container.get("lifecycle") or {}).get("stopSignal") is not None for container in containers)
