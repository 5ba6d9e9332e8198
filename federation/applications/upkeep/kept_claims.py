"""Marks the claims that have writes which the application lacks, and tidies the clusters that it has left."""

import asyncio
from collections.abc import Collection, Iterable

from cluster.api.resources import PODS
from cluster.client.rest import delete_if_present
from cluster.data.applications.inventory import Inventory, InventoryReader
from cluster.data.applications.operated_claims import is_operated_by
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import name_of
from federation.api.records.state import DataState
from federation.api.refs import Ref
from federation.applications.decisions.pacing import shared_pause
from federation.applications.decisions.situation import Checks, Kept, Situation
from federation.applications.members.access import READ_TIMEOUT
from federation.applications.members.restores import MemberRestores
from federation.applications.members.site import Site
from federation.applications.members.workloads import Workloads
from federation.applications.upkeep.drills import delete_drill
from federation.applications.upkeep.job import CLAIMS_SECONDS, STANDBY_SECONDS, TICK, Job
from federation.membership.retention.marks import is_retained
from federation.membership.retention.unmerged import is_unmerged, is_unmerged_for, mark_unmerged, unmerged_since
from federation.placement.volumes.patterns import matches

_MAX_CLAIMS = 500
"""So many names of one member fit into the Placement."""


class MarkKeptClaims(Job):
    """Reads every selected cluster, also one without an entry, because marks outlast the federation's record."""

    _has_no_drill = False

    @property
    def takes_turns(self) -> bool:
        return True

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        unsettled = {entry.cluster for entry in state.unmerged if not entry.until}
        former = {*situation.selected, *(entry.cluster for entry in state.unmerged)}
        # Before its first copy of a new origin, a warm standby sets aside what the application lacks of its last one.
        warm = state.standby.cluster if state.standby and state.standby.time else ""
        return [(name, (state.origin, name in unsettled, name == warm)) for name in sorted(former)]

    async def run(self, state: DataState, situation: Situation) -> float:
        entry = next((entry for entry in state.unmerged if entry.cluster == self.cluster), None)
        is_open, is_unused, has_dead_nodes = entry is not None and not entry.until, True, False
        self.is_routine &= not is_open
        async with asyncio.timeout(READ_TIMEOUT):
            marked = await self._mark_unmerged(state, situation, entry.since if entry else "", is_open=is_open)
            if is_open or (state.restored and state.restored.previous_cluster == self.cluster != state.cluster):
                inventory = await InventoryReader(self.key.namespace).read(
                    self.member, situation.declared.owners, lambda claim: name_of(claim) in marked
                )
                is_unused, has_dead_nodes = _is_unused(inventory, marked), bool(inventory.dead_nodes)
                if self._is_only_standby():
                    await self._delete_pods_of_dead_nodes(inventory)
                    if is_open:  # a later Pod may be a tool with which a person reads the old claims
                        site = Site(self.cluster, self.key.namespace, lambda _: self.member)
                        await site.delete_spawned_pods(Workloads((), inventory.pods), marked)
            if self._is_only_standby():  # a restored store has forgotten the restores that it ordered
                schedule = Ref(SCHEDULES.group, SCHEDULES.kind, *self.key)
                await MemberRestores(self.member).end(schedule, is_abandoned=True)
            await self._delete_forgotten_drill(state)
        self.checks.kept[self.cluster] = Kept(
            origin=state.origin, claims=tuple(marked), times=marked, is_unused=is_unused, is_complete=is_open
        )
        if is_open and not has_dead_nodes:
            return max(TICK, shared_pause(len(self.data.schedules())))
        return CLAIMS_SECONDS if entry or self.cluster == state.cluster else STANDBY_SECONDS

    async def _mark_unmerged(
        self, state: DataState, situation: Situation, since: str, *, is_open: bool
    ) -> dict[str, str]:
        """Mark the claims that have writes which the application lacks, and return the time in each claim's mark."""
        marked, is_target = {}, self.cluster in (state.cluster, state.restore.cluster if state.restore else "")
        patterns = state.claims or (*state.found_claims, *(state.backup.claims if state.backup else ()))
        for claim in await list_all(self.member, CLAIMS, self.key.namespace):
            name = name_of(claim)
            is_own = matches(name, patterns) or (not patterns and is_retained(claim))
            is_own = is_own or is_operated_by(claim, situation.declared.operated)  # it may have another name by now
            is_set_aside = matches(name.partition("-before-")[0], patterns) or not patterns
            if claim["metadata"].get("deletionTimestamp") or (is_own and self.cluster == state.cluster and patterns):
                continue
            has_writes = is_own and is_open and not is_target and bool(claim["spec"].get("volumeName"))
            if (is_unmerged(claim) and is_set_aside) or is_unmerged_for(claim, self.key.name) or has_writes:
                await mark_unmerged(self.member, claim, self.key.name, since)
                marked[name] = unmerged_since(claim) if is_unmerged(claim) else since
        return dict(sorted(marked.items())[:_MAX_CLAIMS])

    async def _delete_pods_of_dead_nodes(self, inventory: Inventory) -> None:
        """Remove the terminating Pods whose end no kubelet confirms. They would keep their claims from a restore."""
        for pod in inventory.pods:
            if pod["metadata"].get("deletionTimestamp") and pod["spec"].get("nodeName") in inventory.dead_nodes:
                await delete_if_present(self.member, PODS, pod, gracePeriodSeconds=0)

    async def _delete_forgotten_drill(self, state: DataState) -> None:
        """Delete a Drill that an earlier federation has created, or this one before its store was restored."""
        is_known = self._has_no_drill or any(entry.cluster == self.cluster for entry in state.drills)
        if not is_known and not self.tools.members.why_read_only(self.cluster):
            await delete_drill(self.member, self.key)
            self._has_no_drill = True

    def _is_only_standby(self) -> bool:
        state = self.data.state_of(self.key)
        if state is None or self.tools.members.why_read_only(self.cluster):
            return False
        situation = self.data.situation(self.key)
        return state.cluster not in ("", self.cluster) and not (state.is_busy or situation is None or situation.acting)

    def forget(self, checks: Checks) -> None:
        checks.kept.pop(self.cluster, None)


def _is_unused(inventory: Inventory, names: Collection[str]) -> bool:
    """Return whether nothing can write to the claims. A node that is not ready may only be cut off."""
    claims = (claim for name, claim in inventory.claims.items() if name in names)
    return not any(claim.pods or inventory.dead_nodes.get(claim.node) for claim in claims)
