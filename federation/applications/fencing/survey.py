"""The work on a member's fences that takes requests for each application. No confirmation waits for it."""

from collections.abc import Mapping

from msgspec.structs import replace

from cluster.api import resources
from cluster.api.quota import is_terminal
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.applications.workloads import mounted_claims
from cluster.data.applications.writers import is_spawned
from cluster.data.leases.fences import Fence, Witness
from cluster.data.leases.witness import signed
from cluster.data.repositories.bucket import BucketError
from cluster.data.waiting import for_each
from cluster.machinery.objects import Key, Object, is_ready
from federation.api.refs import placement_key, ref_of_template
from federation.applications.fencing.application import pod_selector
from federation.applications.fencing.caches import Caches, schedule_ref
from federation.applications.fencing.grants import MAX_MESSAGE, FenceReport, Grant, report_on, with_nodes
from federation.placement.assignments import cluster_assignment, tombstones_of
from federation.placement.volumes.patterns import is_opaque, owner_of

SURVEY_SECONDS = 15.0
"""Seconds between lists of the Nodes, and between reads of the keys."""
LEFTOVER_SECONDS = 3.0
"""The same while a fence has no grant, or cannot be signed."""


def _signed_part(fence: Fence) -> tuple[object, ...]:
    return fence.term, fence.region, fence.repository, fence.secret_name


def _is_spawned_writer(pod: Object) -> bool:
    return is_spawned(pod) and bool(mounted_claims(pod)) and not is_terminal(pod)


class FenceSurvey:
    """Each round of confirmations tells it what is missing, and takes what `run` has found."""

    def __init__(self, name: str, member: ApiClient, caches: Caches) -> None:
        self._name, self._member, self._caches = name, member, caches
        self._present: Mapping[Key, Fence] = {}
        self._terms: set[str] = set()
        """Those that are granted."""
        self._unsigned: dict[Key, Fence] = {}
        self._missing: dict[Key, Fence] = {}
        """What the current round has found to be unsigned."""
        self._witnesses: dict[tuple[object, ...], Witness] = {}
        """Each is used once, because the stand-in may have newer keys later."""
        self._signing_errors: dict[str, str] = {}
        self._with_nodes: dict[str, Fence] = {}
        """By term, the fence with what the last list of the Nodes has shown."""
        self._unneeded: set[str] = set()
        self._reports: dict[str, FenceReport] = {}
        self._ran = self._signed = -SURVEY_SECONDS

    @property
    def is_signing(self) -> bool:
        return any(fence.term not in self._signing_errors for fence in self._unsigned.values())

    def begin_round(self, grants: Mapping[Key, Grant]) -> None:
        self._terms, self._missing = {grant.term for grant in grants.values()}, {}

    def is_needed(self, fence: Fence) -> bool:
        """Return whether a fence without a grant stays, unconfirmed, because the application's objects still do."""
        return fence.term not in self._unneeded

    def completed(self, new: Fence, old: Fence | None) -> Fence | None:
        """Return the fence with its nodes and URLs, or None if those are not signed yet."""
        if listed := self._with_nodes.get(new.term):
            new = replace(new, nodes=listed.nodes)
        if (witness := self._witnesses.get(_signed_part(new))) is not None:
            return replace(new, witness=witness)
        if old is not None and _signed_part(old) == _signed_part(new):
            return new
        self._missing[new.key] = new
        return None

    def end_round(self, present: Mapping[Key, Fence], stored: Mapping[str, FenceReport]) -> bool:
        """Take the fences that the member has now, and return whether `run` is due."""
        self._present, self._unsigned = present, self._missing
        for fence in present.values():
            if self._witnesses.get(_signed_part(fence)) == fence.witness:
                del self._witnesses[_signed_part(fence)]
        terms = {fence.term for fence in present.values()}
        has_problem = any(stored[term].problem for term in terms & self._terms & stored.keys())
        if self.is_signing or has_problem or stored.keys() != terms | self._signing_errors.keys():
            return True
        seconds = LEFTOVER_SECONDS if self._unsigned or terms - self._terms else SURVEY_SECONDS
        return bool(terms or self._unsigned) and monotonic() >= self._ran + seconds

    async def run(self) -> list[FenceReport]:
        """Return the entries of `status.fences`. Raises ApiError."""
        began, present, terms = monotonic(), list(self._present.values()), self._terms
        granted = [fence for fence in present if fence.term in terms and fence.key not in self._unsigned]
        is_regular = began >= self._signed + SURVEY_SECONDS
        await for_each([*self._unsigned.values(), *(granted if is_regular else ())], self._sign)
        leftovers = [fence for fence in present if fence.term not in terms]
        used = await for_each(leftovers, self._is_used)
        self._unneeded = {fence.term for fence, is_used in zip(leftovers, used, strict=True) if not is_used}
        nodes = (await self._member.list(resources.NODES))["items"] if present else []
        reports = await for_each(present, lambda fence: self._report_on(fence, nodes))
        self._reports = {report.term: report for report in reports}
        self._with_nodes = {fence.term: with_nodes(fence, nodes) for fence in present if fence.term in terms}
        self._witnesses = {part: witness for part, witness in self._witnesses.items() if part[0] in terms}
        errors = self._signing_errors = {term: error for term, error in self._signing_errors.items() if term in terms}
        self._ran, self._signed = began, began if is_regular else self._signed
        entries = {term: FenceReport(term, error) for term, error in errors.items()}
        entries |= {each.term: replace(each, warning=errors.get(each.term) or each.warning) for each in reports}
        return [entries[term] for term in sorted(entries)]

    async def _sign(self, fence: Fence) -> None:
        try:
            self._witnesses[_signed_part(fence)] = (await signed(self._member, fence)).witness
        except BucketError as error:
            self._signing_errors[fence.term] = str(error)[:MAX_MESSAGE]
        else:
            self._signing_errors.pop(fence.term, None)

    async def _pods(self, fence: Fence) -> list[Object]:
        pods: list[Object] = (await self._member.list(resources.PODS, namespace=fence.namespace))["items"]
        return pods

    async def _report_on(self, fence: Fence, nodes: list[Object]) -> FenceReport:
        """Return the report. It lists the Pods only if a node is not ready."""
        if fence.term not in self._terms and (known := self._reports.get(fence.term)):
            return known
        return report_on(fence, nodes, [] if all(map(is_ready, nodes)) else await self._pods(fence))

    async def _is_used(self, fence: Fence) -> bool:
        """Return whether a fence that was never released has Pods to stop. An unprotected workload may come back."""
        placements = self._caches.placements.list(fence.namespace)
        schedule = self._caches.placements.get(placement_key(schedule_ref(fence.key)))
        staying, is_protected = [], schedule is not None and "data" in schedule["spec"]
        if not is_protected:
            assigned = (p for p in placements if cluster_assignment(p, self._name).assignment is not None)
            staying = [template for each in assigned if (template := self._caches.template(ref_of_template(each)))]
        built_in = {str(owner_of(template)) for template in staying if not is_opaque(template)}
        if built_in.intersection(fence.owners) or any(pod_selector(each) in fence.selectors for each in staying):
            return False
        if any(tombstones_of(placement, self._name) for placement in placements):
            return True
        if any(map(is_opaque, staying)):
            return False
        return any(
            pod["metadata"].get("ownerReferences") or (is_protected and _is_spawned_writer(pod))
            for pod in filter(fence.covers, await self._pods(fence))
        )
