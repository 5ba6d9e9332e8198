"""
Makes `admin`, `edit` and `view` work at the federation: fills in aggregated ClusterRoles, and adds the federation's
namespaced kinds to the default ones. Members aggregate their own copies.
"""

import asyncio

from cluster.api import resources
from cluster.api.acme.kinds import certificates_in
from cluster.api.cluster_roles import aggregated_rules
from cluster.api.problems.kinds import CHECKS, PROBLEMS
from cluster.client.controller import Controller
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, key_of
from federation.api import resources as own
from federation.api.kinds import GROUP
from federation.caches.templates import MAX_BACKOFF
from federation.multicluster.kinds import EXPORTS

CLUSTER_ROLES = resources.named("clusterroles.rbac.authorization.k8s.io")
BINDINGS = resources.named("clusterrolebindings.rbac.authorization.k8s.io")
_POLICIES = (
    own.DATA_OPERATIONS,
    own.DNS_POLICIES,
    own.OVERRIDE_POLICIES,
    own.PROPAGATION_POLICIES,
    own.PROTECTED_APPLICATIONS,
    own.SCALING_SCHEDULES,
)
_READS = ["get", "list", "watch"]
_FOR_EVERYONE = "system:federation:view-problem-checks"
"""Without it, a tenant could not tell an empty list of problems from one that is not kept current."""
_BINDING = {
    "apiVersion": CLUSTER_ROLES.api_version,
    "kind": "ClusterRoleBinding",
    "metadata": {"name": _FOR_EVERYONE},
    "roleRef": {"apiGroup": CLUSTER_ROLES.group, "kind": "ClusterRole", "name": _FOR_EVERYONE},
    "subjects": [{"apiGroup": CLUSTER_ROLES.group, "kind": "Group", "name": "system:authenticated"}],
}
_RULES = {
    "view": (_READS, (*_POLICIES, own.DNS_RECORD_SETS, own.PLACEMENTS, certificates_in(GROUP))),
    "edit": (["create", "delete", "deletecollection", "patch", "update"], _POLICIES),
}
DEFAULT_ROLES: dict[str, Object] = {
    f"system:federation:aggregate-to-{role}": {
        "labels": {f"rbac.authorization.k8s.io/aggregate-to-{role}": "true"},
        "rules": [
            {"apiGroups": [GROUP], "resources": [kind.plural for kind in kinds], "verbs": verbs},
            {"apiGroups": [EXPORTS.group], "resources": [EXPORTS.plural], "verbs": verbs},
        ],
    }
    for role, (verbs, kinds) in _RULES.items()
} | {
    name: {"labels": labels, "rules": [{"apiGroups": [kind.group], "resources": [kind.plural], "verbs": _READS}]}
    for name, kind, labels in (
        ("system:federation:view-problems", PROBLEMS, {"rbac.authorization.k8s.io/aggregate-to-view": "true"}),
        (_FOR_EVERYONE, CHECKS, {}),
    )
}
AUTOUPDATE = "rbac.authorization.kubernetes.io/autoupdate"
"""Annotation that, set to "false", lets an administrator change a default role."""


class DefaultRoles:
    """Call `run` in a task."""

    def __init__(self, client: ApiClient) -> None:
        self._client = client
        self._roles = Informer(client, CLUSTER_ROLES, last_backoff=MAX_BACKOFF)
        self._controller = Controller("default-roles", self._reconcile, workers=1)
        self._roles.add_handler(self._changed, lambda _, new: self._changed(new), self._changed)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._roles.run(), name="cluster roles")
            await self._roles.wait_synced()
            await self._controller.run()

    def _changed(self, _: Object) -> None:
        for name in DEFAULT_ROLES:
            self._controller.queue.add(Key("", name))
        for role in self._roles.list():
            if role.get("aggregationRule"):
                self._controller.queue.add(key_of(role))

    async def _reconcile(self, key: Key) -> None:
        role = self._roles.get(key) or {"metadata": {}}
        metadata: Object = {"name": key.name}
        if key.name in DEFAULT_ROLES and (role["metadata"].get("annotations") or {}).get(AUTOUPDATE) != "false":
            metadata["labels"], rules = DEFAULT_ROLES[key.name]["labels"], DEFAULT_ROLES[key.name]["rules"]
        elif role.get("aggregationRule"):
            rules = aggregated_rules(role, self._roles.list())
        else:
            return
        if rules != (role.get("rules") or []):
            if key.name == _FOR_EVERYONE:
                await self._client.apply(BINDINGS, _BINDING, field_manager="federation-roles")
            applied = {"apiVersion": CLUSTER_ROLES.api_version, "kind": "ClusterRole", "metadata": metadata}
            await self._client.apply(CLUSTER_ROLES, {**applied, "rules": rules}, field_manager="federation-roles")
