"""
Authorizes the agents of pull-mode members, like the Node authorizer does for kubelets.

An agent may read templates, Placements and policies, and only the Secrets placed on its cluster. It may write its
heartbeat and the status of its Cluster and of Placements (`member_restriction` checks the content). Bootstrap tokens
and agents with expired certificates may only request a certificate. RBAC cannot grant any of them more.
"""

from cluster.api import resources
from cluster.apiserver.metrics_api import kinds as metrics
from cluster.apiserver.requests import Attributes, Decision, ObjectReader, UserInfo
from cluster.machinery.field_selectors import FieldSelector
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest
from federation.api.kinds import CLUSTER_VERSION, GROUP, SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS, PLACEMENTS, placement_name
from federation.apiserver.views.serving import VIEWS
from federation.membership import agents
from federation.placement.rollout.release import is_released_snapshot
from federation.placement.rollout.revisions import snapshot_source

_READ = frozenset({"get", "list", "watch"})
_WRITE_STATUS = frozenset({"get", "update", "patch"})
_REQUEST_VERBS = frozenset({"create", "get"})
_BASIC = frozenset({"authorization.k8s.io", "authentication.k8s.io"})
_CLUSTER_GROUP = CLUSTER_VERSION.partition("/")[0]
_HIDDEN = frozenset(
    {
        ("coordination.k8s.io", "leases"),
        ("certificates.k8s.io", "certificatesigningrequests"),
        (GROUP, "dnsrecordsets"),
    }
)
"""Kinds, other than views, that are not templates."""
_VIEWED = VIEWS | metrics.VIEWS
_SYSTEM_NAMESPACES = frozenset({"kube-system", "kube-node-lease"})


class MemberAuthorizer:
    """Implements `cluster.apiserver.authorization.authorizer.UserAuthorizer` and `Revoking`."""

    def __init__(self, reader: ObjectReader) -> None:
        self._reader = reader

    def handles(self, user: UserInfo) -> bool:
        groups = user.groups
        return agents.GROUP in groups or agents.BOOTSTRAPPERS in groups or agents.RETURNING in groups

    async def authorize(self, attributes: Attributes) -> Decision:
        return self.decide(attributes)

    def decide(self, attributes: Attributes) -> Decision:
        a = attributes
        if a.verb.startswith("impersonate"):
            return _deny("an agent may not impersonate")
        if not a.is_resource or a.group in _BASIC:
            return Decision(False)  # discovery and self-reviews are left to RBAC, as for any user
        if a.group == "certificates.k8s.io" and a.resource == "certificatesigningrequests" and not a.subresource:
            return (
                Decision(True) if a.verb in _REQUEST_VERBS else _deny("an agent may only request its own certificate")
            )
        if agents.GROUP not in a.user.groups:
            return _deny("a bootstrap token may only request a certificate")
        name = agents.cluster_of(a.user.name, a.user.groups)
        cluster = self._reader.get(CLUSTERS, "", name) if name else None
        if name is None or cluster is None or cluster["metadata"].get("uid") != agents.uid_of(a.user.groups):
            return _deny(f"{a.user.name} is not a current member")
        return self._decide(name, a)

    def _decide(self, cluster: str, a: Attributes) -> Decision:
        match (a.group, a.resource, a.subresource):
            case ("coordination.k8s.io", "leases", ""):
                own = a.namespace == SYSTEM_NAMESPACE and a.name in ("", agents.lease_name(cluster))
                named = a.verb == "create" or (a.name and a.verb in {*_WRITE_STATUS, "delete"})
                return (
                    Decision(True) if own and named else _deny(f"the only Lease of cluster {cluster} is its heartbeat")
                )
            case (group, "clusters", "status") if group == _CLUSTER_GROUP:
                is_own = a.name == cluster and a.verb in _WRITE_STATUS
                return Decision(True) if is_own else _deny(f"cluster {cluster} may only write its own status")
            case (group, "clusters", "tunnel") if group == _CLUSTER_GROUP:
                is_own = a.name == cluster and a.verb == "get"
                return Decision(True) if is_own else _deny(f"cluster {cluster} may only open its own tunnel")
            case (group, "clusters", "") if group == _CLUSTER_GROUP and a.verb == "patch":
                return Decision(True) if a.name == cluster else _deny(f"cluster {cluster} is not {a.name}")
            case (group, "placements" | "clusterplacements", "status") if group == GROUP:
                return (
                    Decision(True)
                    if a.verb in _WRITE_STATUS
                    else _deny("a Placement's status may only be read or updated")
                )
            case ("", "secrets", ""):
                return self._secret(cluster, a)
            case _:
                return self._template(a)

    def _template(self, a: Attributes) -> Decision:
        kind = (a.group, a.resource)
        if a.verb not in _READ or a.subresource or kind in _VIEWED or kind in _HIDDEN:
            return _deny("an agent may only read templates, placements and policies")
        if a.namespace and (a.namespace == SYSTEM_NAMESPACE or a.namespace in _SYSTEM_NAMESPACES):
            return _deny(f"namespace {a.namespace} is not propagated to members")
        return Decision(True)

    def _secret(self, cluster: str, a: Attributes) -> Decision:
        name = a.name or _selected_name(a.field_selector)
        if a.verb not in _READ or not a.namespace or not name:
            return _deny("an agent may only read Secrets by name")
        placement = self._reader.get(PLACEMENTS, a.namespace, placement_name("", "Secret", name))
        secret = self._reader.get(resources.SECRETS, a.namespace, name)
        if secret is not None and (source := snapshot_source(secret)):
            staged = self._reader.get(PLACEMENTS, a.namespace, placement_name("", "Secret", source))
            if staged is not None and is_released_snapshot(staged["spec"], cluster, name):
                return Decision(True)
        if placement is None or secret is None or not _is_placed_on_cluster(placement, secret, name, cluster):
            return _deny(f"no Placement sends this Secret to cluster {cluster}")
        return Decision(True)


def _is_placed_on_cluster(placement: Object, secret: Object, name: str, cluster: str) -> bool:
    spec = placement["spec"]
    template = spec.get("template") or {}
    # A Secret recreated under the same name needs a new placement decision.
    if template.get("name") != name or template.get("uid", secret["metadata"]["uid"]) != secret["metadata"]["uid"]:
        return False
    assigned = (*(spec.get("clusters") or ()), *(spec.get("evicting") or ()))
    return any(entry["name"] == cluster for entry in assigned)


def _selected_name(field_selector: str) -> str:
    """Return the single name that a field selector matches, or an empty string if it can match more."""
    try:
        return FieldSelector.parse(field_selector).exact("metadata.name") or ""
    except BadRequest:
        return ""


def _deny(reason: str) -> Decision:
    return Decision(False, reason, denied=True)
