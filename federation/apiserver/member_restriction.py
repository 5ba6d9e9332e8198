"""
Admission plugin that restricts the content of an agent's writes to its own cluster.

It complements member_authorizer, which checks only names. An agent may write its own entry in a Placement's status and
the facts in its Cluster's status. The phase and conditions are set by the federation.
"""

from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, metadata_of, refuse
from cluster.clock import utc_now
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.timestamps import format_time
from federation.controllers.member_sync.deletion_brake import CONFIRM
from federation.membership import agents
from federation.placement.assignments import clusters_of

OWN_FIELDS = frozenset(
    {"kubernetesVersion", "region", "zones", "nodes", "resources", "apis", "shortages", "sightings", "agentConditions"}
    | {"syncSequence", "nodeGroups", "nodePools", "fences", "confirmation", "maintenance", "upstream", "caBundle"}
    | {"hanseVersion", "problems"}
)
"""The fields of Cluster.status that an agent may write."""
_COMPUTED_FIELDS = frozenset({"clusters", "conditions", "observedGeneration"})


class MemberRestriction(Plugin):
    name = "MemberRestriction"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset(
        {
            "clusters.federation",
            "placements.federation.hanse.io",
            "clusterplacements.federation.hanse.io",
            "leases.coordination.k8s.io",
            "certificatesigningrequests.certificates.k8s.io",
        }
    )

    async def mutate(self, request: AdmissionRequest) -> None:
        """Recompute a Placement's aggregate status from the per-cluster entries."""
        if not request.resource.plural.endswith("placements") or request.subresource != "status":
            return
        if agents.GROUP not in request.user.groups or request.obj is None:
            return
        # imported late; only needed with agents
        from federation.controllers.member_sync.status_reporter import status_with

        new_status, old = request.obj.get("status"), _status(request.old)
        if not isinstance(new_status, dict):
            return
        requested = {**request.obj, "status": {**new_status, "conditions": old.get("conditions") or []}}
        try:
            computed = status_with(requested, {}, format_time(utc_now()))
            kept = {entry["name"] for entry in computed["clusters"]}
            before = {entry["name"] for entry in old.get("clusters") or ()}
            # Drop entries of clusters that are no longer referenced. New entries are checked by `validate`.
            clusters = [
                entry
                for entry in new_status.get("clusters") or ()
                if entry["name"] in kept or entry["name"] not in before
            ]
            request.obj["status"] = {**computed, "clusters": clusters}
        except (KeyError, TypeError, AttributeError):
            return  # validation reports the malformed entry

    async def validate(self, request: AdmissionRequest) -> None:
        groups = request.user.groups
        if request.resource.plural == "certificatesigningrequests":
            asks = agents.BOOTSTRAPPERS in groups or agents.RETURNING in groups or agents.GROUP in groups
            if asks and spec_of(request.obj).get("signerName") != agents.SIGNER:
                raise refuse(request, f"member agents must use the signer {agents.SIGNER}")
            return
        if agents.GROUP not in groups:
            return
        cluster = agents.cluster_of(request.user.name, groups)
        if cluster is None:
            raise refuse(request, f"cannot determine the member cluster of {request.user.name}")
        if request.resource.plural == "leases":
            _lease(request, cluster)
            return
        if request.resource.plural == "clusters" and not request.subresource:
            _confirmation_used(request, cluster)
            return
        if request.subresource != "status" or request.old is None:
            raise refuse(request, f"cluster {cluster} may only write status")
        if request.resource.plural == "clusters":
            _check_cluster_update(request, cluster)
        else:
            _check_placement_update(request, cluster)


def _lease(request: AdmissionRequest, cluster: str) -> None:
    name = request.name or metadata_of(request).get("name")
    if name != agents.lease_name(cluster):
        raise refuse(request, f"the only Lease of cluster {cluster} is {agents.lease_name(cluster)}")
    if (metadata_of(request).get("labels") or {}).get(agents.HEARTBEAT) != cluster:
        raise refuse(request, f"a heartbeat must have the label {agents.HEARTBEAT}={cluster}")


def _confirmation_used(request: AdmissionRequest, cluster: str) -> None:
    """Allow an agent to remove the deletion confirmation from its Cluster, and no other change."""

    def rest(obj: Object | None) -> Object:
        stripped = copy_object(obj or {})
        metadata = stripped.get("metadata") or {}
        annotations = {key: value for key, value in (metadata.pop("annotations", None) or {}).items() if key != CONFIRM}
        for written_by_servers in ("managedFields", "resourceVersion", "generation"):
            metadata.pop(written_by_servers, None)
        return {**stripped, "annotations": annotations}

    kept = CONFIRM in (metadata_of(request).get("annotations") or {})
    if request.name != cluster or request.old is None or kept or not json_equal(rest(request.obj), rest(request.old)):
        raise refuse(request, f"cluster {cluster} may only remove {CONFIRM} from its own Cluster")


def _check_cluster_update(request: AdmissionRequest, cluster: str) -> None:
    if request.name != cluster:
        raise refuse(request, f"cluster {cluster} may only write its own status")
    old, new = _status(request.old), _status(request.obj)
    changed = {key for key in old.keys() | new.keys() if old.get(key) != new.get(key)}
    if foreign := sorted(changed - OWN_FIELDS):
        raise refuse(request, f"only the federation may write status.{foreign[0]}")


def _check_placement_update(request: AdmissionRequest, cluster: str) -> None:
    def rest(status: Object) -> Object:
        return {key: value for key, value in status.items() if key not in _COMPUTED_FIELDS}

    def others(status: Object) -> Object:
        return {entry["name"]: entry for entry in status.get("clusters") or () if entry["name"] != cluster}

    old, new = _status(request.old), _status(request.obj)
    before, after = others(old), others(new)
    # Any writer may drop the entries of clusters that the Placement no longer references.
    kept = {name: entry for name, entry in before.items() if name in after}
    named = clusters_of(request.old) if request.old is not None else set()
    if not json_equal(rest(old), rest(new)) or not json_equal(after, kept) or (before.keys() - after.keys()) & named:
        raise refuse(request, f"cluster {cluster} may only report its own entry")


def _status(obj: Object | None) -> Object:
    return (obj or {}).get("status") or {}
