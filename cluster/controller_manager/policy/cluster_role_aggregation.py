"""
Fill in the rules of aggregated ClusterRoles.

Source: kube-controller-manager, pkg/controller/clusterroleaggregation.
"""

from cluster.api import resources
from cluster.api.cluster_roles import aggregated_rules
from cluster.client.controller import Controller
from cluster.controller_manager.context import Context
from cluster.machinery.objects import Key, Object, key_of

CLUSTER_ROLES = resources.named("clusterroles.rbac.authorization.k8s.io")


class ClusterRoleAggregationController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._roles = context.informers.of(CLUSTER_ROLES)
        self.controller = Controller("clusterrole-aggregation", self.reconcile, workers=1)
        self._roles.add_handler(self._on_role_change, lambda _, new: self._on_role_change(new), self._on_role_change)

    def _on_role_change(self, _: Object) -> None:
        for role in self._roles.list():
            if role.get("aggregationRule"):
                self.controller.queue.add(key_of(role))

    async def run(self) -> None:
        await self.controller.run()

    async def reconcile(self, key: Key) -> None:
        role = self._roles.get(key)
        if role is None or not role.get("aggregationRule"):
            return
        rules = aggregated_rules(role, self._roles.list())
        if rules == (role.get("rules") or []):
            return
        applied = {
            "apiVersion": CLUSTER_ROLES.api_version,
            "kind": CLUSTER_ROLES.kind,
            "metadata": {"name": key.name},
            "rules": rules,
        }
        await self._client.apply(CLUSTER_ROLES, applied, field_manager="clusterrole-aggregation-controller")
