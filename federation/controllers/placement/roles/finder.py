"""
Finds the role of an object, so that the parts of a chart meet in the same clusters without a policy.

See federation/decisions/0015-roles.md. Reads the caches only.
"""

from collections.abc import Callable, Iterable, Iterator

from cluster.machinery.objects import Object
from federation.api.refs import Ref, ref_of
from federation.caches.placement_store import PlacementStore
from federation.caches.templates import Change, Templates
from federation.controllers.placement.dependencies import Dependencies
from federation.controllers.placement.related_objects import RelatedObjects
from federation.controllers.placement.roles.extension_index import ExtensionIndex
from federation.controllers.placement.volume_finder import VolumeFinder
from federation.placement.dependencies import dependencies_of
from federation.placement.roles import extensions, releases
from federation.placement.roles.role import NO_ROLE, Role, Runs
from federation.placement.template_info import TemplateInfo
from federation.placement.volumes.homes import are_by_ordinal, clusters_of
from federation.placement.volumes.usage import CLAIM
from federation.placement.workloads import AUTOSCALER, CRON_JOB, JOB, STATEFUL_SET, group_kind, is_finished

DEPLOYMENT = ("apps", "Deployment")
_SERVERS = (DEPLOYMENT, STATEFUL_SET, ("apps", "DaemonSet"))
CLAIM_WAIT = 5.0
"""Seconds for which a new claim waits for a workload that uses it. Installers create the claim first."""
POLICY_WAIT = 3.0
"""Seconds for which a new workload with claims waits for a policy. Helm creates that last, and data does not move."""
HOOK_WAIT = 0.5
"""Seconds for which a new hook waits, so that the role bindings created just before it are in the cache."""


class RoleFinder:
    def __init__(
        self,
        templates: Templates,
        store: PlacementStore,
        dependencies: Dependencies,
        related: RelatedObjects,
        volumes: VolumeFinder,
        index: ExtensionIndex,
        clock: Callable[[], float],
    ) -> None:
        self._templates, self._store, self._dependencies, self._clock = templates, store, dependencies, clock
        self._related, self._volumes = related, volumes
        self._index = index
        self._first_seen: dict[Ref, float] = {}
        self._enqueue: Callable[[Ref], None] = lambda _: None

    def start(self, enqueue: Callable[[Ref], None]) -> None:
        """Enqueue objects whenever their role may have changed."""
        self._enqueue = enqueue
        self._index.listen(self._extension_changed)
        self._templates.listen(self._template_changed)
        self._store.placements.add_handler(self._placed, self._placement_changed, self._placed)

    def waits(self, info: TemplateInfo) -> float | None:
        """Return the seconds to postpone a new object until the objects that determine its role can be known."""
        seconds = 0.0
        if info.before is None and group_kind(info.template) == CLAIM:
            seconds = 0.0 if info.policy.key or any(self._dependencies.clusters(info.ref)) else CLAIM_WAIT
            if seconds and self._volumes.is_awaited(info.ref, self._servers(info.ref.namespace)):
                seconds += POLICY_WAIT
        elif info.stored is None and not info.policy.key and self._volumes.has_choice(info):
            seconds = POLICY_WAIT
        elif info.before is None and group_kind(info.template) == JOB and releases.is_hook(info.template):
            seconds = HOOK_WAIT
        now = self._clock()
        if seconds and (left := self._first_seen.setdefault(info.ref, now) + seconds - now) > 0:
            return left
        self._first_seen.pop(info.ref, None)
        return None

    def of(self, info: TemplateInfo) -> Role:
        ref, template, kind = info.ref, info.template, group_kind(info.template)
        held = (
            frozenset(assignment.cluster for assignment in info.before.clusters)
            if info.before is not None
            else frozenset[str]()
        )
        if kind in extensions.CALLERS:
            return self._of_caller(template)
        if kind == CLAIM:
            used = frozenset(self._dependencies.clusters(ref)) or held
            return NO_ROLE if info.policy.key or not used else Role(None, used, "no workload uses it there")
        if not ref.namespace:
            return NO_ROLE
        if kind == AUTOSCALER:
            return self._of_autoscaler(ref)
        release = releases.release_of(template)
        group = f"{ref.namespace}/{release}" if release else ""
        if kind == DEPLOYMENT and self._index.is_operator(template):
            return Role(Runs.AT_LEAST_ONE_EACH, group=group)
        if kind == JOB and releases.is_hook(template):
            return self._of_hook(template, held, group)
        if kind == JOB and not held and (with_data := self._clusters_of_claims(template)):
            return Role(None, with_data, "the claims that it mounts are in use in other clusters", group)
        if kind == CRON_JOB and template["spec"].get("concurrencyPolicy") in ("Forbid", "Replace"):
            return Role(Runs.ONCE, group=group)
        return Role(group=group)

    def readers_of(self, job: Object) -> frozenset[str]:
        """Return the clusters where a workload may wait for the Job, unless a copy would bring an empty claim along."""
        if any(dependency.kind == CLAIM[1] for dependency in dependencies_of(job)):
            return frozenset()
        readers = filter(self._index.reads_jobs, self._servers(job["metadata"]["namespace"]))
        return frozenset[str]().union(*map(self._clusters_of, readers))

    def _of_autoscaler(self, ref: Ref) -> Role:
        """The limits are divided only among the clusters in which a workload with data can run."""
        target = self._related.scaled_by(ref)
        homes = self._volumes.homes_of(target) if target is not None else ()
        if are_by_ordinal(homes) and len(clusters_of(homes)) > 1:
            return Role(None, frozenset(), "its StatefulSet has the claims of different ordinals in several clusters")
        return Role(None, clusters_of(homes), "the data of its target is in other clusters") if homes else NO_ROLE

    def _of_caller(self, template: Object) -> Role:
        """Keep a webhook configuration or APIService to the clusters where each of its Services has a workload."""
        cluster_sets = []
        for ref in extensions.called_services(template):
            service = self._templates.get(ref)
            backends = [
                server for server in self._servers(ref.namespace) if service and extensions.selects(service, server)
            ]
            if backends:
                cluster_sets.append(frozenset[str]().union(*map(self._clusters_of, backends)))
        return (
            Role(None, frozenset.intersection(*cluster_sets), "its Service has no Pods there")
            if cluster_sets
            else NO_ROLE
        )

    def _of_hook(self, template: Object, held: frozenset[str], group: str) -> Role:
        """A hook that uses the API prepares each cluster of its release. Any other runs once, beside the release."""
        in_each = self._index.uses_api(template)
        if held and (is_finished(template) or not in_each):
            return Role(Runs.IN_EACH, held, "it has finished") if len(held) > 1 and in_each else NO_ROLE
        workloads = self._servers(template["metadata"]["namespace"])
        placed = [self._clusters_of(workload) for workload in workloads if releases.is_same_release(template, workload)]
        placed = [clusters for clusters in placed if clusters]
        anywhere = held.union(*placed) if placed else None
        if in_each:
            return Role(Runs.IN_EACH, anywhere, "its release has no workload there")
        with_all = self._clusters_of_claims(template) or (frozenset.intersection(*placed) if placed else None)
        return Role(None, with_all or anywhere, "the workloads of its release are in other clusters", group)

    def _clusters_of_claims(self, template: Object) -> frozenset[str]:
        """Return the clusters where other workloads use all the claims that this one mounts."""
        claims = (dependency for dependency in dependencies_of(template) if dependency.kind == CLAIM[1])
        used = [frozenset(self._dependencies.clusters(Ref(*CLAIM, claim.namespace, claim.name))) for claim in claims]
        used = [clusters for clusters in used if clusters]
        return frozenset.intersection(*used) if used else frozenset()

    def _servers(self, namespace: str) -> Iterator[Object]:
        for kind in _SERVERS:
            yield from self._templates.list_kind(*kind, namespace)

    def _clusters_of(self, workload: Object) -> frozenset[str]:
        stored = self._store.get(ref_of(workload))
        spec = stored["spec"] if stored is not None else {}
        return _running((*(spec.get("clusters") or ()), *(spec.get("evicting") or ())))

    # Events.

    def _extension_changed(self, target: Ref) -> None:
        for deployment in self._templates.list_kind(*DEPLOYMENT, target.namespace):
            if target.kind == "Service" or extensions.account_of(deployment) == target:
                self._enqueue(ref_of(deployment))
        self._enqueue_callers(target.namespace)
        self._enqueue_finished_jobs(target.namespace)

    def _template_changed(self, ref: Ref, change: Change) -> None:
        if change in (Change.DELETED, Change.MISSING):
            self._first_seen.pop(ref, None)
        if (ref.group, ref.kind) in _SERVERS:
            self._enqueue_callers(ref.namespace)

    def _placement_changed(self, old: Object, new: Object) -> None:
        if old["spec"] != new["spec"]:
            self._placed(new)

    def _placed(self, placement: Object) -> None:
        if any(placement["spec"]["template"]["kind"] == kind for _, kind in _SERVERS):
            self._enqueue_callers(placement["metadata"]["namespace"])
            self._enqueue_finished_jobs(placement["metadata"]["namespace"])

    def _enqueue_finished_jobs(self, namespace: str) -> None:
        for job in filter(is_finished, self._templates.list_kind(*JOB, namespace)):
            self._enqueue(ref_of(job))

    def _enqueue_callers(self, namespace: str) -> None:
        for caller in self._index.callers_into(namespace):
            self._enqueue(caller)


def _running(entries: Iterable[Object]) -> frozenset[str]:
    return frozenset(entry["name"] for entry in entries if entry.get("replicas") != 0 or entry.get("surge"))
