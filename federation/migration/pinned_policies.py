"""
Builds the policies that pin migrated objects to named clusters. Pure.

Workloads and other objects get separate policies, because replicas are handed over while everything else is duplicated
for a while.
"""

from collections.abc import Collection, Iterable, Sequence

from cluster.api.resources import Resource
from cluster.machinery.objects import Object, copy_object
from federation.api.kinds import VERSION
from federation.api.refs import Ref
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, PROPAGATION_POLICIES
from federation.placement.policies import DEFAULT_POLICY, policy_for, propagation_policy_of

MIGRATION = "federation.hanse.io/migration"
"""Label: the application that a policy belongs to. All its policies move together."""
_MAX_NAME = 63
_PROBE = "hanse-migration-"


def application_name(first: Ref) -> str:
    return f"{first.kind.lower()}-{first.name}"[:_MAX_NAME].rstrip("-.")


def pin(
    name: str, application: str, namespace: str, selectors: Sequence[Object], clusters: Collection[str], priority: int
) -> Object:
    """
    Build a PropagationPolicy, or a ClusterPropagationPolicy if `namespace` is empty.

    `selectors` come from `selector_for`.
    """
    metadata = {"name": name, "namespace": namespace, "labels": {MIGRATION: application}}
    if not namespace:
        del metadata["namespace"]
    return {
        "apiVersion": VERSION,
        "kind": "PropagationPolicy" if namespace else "ClusterPropagationPolicy",
        "metadata": metadata,
        "spec": {
            "resourceSelectors": list(selectors),
            "placement": {"clusterAffinity": {"clusterNames": sorted(clusters)}},
            "priority": priority,
        },
    }


def selector_for(template: Object) -> Object:
    return {"apiVersion": template["apiVersion"], "kind": template["kind"], "name": template["metadata"]["name"]}


def selectors_of(policy: Object | None) -> list[Object]:
    selectors: list[Object] = (policy or {}).get("spec", {}).get("resourceSelectors") or []
    return selectors


def is_pin(policy: Object) -> bool:
    return MIGRATION in (policy["metadata"].get("labels") or {})


def policy_resource(policy: Object) -> Resource:
    return PROPAGATION_POLICIES if policy["metadata"].get("namespace") else CLUSTER_PROPAGATION_POLICIES


def title_of(policy: Object) -> str:
    """`PropagationPolicy shop/web`, `ClusterPropagationPolicy roles`."""
    metadata = policy["metadata"]
    namespace = metadata.get("namespace")
    return f"{policy_resource(policy).kind} {f'{namespace}/' if namespace else ''}{metadata['name']}"


def clusters_of(policy: Object) -> list[str]:
    affinity = ((policy["spec"].get("placement") or {}).get("clusterAffinity")) or {}
    return list(affinity.get("clusterNames") or ())


def priority_over(templates: Iterable[Object], policies: Sequence[Object]) -> int:
    """Return a priority higher than that of any existing policy that applies to these templates."""
    parsed = [propagation_policy_of(policy) for policy in policies if not is_pin(policy)]
    deciding = [policy_for(template, parsed) for template in templates]
    return max((policy.priority + 1 for policy in deciding if policy is not DEFAULT_POLICY), default=0)


def retarget_policy(policy: Object, source: str, target: str, *, both: bool) -> Object:
    """
    Return the policy with the target replacing the source, or with `both` during the transition.

    The source's weights are transferred to the target.
    """
    wanted = copy_object(policy)
    placement = wanted["spec"].setdefault("placement", {})
    left = {cluster for cluster in clusters_of(policy) if both or cluster != source}
    placement.pop("clusterAffinities", None)
    placement["clusterAffinity"] = {"clusterNames": sorted({*left, target})}
    for weight in (placement.get("replicaScheduling") or {}).get("weights") or ():
        names = (weight.get("clusters") or {}).get("clusterNames")
        if names and source in names:
            weight["clusters"]["clusterNames"] = sorted({target if name == source else name for name in names})
    return wanted


def derive_policy(
    policy: Object | None, name: str, application: str, template: Object, clusters: Collection[str]
) -> Object:
    """Build a policy for one object that copies its current policy except for the clusters."""
    namespace = template["metadata"]["namespace"]
    source_spec = copy_object(policy["spec"]) if policy is not None else {}
    derived = pin(
        name, application, namespace, [selector_for(template)], clusters, int(source_spec.get("priority") or 0) + 1
    )
    placement = {k: v for k, v in (source_spec.get("placement") or {}).items() if k != "clusterAffinities"}
    placement["clusterAffinity"] = derived["spec"]["placement"]["clusterAffinity"]
    return {**derived, "spec": {**source_spec, **derived["spec"], "placement": placement}}


def probe_of(namespace: str, application: str) -> Object:
    """Build a throwaway ConfigMap whose placement shows whether a policy has taken effect."""
    metadata = {"name": f"{_PROBE}{application}", "namespace": namespace}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}


def is_probe(selector: Object) -> bool:
    """Return whether a selector is for a probe, which an interrupted migration can leave behind."""
    return selector["kind"] == "ConfigMap" and str(selector.get("name")).startswith(_PROBE)
