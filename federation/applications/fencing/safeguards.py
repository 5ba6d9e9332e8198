"""Runs a guard for each application that fails over with its data, and writes their grants to the Clusters."""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.leases.timers import Timers
from cluster.machinery.objects import Key, Object, name_of
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from cluster.process.supervision import restart_on_error
from federation.api.records.state import DataState
from federation.api.refs import placement_key, ref_of_template
from federation.api.resources import CLUSTERS
from federation.applications.decisions.evidence import Evidence
from federation.applications.decisions.gate import Replacement
from federation.applications.fencing.application import followed_schedule
from federation.applications.fencing.caches import Caches, schedule_ref
from federation.applications.fencing.grants import ClusterVersion, Grant, term_prefix
from federation.applications.fencing.guard import ApplicationGuard
from federation.applications.fencing.lease_state import LeaseState, new_term
from federation.membership.health import READY
from federation.placement.assignments import cluster_assignment, tombstones_of

log = logging.getLogger(__name__)

POLL_SECONDS = 1.0
_INDEX = "has-data"


class Safeguards:
    """
    Call `run` in a task. The caller runs the informers.

    Args:
        state_of: returns the state of a BackupSchedule's data.
        lease_of: returns the lease that the policy of a BackupSchedule asks for, or None without fencing.
        replacement: returns what the unfinished operation on a schedule's data is about to do.
        target_of: returns the cluster that this operation has chosen, if any.
        changed: is called for a schedule when the evidence about it changes.
        started: is set once these functions know all policies and operations.
    """

    def __init__(
        self,
        client: ApiClient,
        caches: Caches,
        *,
        state_of: Callable[[Key], DataState],
        lease_of: Callable[[Key], Timers | None],
        replacement: Callable[[Key], Replacement],
        target_of: Callable[[Key], str],
        changed: Callable[[Key], None],
        started: asyncio.Event,
    ) -> None:
        self._client, self._caches, self._started, self._state_of = client, caches, started, state_of
        self._lease_of, self._replacement, self._changed = lease_of, replacement, changed
        self._target_of = target_of
        self._early: dict[tuple[Key, str], Grant] = {}
        """The grants of the targets of operations. The guard that begins with the switch continues their terms."""
        self._guards: dict[Key, tuple[ApplicationGuard, asyncio.Task[None]]] = {}
        self._evidence: dict[Key, Evidence] = {}
        self._has_data = asyncio.Event()
        self._members: dict[str, ClusterVersion] = {}
        caches.clusters.add_handler(self._record_cluster, lambda _, new: self._record_cluster(new), self._forget)
        caches.placements.add_index(_INDEX, lambda placement: ["true"] if "data" in placement["spec"] else [])
        caches.placements.add_handler(self._placed, lambda _, new: self._placed(new))

    def _record_cluster(self, cluster: Object) -> None:
        self._members[name_of(cluster)] = ClusterVersion(cluster, self._members.get(name_of(cluster)), monotonic())

    def _forget(self, cluster: Object) -> None:
        self._members.pop(name_of(cluster), None)

    def _placed(self, placement: Object) -> None:
        if "data" in placement["spec"]:
            self._has_data.set()

    def evidence(self, schedule: Key) -> Evidence:
        """Return what is known about the cluster that has the schedule's data, and about its successor."""
        target, grant = self._early_grant(schedule) or ("", None)
        member, evidence = self._members.get(target), self._evidence_of_guard(schedule)
        is_late = (
            grant is not None and member is not None and member.phase == READY and grant.term not in member.reports
        )
        return replace(evidence, target_lacks_fence=True) if is_late else evidence

    def _evidence_of_guard(self, schedule: Key) -> Evidence:
        if not (cluster := self._state_of(schedule).cluster):
            return Evidence()
        if schedule not in self._evidence or (guard := self._guards[schedule][0]).cluster != cluster:
            unknown = f"the federation is checking the application in {cluster}"
            return Evidence(answers=unknown, not_fenced=unknown)
        return guard.evidence()

    async def run(self) -> None:
        """Run until cancelled."""
        await self._caches.wait_synced()
        await self._started.wait()
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._has_data.clear()
                grants = self._update_guards(tasks)
                wanted = [(each, self._releases(each) | grants.get(name, {})) for name, each in self._members.items()]
                stored = [await self._store(member, own) for member, own in wanted]
                has_data = self._caches.placements.by_index(_INDEX, "true")
                if all(stored) and not (has_data or any(own for _, own in wanted)):
                    await self._has_data.wait()
                else:
                    await asyncio.sleep(POLL_SECONDS)

    def _update_guards(self, tasks: asyncio.TaskGroup) -> dict[str, dict[Key, Grant]]:
        grants: dict[str, dict[Key, Grant]] = {}
        guards, evidence, early = {}, {}, {}
        for placement in self._caches.placements.by_index(_INDEX, "true"):
            key = Key((ref := ref_of_template(placement)).namespace, ref.name)
            if found := self._early_grant(key):
                early[key, found[0]] = grants.setdefault(found[0], {})[key] = found[1]
            if not (cluster := self._state_of(key).cluster) or (schedule := self._caches.template(ref)) is None:
                continue
            if key in self._guards and self._guards[key][0].cluster == cluster:
                guard, _ = guards[key] = self._guards.pop(key)
            else:
                lease = LeaseState(self._caches, key, cluster, partial(self._state_of, key))
                guard = ApplicationGuard(self._client, self._caches, lease, partial(self._replacement, key))
                guards[key] = guard, tasks.create_task(restart_on_error(f"fencing of {key}", guard.run))
            grant = guard.update_grant(schedule, self._members.get(cluster), self._lease_of(key))
            grants.setdefault(cluster, {})[key], evidence[key] = grant, guard.evidence()
        for _, task in self._guards.values():
            task.cancel()
        before, self._guards, self._evidence, self._early = self._evidence, guards, evidence, early
        for key in (key for key in evidence if evidence[key] != before.get(key)):
            self._changed(key)
        return grants

    def _early_grant(self, key: Key) -> tuple[str, Grant] | None:
        """
        Return the target of the unfinished operation with a grant, so that it has a lease before it has any Pod.

        A cluster that may have Pods already gets none. A replica must not depend on an operation that can be canceled,
        and the Pods that a failover has left behind must not start again. Their old fence also holds the new Pods.
        """
        state, target = self._state_of(key), self._target_of(key)
        if target in ("", state.cluster) or (lease := self._lease_of(key)) is None:
            return None
        if grant := self._early.get((key, target)):
            return target, grant
        member, schedule = self._members.get(target), self._caches.template(schedule_ref(key))
        if member is None or schedule is None:
            return None
        prefix, placements = term_prefix(schedule), self._caches.placements.list(key.namespace)
        own = (each for each in placements if followed_schedule(each) == key.name)
        may_have_pods = any(cluster_assignment(each, target).assignment or tombstones_of(each, target) for each in own)
        if may_have_pods or any(term.startswith(prefix) for term in member.reports):
            return None
        source = self._members.get(state.cluster)
        region = source.grants[key].region if source and key in source.grants else ""
        return target, Grant(*key, term=new_term(prefix, lease), region=region)

    def _releases(self, member: ClusterVersion) -> dict[Key, Grant]:
        """
        Return a grant without a term, which removes the fence, for each application that is no longer protected.

        A cluster whose grant ends because the data is elsewhere gets none, and so keeps its fence.
        """
        releases = {}
        for key, grant in member.grants.items():
            placement = self._caches.placements.get(placement_key(schedule_ref(key)))
            has_data = placement is not None and "data" in placement["spec"]
            term = grant.term or grant.released
            if term in member.reports and not (has_data and self._caches.template(schedule_ref(key))):
                releases[key] = Grant(*key, released=term)
        return releases

    async def _store(self, member: ClusterVersion, grants: dict[Key, Grant]) -> bool:
        """Write the grants unless they are stored, and return whether they were. No write overtakes a later one."""
        if grants == member.grants:
            return True
        cluster = member.cluster
        change = {
            "metadata": {"resourceVersion": cluster["metadata"]["resourceVersion"]},
            "status": {"applications": [grants[key].as_json() for key in sorted(grants)] or None},
        }
        try:
            with contextlib.suppress(Conflict, NotFound):
                await self._client.patch(CLUSTERS, name_of(cluster), change, subresource="status")
        except ApiError as error:
            log.warning("cannot record the applications of cluster %s: %s", name_of(cluster), error)
        return False
