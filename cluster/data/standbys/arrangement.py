"""Which node each of a standby's claims belongs on. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from cluster.data.applications.scheduling.expected_pods import mounts_any
from cluster.data.applications.scheduling.layout import Layout, Site, find_layout
from cluster.data.kinds import is_drill_namespace
from cluster.machinery.objects import Object, key_of, name_of

_PASSING_TAINTS = "node.kubernetes.io/"
_READY = [{"type": "Ready", "status": "True"}]


def without_drills(site: Site) -> Site:
    """A failover ends the drills, whose Pods run beside the copy."""
    drills = {name_of(namespace) for namespace in site.namespaces if is_drill_namespace(namespace)}
    return replace(site, pods=[pod for pod in site.pods if key_of(pod).namespace not in drills])


def at_its_best(site: Site) -> Site:
    """Return the cluster as it would be if every node were ready, uncordoned and empty."""

    def recovered(node: Object) -> Object:
        taints = (node.get("spec") or {}).get("taints") or ()
        spec = {"taints": [taint for taint in taints if not taint["key"].startswith(_PASSING_TAINTS)]}
        return {**node, "spec": spec, "status": {**(node.get("status") or {}), "conditions": _READY}}

    return Site(nodes=list(map(recovered, site.nodes)), namespaces=site.namespaces)


def arrange(
    site: Site,
    namespace: str,
    pods: Sequence[Object],
    claim_nodes: Mapping[str, Sequence[str]],
    preferred: Mapping[str, str] | None = None,
) -> Layout:
    """Like `find_layout`, but also a claim that no Pod mounts needs a ready node."""
    tolerations = [entry for pod in pods for entry in pod["spec"].get("tolerations") or ()]
    others = [
        _pod_for(name, tolerations if len(nodes) > 1 else [{"operator": "Exists"}])
        for name, nodes in claim_nodes.items()
        if not any(mounts_any(pod, [name]) for pod in pods)
    ]
    return find_layout(site, namespace, [*pods, *others], claim_nodes, preferred)


def each_alone(pods: Iterable[Object], claims: Collection[str]) -> list[Object]:
    """Return the Pods of these claims, without their requests and the rules between them."""
    return [{**pod, "spec": _node_rules(pod["spec"])} for pod in pods if mounts_any(pod, claims)]


def _node_rules(spec: Object) -> Object:
    rules = {field: spec[field] for field in ("nodeSelector", "tolerations", "volumes") if field in spec}
    return rules | {"affinity": {"nodeAffinity": (spec.get("affinity") or {}).get("nodeAffinity")}}


def _pod_for(claim: str, tolerations: Sequence[Object]) -> Object:
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
    return {"metadata": {"name": f"of claim {claim}"}, "spec": {"volumes": volumes, "tolerations": tolerations}}
