"""Moves the members' shares of each federation-wide ResourceQuota to where Pods need them (see quota_shares.py)."""

from cluster.api import resources
from cluster.client.controller import Controller
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from federation.api.refs import Ref, placement_key, ref_of_template
from federation.controllers.member_sync.sources import Sources
from federation.placement.members import member_of
from federation.placement.tenancy.quota_demand import member_quotas
from federation.placement.tenancy.quota_shares import SHARES, amounts_of, is_federation_wide, next_shares, shares_text
from federation.placement.workloads import QUOTA

QUOTAS = resources.named("resourcequotas")
BATCH_SECONDS = 0.2


class QuotaShareController:
    """Call `run` in a task. The caller runs the sources."""

    def __init__(self, client: ApiClient, sources: Sources) -> None:
        self._client, self._sources = client, sources
        self._controller = Controller("share-quotas", self._reconcile, workers=2)
        changed = self._placement_changed
        sources.placements.add_handler(changed, lambda _, new: changed(new), changed)
        sources.clusters.add_handler(None, self._cluster_changed)
        sources.templates.listen(lambda ref, _: self._enqueue(ref.namespace) if ref[:2] == QUOTA else None)

    async def run(self) -> None:
        await self._sources.templates.wait_synced()
        await self._sources.placements.wait_synced()
        await self._sources.clusters.wait_synced()
        await self._controller.run()

    def _placement_changed(self, placement: Object) -> None:
        self._enqueue(placement["metadata"]["namespace"])

    def _cluster_changed(self, old: Object, new: Object) -> None:
        if (old.get("status") or {}).get("phase") != (new.get("status") or {}).get("phase"):
            self._enqueue("")

    def _enqueue(self, namespace: str) -> None:
        for quota in filter(is_federation_wide, self._sources.templates.list_kind(*QUOTA, namespace)):
            self._controller.queue.add_after(
                Key(quota["metadata"]["namespace"], quota["metadata"]["name"]), BATCH_SECONDS
            )

    async def _reconcile(self, key: Key) -> None:
        sources, ref = self._sources, Ref(*QUOTA, key.namespace, key.name)
        template, placement = sources.templates.get(ref), sources.placements.get(placement_key(ref))
        if template is None or placement is None or not is_federation_wide(template):
            return
        metadata = template["metadata"]
        if placement["spec"]["template"].get("uid") != metadata["uid"]:
            return
        others = (
            (other, other_placement)
            for other_placement in sources.placements.list(key.namespace)
            if (other := sources.templates.get(ref_of_template(other_placement))) is not None
        )
        # The Pods of an unreachable member are replaced elsewhere, so they stop counting, like those of a lost node.
        reachable = (member.name for member in map(member_of, sources.clusters.list()) if member.reachable)
        members = member_quotas(template, placement, others, reachable)
        if SHARES not in metadata["annotations"] and not any(member.is_confirmed for member in members.values()):
            return  # not applied yet, or a policy divides the quota in another way
        text = shares_text(next_shares(amounts_of(template["spec"].get("hard")), members))
        if members and text != metadata["annotations"].get(SHARES):
            change = {"resourceVersion": metadata["resourceVersion"], "annotations": {SHARES: text}}
            await self._client.patch(QUOTAS, key.name, {"metadata": change}, namespace=key.namespace)
