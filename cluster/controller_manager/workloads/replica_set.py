"""
The ReplicaSet and ReplicationController controllers: maintain a number of Pods from a template.

`plan_replicas` and `observed_status` are pure. Source: kube-controller-manager, pkg/controller/replicaset.
"""

import dataclasses
import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.controller import Controller, Requeue
from cluster.client.written_versions import WrittenVersions
from cluster.clock import utc_now
from cluster.controller_manager.context import CATCH_UP, Context, enqueue_all, retry_refused_pods
from cluster.controller_manager.owned_pods import OwnedPods, SelectorOf, set_selector
from cluster.controller_manager.ownership import BY_CONTROLLER, Claimer, controller_index, owner_reference
from cluster.controller_manager.pod_batch import BURST, PodWriter, delete_all, slow_start
from cluster.controller_manager.pods import (
    in_order_of_deletion,
    is_active,
    is_terminating,
    pod_from_template,
    seconds_until_available,
)
from cluster.controller_manager.workloads.stand_ins import Replica, as_stand_in, replicas_of
from cluster.machinery.labels import NOTHING, Selector
from cluster.machinery.objects import Key, Object, controller_of, copy_object, is_being_deleted, is_ready
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time

REPLICATION_CONTROLLERS = resources.named("replicationcontrollers")


@dataclass(frozen=True, slots=True)
class ReplicaPlan:
    """What one pass will do. Empty when desired and observed agree."""

    create: int = 0
    delete: tuple[Object, ...] = ()
    lost: tuple[Object, ...] = ()
    """Those for which the new Pods stand in."""


def plan_replicas(desired: int, pods: Sequence[Object], neighbours: Sequence[Object] | None = None) -> ReplicaPlan:
    """Plan at most BURST creations or deletions to reach `desired`. `neighbours` are the Deployment's Pods."""
    surplus = len(pods) - desired
    if surplus < 0:
        return ReplicaPlan(create=min(-surplus, BURST))
    if not surplus:
        return ReplicaPlan()
    return ReplicaPlan(delete=tuple(in_order_of_deletion(pods, neighbours)[: min(surplus, BURST)]))


def plan_stand_ins(replicas: Sequence[Replica]) -> ReplicaPlan:
    if lost := tuple(each.pod for each in replicas if each.needs_stand_in)[:BURST]:
        return ReplicaPlan(create=len(lost), lost=lost)
    return ReplicaPlan(delete=tuple(pod for each in replicas for pod in each.surplus())[:BURST])


@dataclass(frozen=True, slots=True)
class Observed:
    """Pod counts for the status. `later` is the number of seconds until the next Pod becomes available."""

    replicas: int
    fully_labeled: int
    ready: int
    available: int
    later: float | None
    terminating: int | None = None
    """None for kinds that do not report terminating replicas."""


def observe(pods: Sequence[Object], template: Object, min_ready_seconds: int, now: datetime.datetime) -> Observed:
    labels = ((template.get("metadata") or {}).get("labels") or {}).items()
    waits = [seconds_until_available(pod, min_ready_seconds, now) for pod in pods]
    return Observed(
        replicas=len(pods),
        fully_labeled=sum(labels <= (pod["metadata"].get("labels") or {}).items() for pod in pods),
        ready=sum(is_ready(pod) for pod in pods),
        available=sum(wait == 0.0 for wait in waits),
        later=min((wait for wait in waits if wait), default=None),
    )


def observed_status(owner: Object, seen: Observed, failure: ApiError | None, plan: ReplicaPlan) -> Object:
    """Return the status to write, omitting zero counts as upstream's JSON does."""
    before = owner.get("status") or {}
    counts: Mapping[str, int] = {
        "fullyLabeledReplicas": seen.fully_labeled,
        "readyReplicas": seen.ready,
        "availableReplicas": seen.available,
    }
    status: Object = {"replicas": seen.replicas, "observedGeneration": owner["metadata"].get("generation", 0)}
    status |= {name: count for name, count in counts.items() if count}
    if seen.terminating is not None:
        status["terminatingReplicas"] = seen.terminating
    conditions = [c for c in before.get("conditions") or () if c.get("type") != "ReplicaFailure"]
    if failure is not None:
        previous = next((c for c in before.get("conditions") or () if c.get("type") == "ReplicaFailure"), None)
        fresh = {
            "type": "ReplicaFailure",
            "status": "True",
            "reason": "FailedCreate" if plan.create else "FailedDelete",
            "message": str(failure),
            "lastTransitionTime": format_time(utc_now()),
        }
        conditions.append(previous or fresh)  # keep the first failure until it is resolved
    if conditions:
        status["conditions"] = conditions
    return status


def _map_selector(owner: Object) -> Selector:
    """A ReplicationController's selector is a plain map."""
    selector = owner["spec"].get("selector")
    return Selector.from_labels(selector) if selector else NOTHING


class ReplicaController:
    def __init__(
        self, context: Context, resource: Resource, component: str, selector: SelectorOf, *, reports_terminating: bool
    ) -> None:
        self._client = context.client
        self._resource = resource
        self._selector = selector
        self._reports_terminating = reports_terminating
        self._written = WrittenVersions()
        self._owners = context.informers.of(resource)
        self._owners.add_index(BY_CONTROLLER, controller_index)
        self._pods = context.informers.of(resources.PODS)
        self._pods.add_index(BY_CONTROLLER, controller_index)
        self._writer = PodWriter(context.client, context.events(component), self._written, self._pods)
        self._claimer = Claimer(context.client, resource, resources.PODS)
        self.controller = Controller(component, self.reconcile, workers=5)
        retry_refused_pods(self.controller, context)
        enqueue_all(self.controller, self._owners)
        self._owners.add_handler(on_delete=lambda owner: self._written.forget(owner["metadata"]["uid"]))
        OwnedPods(self._owners, self.controller.queue, selector).follow(self._pods)

    async def run(self) -> None:
        await self.controller.run()

    async def reconcile(self, key: Key) -> Requeue | None:
        owner = self._owners.get(key)
        if owner is None:
            return None
        uid = owner["metadata"]["uid"]
        if not self._written.seen(uid):
            return Requeue(CATCH_UP)
        selector = self._selector(owner)
        candidates = self._pods.by_index(BY_CONTROLLER, uid) + self._pods.by_index(
            BY_CONTROLLER, f"orphan/{key.namespace}"
        )
        replicas = replicas_of(await self._claimer.claim(owner, selector, list(filter(is_active, candidates))))
        plan, failure = ReplicaPlan(), None
        if not is_being_deleted(owner):
            desired, pods = self._desired_replicas(owner), [each.pod for each in replicas]
            plan = plan_replicas(desired, pods, self._related_pods(owner) if len(pods) > desired else None)
            plan = plan if plan.create or plan.delete else plan_stand_ins(replicas)
            failure = await self._apply(owner, plan)
        template = owner["spec"].get("template") or {}
        now = utc_now()
        seen = observe(
            [each.serving for each in replicas], template, int(owner["spec"].get("minReadySeconds") or 0), now
        )
        if self._reports_terminating:
            terminating_pods = (p for p in candidates if is_terminating(p) and controller_of(p) is not None)
            seen = dataclasses.replace(
                seen, terminating=sum(selector.matches(p["metadata"].get("labels")) for p in terminating_pods)
            )
        await self._write_status(owner, observed_status(owner, seen, failure, plan))
        if failure is not None:
            raise failure
        return Requeue(seen.later) if seen.later is not None else None

    def _desired_replicas(self, owner: Object) -> int:
        replicas = owner["spec"].get("replicas")
        return 1 if replicas is None else int(replicas)

    def _related_pods(self, owner: Object) -> list[Object]:
        """Return the active Pods of all ReplicaSets of the same Deployment, for ranking Pods by Node."""
        deployment = controller_of(owner)
        siblings = [owner] if deployment is None else self._owners.by_index(BY_CONTROLLER, deployment["uid"])
        return [p for s in siblings for p in self._pods.by_index(BY_CONTROLLER, s["metadata"]["uid"]) if is_active(p)]

    async def _apply(self, owner: Object, plan: ReplicaPlan) -> ApiError | None:
        if plan.create:
            pod = pod_from_template(owner["spec"].get("template") or {}, owner, owner_reference(owner, self._resource))

            async def create(index: int) -> Any:
                return await self._writer.create(owner, as_stand_in(pod, plan.lost[index]) if plan.lost else pod)

            _, failure = await slow_start(plan.create, create)
            return failure
        return await delete_all(self._writer, owner, plan.delete)

    async def _write_status(self, owner: Object, status: Object) -> None:
        if status == (owner.get("status") or {}):
            return
        changed = copy_object(owner)
        changed["status"] = status
        written = await self._client.update(self._resource, changed, subresource="status")
        self._written.wrote(owner["metadata"]["uid"], self._owners, written)


def replica_set_controller(context: Context) -> ReplicaController:
    return ReplicaController(
        context, resources.REPLICA_SETS, "replicaset-controller", set_selector, reports_terminating=True
    )


def replication_controller(context: Context) -> ReplicaController:
    return ReplicaController(
        context, REPLICATION_CONTROLLERS, "replication-controller", _map_selector, reports_terminating=False
    )
