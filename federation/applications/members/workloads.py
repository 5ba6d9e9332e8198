"""The state of the workloads and Pods in one namespace of a member. Pure."""

from collections.abc import Collection, Iterable

from cluster.api.quota import is_terminal
from cluster.data.applications.dead_nodes import node_of
from cluster.data.applications.workloads import is_switched, is_using, mounted_claims, stop_switch, writable_claims
from cluster.data.applications.writers import is_spawned
from cluster.data.kinds import SESSION
from cluster.machinery.objects import Object, labels_of, name_of
from federation.api.refs import Ref, ref_of
from federation.applications.decisions.stopping import is_stopped
from federation.placement.volumes.patterns import matches


class Workloads:
    def __init__(self, workloads: Iterable[Object], pods: Iterable[Object], dead_nodes: Collection[str] = ()) -> None:
        self.by_ref = {ref_of(workload): workload for workload in workloads}
        self._by_uid = {workload["metadata"]["uid"]: workload for workload in self.by_ref.values()}
        self.listed = list(pods)
        """All Pods, with those of backups and restores."""
        self._pods = [pod for pod in self.listed if SESSION not in labels_of(pod)]
        self.active = [pod for pod in self._pods if not is_terminal(pod)]
        self._dead_nodes = dead_nodes

    def among(self, refs: Iterable[Ref]) -> list[Object]:
        return [self.by_ref[ref] for ref in refs if ref in self.by_ref]

    def top(self, pod: Object) -> Object:
        """Return the built-in workload that runs a Pod, directly or through another one, or else the Pod itself."""
        return self._owner(self._owner(pod))

    def _owner(self, obj: Object) -> Object:
        uids = (owner["uid"] for owner in obj["metadata"].get("ownerReferences") or () if owner.get("controller"))
        return self._by_uid.get(next(uids, ""), obj)

    def why_running(self, refs: Collection[Ref]) -> str:
        """Return why the workloads do not count as stopped, or an empty string."""
        for workload in self.among(refs):
            if not (is_stopped(workload) or is_switched(workload, stop_switch(workload))):
                return f"{ref_of(workload)} is not stopped"
        return next((f"{ref_of(pod)} still runs" for pod in self._alive() if ref_of(self.top(pod)) in refs), "")

    def why_job_runs(self, refs: Collection[Ref], claims: Collection[str]) -> str:
        """Name a Pod of a CronJob that is among the workloads, or that uses one of the claims. No stop ends it."""
        for pod in self._alive():
            if (top := ref_of(self.top(pod))).kind == "CronJob" and (top in refs or is_using(pod, claims)):
                return f"{ref_of(pod)} still runs"
        return ""

    def _alive(self) -> list[Object]:
        return [pod for pod in self.active if node_of(pod) not in self._dead_nodes]

    def stuck(self, refs: Collection[Ref]) -> list[Object]:
        """Return the Pods that a stopped StatefulSet does not delete, because it waits for one on a dead node."""
        waiting = {ref_of(self.top(pod)) for pod in self.active if node_of(pod) in self._dead_nodes}
        stopped = {ref_of(obj) for obj in self.among(waiting.intersection(refs)) if obj["spec"].get("replicas") == 0}
        pods = (pod for pod in self._alive() if not pod["metadata"].get("deletionTimestamp"))
        return [pod for pod in pods if ref_of(self.top(pod)) in stopped]

    def jobs_without(self, claims: Collection[str]) -> list[Object]:
        """Return the Jobs of CronJobs whose Pod waits for one of these claims, and so has never started."""
        pods = (pod for pod in self.active if not node_of(pod) and is_using(pod, claims))
        return [self._owner(pod) for pod in pods if ref_of(self.top(pod)).kind == "CronJob"]

    def spawned(self, claims: Collection[str]) -> list[Object]:
        """Return the Pods without a workload that a program has created on these claims."""
        pods = (pod for pod in self.active if not pod["metadata"].get("deletionTimestamp"))
        return [pod for pod in pods if is_spawned(pod) and is_using(pod, claims)]

    def why_used(self, claims: Collection[str]) -> str:
        return next((f"a claim is in use by {ref_of(pod)}" for pod in self._alive() if is_using(pod, claims)), "")

    def why_unreadable(self, claims: Collection[str]) -> str:
        """Return why the final files of a claim cannot be copied: a node that is only cut off may still write."""
        for pod in self.active:
            if node_of(pod) in self._dead_nodes and is_using(pod, claims):
                return f"{ref_of(pod)} has a claim on node {node_of(pod)}, which does not respond"
        return ""

    def why_unready(self, refs: Iterable[Ref]) -> str:
        for ref in refs:
            if ref not in self.by_ref:
                return f"{ref} does not exist"
            if not is_ready(self.by_ref[ref]):
                problems = (_problem_of(pod) for pod in self.active if ref_of(self.top(pod)) == ref)
                problem = next(filter(None, problems), "")
                return f"{ref} is not ready" + (f" ({problem})" if problem else "")
        return ""

    def may_have_written(self, claims: Collection[str]) -> bool:
        """Return whether a container has started in a Pod that mounts one of the claims."""
        return any(
            status.get("containerID") or "waiting" not in status["state"] or status.get("restartCount")
            for pod in self._pods
            if not set(mounted_claims(pod).values()).isdisjoint(claims)
            for status in _container_statuses(pod)
        )


def without_stranded(pods: Iterable[Object], claims: Collection[str]) -> list[Object]:
    """Leave out the unscheduled Pods that need these claims of a dead node. That of a CronJob's Job would never end."""
    return [pod for pod in pods if node_of(pod) or not is_using(pod, claims)]


def why_written(pods: Iterable[Object], patterns: Collection[str], dead_nodes: Collection[str] = ()) -> str:
    """Name a Pod on a living node that can write to a matching claim. Without patterns, every claim matches."""
    for pod in (pod for pod in pods if not is_terminal(pod) and node_of(pod) not in dead_nodes):
        for claim in writable_claims(pod):
            if not patterns or matches(claim, patterns):
                return f"Pod {name_of(pod)} still uses claim {claim}"
    return ""


def is_ready(workload: Object) -> bool:
    """Return whether a workload has Pods that serve, and all of them are ready."""
    status = workload.get("status") or {}
    wanted = workload["spec"].get("replicas", status.get("desiredNumberScheduled")) or 0
    return bool(0 < wanted <= (status.get("readyReplicas", status.get("numberReady")) or 0))


def _container_statuses(pod: Object) -> list[Object]:
    status = pod.get("status") or {}
    return [*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())]


def _problem_of(pod: Object) -> str:
    waiting = [status["state"].get("waiting") or {} for status in _container_statuses(pod)]
    conditions = (pod.get("status") or {}).get("conditions") or ()
    return next((str(entry["message"]) for entry in (*waiting, *conditions) if entry.get("message")), "")
