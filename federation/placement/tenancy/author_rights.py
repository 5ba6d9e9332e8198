"""
Limits a policy to the objects that its author may change. Pure.

The API server checks the author's permissions when a policy is written, and records the result in an annotation that
clients cannot set (federation.apiserver.admission.policy_authors).
"""

import json
from dataclasses import dataclass

from cluster.machinery.objects import Object, kind_name
from federation.api.refs import group_of
from federation.placement.tenancy.quota_shares import SCOPE

AUTHORIZED = "federation.hanse.io/authorized"
"""Policy annotation: `AuthorRights` as JSON."""
RBAC = "rbac.authorization.k8s.io"
EVERY_KIND = "*"
FOR_TENANT = "federation-for-tenant"
"""The field manager with which a controller writes a policy on behalf of a tenant, and so not as an administrator."""
UNDOING_DELETION = "federation-undo"
"""The field manager with which a controller creates a deleted object again. A policy keeps its author's rights."""


@dataclass(frozen=True, slots=True)
class AuthorRights:
    user: str = ""
    kinds: frozenset[str] | None = None
    """
    The kinds that the policy may affect: `Deployment.apps`, `ConfigMap`, `*.example.com` or `*`.

    None for a policy that was stored before authors were checked.
    """
    administrator: bool = True
    """Whether the author may write ClusterPropagationPolicies."""

    def text(self) -> str:
        fields = {"user": self.user, "kinds": sorted(self.kinds or ()), "administrator": self.administrator}
        return json.dumps(fields, separators=(",", ":"))

    def covers(self, template: Object, *, namespaced: bool, overrides: bool) -> bool:
        """Return whether a policy with these rights may affect an object that it selects."""
        group, kind = group_of(template.get("apiVersion") or ""), template.get("kind") or ""
        if self.kinds is not None:
            return not self.kinds.isdisjoint((EVERY_KIND, "*.*", f"*.{group}", kind_name(group, kind)))
        if not namespaced:
            return True
        # The author is unknown. The policy keeps its effect, but cannot grant permissions or change a newer quota.
        if group == RBAC:
            return not overrides
        annotations = (template.get("metadata") or {}).get("annotations") or {}
        return (group, kind) != ("", "ResourceQuota") or SCOPE not in annotations


UNCHECKED = AuthorRights()
_NO_RIGHTS = AuthorRights(kinds=frozenset(), administrator=False)


def rights_of(policy: Object) -> AuthorRights:
    """Return the rights recorded on a policy. An unreadable record grants nothing."""
    text = (policy["metadata"].get("annotations") or {}).get(AUTHORIZED)
    if text is None:
        return UNCHECKED
    try:
        parsed = json.loads(text)
        return AuthorRights(str(parsed["user"]), frozenset(parsed["kinds"]), parsed["administrator"] is True)
    except (ValueError, KeyError, TypeError, RecursionError):
        return _NO_RIGHTS
