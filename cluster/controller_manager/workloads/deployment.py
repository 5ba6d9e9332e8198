"""
The Deployment controller: creates a ReplicaSet per template and scales down the old ones.

Each sync performs one step planned by deployment_rollout.py and writes the status from deployment_status.py.
Source: kube-controller-manager, pkg/controller/deployment.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from cluster.api import resources
from cluster.client.controller import Controller, Requeue, is_being_emptied
from cluster.client.written_versions import WrittenVersions
from cluster.clock import utc_now
from cluster.controller_manager.context import CATCH_UP, Context, enqueue_all
from cluster.controller_manager.owned_pods import OwnedPods
from cluster.controller_manager.ownership import BY_CONTROLLER, Claimer, controller_index, owner_reference
from cluster.controller_manager.pods import LONGEST_NAME, condition
from cluster.controller_manager.workloads import deployment_rollout, deployment_status as progress
from cluster.controller_manager.workloads.deployment_revisions import (
    DESIRED,
    MAXIMUM,
    NOT_INHERITED,
    REVISION,
    REVISION_HISTORY,
    append_history,
    find_revision,
    number_in,
    revision_of,
    rolled_back,
    wanted_rollback,
    without_rollback,
)
from cluster.controller_manager.workloads.deployment_rollout import ReplicaSetScale
from cluster.controller_manager.workloads.deployment_status import desired_replicas
from cluster.controller_manager.workloads.template_hash import HASH_LABEL, same_template, template_hash
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Key, Object, controller_of, copy_object, is_being_deleted, key_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, NotFound
from cluster.machinery.timestamps import format_time


def scale_of(replica_set: Object) -> ReplicaSetScale:
    status = replica_set.get("status") or {}
    return ReplicaSetScale(
        name=replica_set["metadata"]["name"],
        replicas=desired_replicas(replica_set),
        available=int(status.get("availableReplicas") or 0),
        pods=int(status.get("replicas") or 0),
        created=replica_set["metadata"].get("creationTimestamp") or "",
        max_replicas=number_in(replica_set, MAXIMUM) or 0,
        scaled_for=number_in(replica_set, DESIRED),
    )


def find_new(deployment: Object, replica_sets: Sequence[Object]) -> Object | None:
    """Return the oldest ReplicaSet with the Deployment's template."""
    template = deployment["spec"]["template"]
    ordered = sorted(replica_sets, key=lambda s: (s["metadata"].get("creationTimestamp") or "", s["metadata"]["name"]))
    return next((s for s in ordered if same_template(s["spec"]["template"], template)), None)


@dataclass(slots=True)
class Rollout:
    """A Deployment and its ReplicaSets during one sync."""

    deployment: Object
    new: Object | None
    old: list[Object]

    @property
    def every(self) -> list[Object]:
        return [*self.old, *([self.new] if self.new is not None else [])]

    @property
    def next_revision(self) -> int:
        return max((revision_of(s) for s in self.old), default=0) + 1


class DeploymentController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._events = context.events("deployment-controller")
        self._written = WrittenVersions()
        self._claimer = Claimer(context.client, resources.DEPLOYMENTS, resources.REPLICA_SETS)
        self._deployments = context.informers.of(resources.DEPLOYMENTS)
        self._replica_sets = context.informers.of(resources.REPLICA_SETS)
        self._replica_sets.add_index(BY_CONTROLLER, controller_index)
        self._pods = context.informers.of(resources.PODS)
        self._pods.add_index(BY_CONTROLLER, controller_index)
        self.controller = Controller("deployment-controller", self.reconcile, workers=5)
        enqueue_all(self.controller, self._deployments)
        OwnedPods(self._deployments, self.controller.queue).follow(self._replica_sets)
        self._deployments.add_handler(on_delete=lambda obj: self._written.forget(obj["metadata"]["uid"]))
        self._pods.add_handler(on_delete=self._pod_deleted)

    async def run(self) -> None:
        await self.controller.run()

    def _pod_deleted(self, pod: Object) -> None:
        """Requeue the Pod's Deployment, because the Recreate strategy waits for the last old Pod."""
        reference = controller_of(pod)
        if reference is None or reference["kind"] != "ReplicaSet":
            return
        replica_set = self._replica_sets.get(Key(key_of(pod).namespace, reference["name"]))
        deployment = controller_of(replica_set) if replica_set is not None else None
        if deployment is not None and deployment["kind"] == "Deployment":
            self.controller.queue.add(Key(key_of(pod).namespace, deployment["name"]))

    # --- reconciliation ---

    async def reconcile(self, key: Key) -> Requeue | None:
        deployment = self._deployments.get(key)
        if deployment is None:
            return None
        if not self._written.seen(deployment["metadata"]["uid"]):
            return Requeue(CATCH_UP)
        selector = selector_of(deployment["spec"].get("selector"))
        if selector.empty:
            self._events.record(
                deployment,
                "Warning",
                "SelectingAll",
                "This deployment is selecting all pods. A non-empty selector is required.",
            )
            return None
        candidates = self._replica_sets.by_index(
            BY_CONTROLLER, deployment["metadata"]["uid"]
        ) + self._replica_sets.by_index(BY_CONTROLLER, f"orphan/{key.namespace}")
        owned = await self._claimer.claim(deployment, selector, candidates)
        new = find_new(deployment, owned)
        state = Rollout(deployment, new, [s for s in owned if s is not new])
        if is_being_deleted(deployment):
            await self._write_status(state, advance=False)
            return None
        state.deployment = await self._note_pause(deployment)
        if state.new is not None:
            state.new = await self._sync_new(state, state.new)
        paused = bool(deployment["spec"].get("paused"))
        if not paused and (revision := wanted_rollback(deployment)) is not None:
            await self._roll_back(state, revision)
            return None
        if paused or self._is_scaling(state):
            return await self._scale_only(state, paused=paused)
        if (deployment["spec"].get("strategy") or {}).get("type") == "Recreate":
            return await self._recreate(state)
        return await self._roll(state)

    def _is_scaling(self, state: Rollout) -> bool:
        """Return whether `replicas` changed since the active ReplicaSets were last scaled."""
        desired = desired_replicas(state.deployment)
        return any(number_in(s, DESIRED) not in (None, desired) for s in state.every if desired_replicas(s) > 0)

    async def _scale_only(self, state: Rollout, *, paused: bool) -> Requeue | None:
        desired = desired_replicas(state.deployment)
        scaling = deployment_rollout.plan_proportional(
            desired,
            scale_of(state.new) if state.new is not None else None,
            [scale_of(s) for s in state.old],
            deployment_rollout.limits_of(state.deployment["spec"], desired),
            rolling=(state.deployment["spec"].get("strategy") or {}).get("type") != "Recreate",
        )
        several_active = sum(desired_replicas(s) > 0 for s in state.every) > 1
        await self._scale(state, scaling)
        if several_active or self._is_scaling(state):
            await self._note_desired(state)
        if paused and wanted_rollback(state.deployment) is None:
            await self._clean_up(state)
        return await self._write_status(state, advance=False)

    async def _roll_back(self, state: Rollout, revision: int) -> None:
        """Restore a revision's template and remove the rollback annotation. The next sync rolls it out."""
        state.new = state.new or await self._create_new(state)
        deployment, target = state.deployment, find_revision(state.every, revision)
        kind, reason, changed = "Warning", "DeploymentRollbackRevisionNotFound", without_rollback(deployment)
        if target is None:
            message = "Unable to find the revision to rollback to." if revision else "Unable to find last revision."
        elif same_template(target["spec"]["template"], deployment["spec"]["template"]):
            reason = "DeploymentRollbackTemplateUnchanged"
            name = deployment["metadata"]["name"]
            message = f'The rollback revision contains the same template as current deployment "{name}"'
        else:
            kind, reason, changed = "Normal", "DeploymentRollback", rolled_back(deployment, target)
            message = f'Rolled back deployment "{deployment["metadata"]["name"]}" to revision {revision_of(target)}'
        written = await self._client.update(resources.DEPLOYMENTS, changed)
        self._written.wrote(deployment["metadata"]["uid"], self._deployments, written)
        self._events.record(deployment, kind, reason, message)

    async def _roll(self, state: Rollout) -> Requeue | None:
        state.new = state.new or await self._create_new(state)
        desired = desired_replicas(state.deployment)
        limits = deployment_rollout.limits_of(state.deployment["spec"], desired)
        old = [scale_of(s) for s in state.old]
        scaling = deployment_rollout.plan_rolling(desired, scale_of(state.new), old, limits)
        await self._scale(state, scaling)
        return await self._finish(state)

    async def _recreate(self, state: Rollout) -> Requeue | None:
        old = [scale_of(s) for s in state.old]
        shrinking = deployment_rollout.plan_recreate(desired_replicas(state.deployment), None, old)
        running = any(
            (pod.get("status") or {}).get("phase") not in ("Succeeded", "Failed")
            for s in state.old
            for pod in self._pods.by_index(BY_CONTROLLER, s["metadata"]["uid"])
        )
        if shrinking or running or any(share.pods for share in old):
            await self._scale(state, shrinking)
            return await self._finish(state)
        state.new = state.new or await self._create_new(state)
        await self._scale(
            state, deployment_rollout.plan_recreate(desired_replicas(state.deployment), scale_of(state.new), old)
        )
        return await self._finish(state)

    async def _finish(self, state: Rollout) -> Requeue | None:
        status = progress.counts(state.deployment, state.new, state.every)
        if deployment_rollout.is_complete(desired_replicas(state.deployment), status, 0):
            await self._clean_up(state)
        return await self._write_status(state, advance=True)

    # --- the new ReplicaSet --------------------------------------------------------------------------------

    async def _sync_new(self, state: Rollout, new: Object) -> Object:
        """
        Record the revision on the Deployment and on the current template's ReplicaSet, and return the latter.

        Raises Conflict if either was modified concurrently; the next sync retries.
        """
        deployment = state.deployment
        wanted = copy_object(new)
        _annotate_new(wanted, deployment, max(state.next_revision, revision_of(new)))
        minimum = int(deployment["spec"].get("minReadySeconds") or 0)
        if minimum:
            wanted["spec"]["minReadySeconds"] = minimum
        else:
            wanted["spec"].pop("minReadySeconds", None)
        if wanted != new:
            wanted = await self._update_set(state, wanted)
        await self._note_revision(state, revision_of(wanted))
        if condition(deployment, "Progressing") is None and progress.progress_deadline(deployment) is not None:
            name = wanted["metadata"]["name"]
            await self._set_progressing(state, progress.FOUND_NEW, f'Found new replica set "{name}"')
        return wanted

    async def _create_new(self, state: Rollout) -> Object:
        created = await self._create_replica_set(state, state.next_revision)
        await self._note_revision(state, state.next_revision)
        return created

    async def _create_replica_set(self, state: Rollout, revision: int) -> Object:
        deployment = state.deployment
        collisions = int((deployment.get("status") or {}).get("collisionCount") or 0)
        digest = template_hash(deployment["spec"]["template"], collisions)
        replica_set = _new_replica_set(deployment, digest)
        desired = desired_replicas(deployment)
        limits = deployment_rollout.limits_of(deployment["spec"], desired)
        rolling = (deployment["spec"].get("strategy") or {}).get("type") != "Recreate"
        name = replica_set["metadata"]["name"]
        if rolling:
            old = [scale_of(s) for s in state.old]
            replicas = deployment_rollout.plan_new(desired, ReplicaSetScale(name, 0), old, limits).get(name, 0)
        else:
            replicas = desired
        replica_set["spec"]["replicas"] = replicas
        _annotate_new(replica_set, deployment, revision)
        try:
            created = await self._client.create(resources.REPLICA_SETS, replica_set)
            self._written.wrote(deployment["metadata"]["uid"], self._replica_sets, created)
        except AlreadyExists:
            return await self._handle_collision(state, name)
        except ApiError as error:
            if not is_being_emptied(error):
                await self._report_create_failure(deployment, f'Failed to create new replica set "{name}": {error}')
            raise
        if replicas:
            self._report_scaled(deployment, name, 0, replicas)
        message = f'Created new replica set "{name}"'
        await self._set_progressing(state, progress.NEW_CREATED, message)
        return created

    async def _report_create_failure(self, deployment: Object, message: str) -> None:
        self._events.record(deployment, "Warning", progress.NOT_CREATED, message)
        if progress.progress_deadline(deployment) is None:
            return
        before, now = condition(deployment, "Progressing"), utc_now()
        entry = progress.make_condition(before, "Progressing", "False", progress.NOT_CREATED, message, now)
        if entry is not before:
            await self._update_status(_with_condition(deployment, entry))

    async def _handle_collision(self, state: Rollout, name: str) -> Object:
        """Handle a name conflict: either this controller just created the ReplicaSet, or the hash collided."""
        deployment = state.deployment
        existing = await self._client.get(resources.REPLICA_SETS, name, namespace=key_of(deployment).namespace)
        reference = controller_of(existing)
        owned = reference is not None and reference["uid"] == deployment["metadata"]["uid"]
        if owned and same_template(existing["spec"]["template"], deployment["spec"]["template"]):
            return existing
        changed = copy_object(deployment)
        status = changed.setdefault("status", {})
        status["collisionCount"] = int(status.get("collisionCount") or 0) + 1
        await self._update_status(changed)
        raise AlreadyExists(f"ReplicaSet {name} exists with a different template; retrying with another name")

    async def _set_progressing(self, state: Rollout, reason: str, message: str) -> None:
        if progress.progress_deadline(state.deployment) is None:
            return
        before = condition(state.deployment, "Progressing")
        now = utc_now()
        entry = progress.make_condition(before, "Progressing", "True", reason, message, now)
        if reason == progress.NEW_CREATED:
            entry = {**entry, "lastUpdateTime": format_time(now), "message": message}
        state.deployment = _with_condition(state.deployment, entry)

    async def _note_revision(self, state: Rollout, revision: int) -> None:
        annotations = state.deployment["metadata"].get("annotations") or {}
        if annotations.get(REVISION) == str(revision):
            return
        changed = copy_object(state.deployment)
        changed["metadata"].setdefault("annotations", {})[REVISION] = str(revision)
        status = changed.get("status")
        # Write through the status subresource: updating the object's annotations would increase its generation.
        state.deployment = await self._update_status(changed)
        if status is not None:  # keep the conditions set during this sync
            state.deployment = {**state.deployment, "status": status}

    async def _note_pause(self, deployment: Object) -> Object:
        """Update the Progressing condition on pause and resume, which stops and restarts the progress deadline."""
        if progress.progress_deadline(deployment) is None:
            return deployment
        before = condition(deployment, "Progressing")
        if before is not None and before.get("reason") == progress.TIMED_OUT:
            return deployment
        noted = before is not None and before.get("reason") == progress.PAUSED
        paused = bool(deployment["spec"].get("paused"))
        if paused == noted:
            return deployment
        reason, message = (
            (progress.PAUSED, "Deployment is paused") if paused else (progress.RESUMED, "Deployment is resumed")
        )
        now = utc_now()
        entry = progress.make_condition(before, "Progressing", "Unknown", reason, message, now)
        changed = _with_condition(deployment, entry)
        return await self._update_status(changed)

    # --- scaling and cleanup ---

    async def _scale(self, state: Rollout, scaling: deployment_rollout.Scaling) -> None:
        """Scale the ReplicaSets and replace them in `state` with the updated objects."""
        for replica_set in state.every:
            name = replica_set["metadata"]["name"]
            if name not in scaling:
                continue
            before = desired_replicas(replica_set)
            changed = copy_object(replica_set)
            changed["spec"]["replicas"] = scaling[name]
            _annotate_scale(changed, state.deployment)
            written = await self._update_set(state, changed)
            self._replace(state, replica_set, written)
            self._report_scaled(state.deployment, name, before, scaling[name])

    async def _note_desired(self, state: Rollout) -> None:
        for replica_set in state.every:
            changed = copy_object(replica_set)
            _annotate_scale(changed, state.deployment)
            if desired_replicas(replica_set) and changed != replica_set:
                self._replace(state, replica_set, await self._update_set(state, changed))

    async def _update_set(self, state: Rollout, replica_set: Object) -> Object:
        written = await self._client.update(resources.REPLICA_SETS, replica_set)
        self._written.wrote(state.deployment["metadata"]["uid"], self._replica_sets, written)
        return written

    async def _update_status(self, deployment: Object) -> Object:
        written = await self._client.update(resources.DEPLOYMENTS, deployment, subresource="status")
        self._written.wrote(deployment["metadata"]["uid"], self._deployments, written)
        return written

    def _replace(self, state: Rollout, before: Object, after: Object) -> None:
        if state.new is before:
            state.new = after
        else:
            state.old = [after if s is before else s for s in state.old]

    def _report_scaled(self, deployment: Object, name: str, before: int, after: int) -> None:
        way = "up" if after > before else "down"
        self._events.record(
            deployment,
            "Normal",
            "ScalingReplicaSet",
            f"Scaled {way} replica set {name} from {before} to {after}",
        )

    async def _clean_up(self, state: Rollout) -> None:
        limit = state.deployment["spec"].get("revisionHistoryLimit")
        if limit is None or int(limit) >= 2**31 - 1:
            return
        old = [s for s in state.old if not is_being_deleted(s)]
        revisions = {s["metadata"]["name"]: revision_of(s) for s in old}
        surplus = deployment_rollout.plan_history([scale_of(s) for s in old], int(limit), revisions)
        for name in surplus:
            namespace = key_of(state.deployment).namespace
            try:
                await self._client.delete(resources.REPLICA_SETS, name, namespace=namespace)
            except NotFound:
                continue

    async def _write_status(self, state: Rollout, *, advance: bool) -> Requeue | None:
        now = utc_now()
        stored = self._deployments.get(key_of(state.deployment)) or state.deployment
        status = progress.full_status(state.deployment, state.new, state.every, now, progress=advance)
        if status != (stored.get("status") or {}):
            changed = copy_object(state.deployment)
            changed["status"] = status
            await self._update_status(changed)
        wait = progress.seconds_to_deadline(status, state.deployment, now)
        return Requeue(wait) if wait is not None else None


def _with_condition(deployment: Object, entry: Object) -> Object:
    changed = copy_object(deployment)
    status = changed.setdefault("status", {})
    others = [c for c in status.get("conditions") or () if c.get("type") != entry["type"]]
    status["conditions"] = [*others, entry]
    return changed


def _new_replica_set(deployment: Object, digest: str) -> Object:
    spec = deployment["spec"]
    template = copy_object(spec["template"])
    labels = template.setdefault("metadata", {}).setdefault("labels", {})
    labels[HASH_LABEL] = digest
    selector = copy_object(spec["selector"])
    selector.setdefault("matchLabels", {})[HASH_LABEL] = digest
    replica_set: Object = {
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {
            "name": f"{deployment['metadata']['name'][: LONGEST_NAME - len(digest) - 1]}-{digest}",
            "namespace": key_of(deployment).namespace,
            "labels": dict(labels),
            "ownerReferences": [owner_reference(deployment, resources.DEPLOYMENTS)],
        },
        "spec": {"replicas": 0, "selector": selector, "template": template},
    }
    if spec.get("minReadySeconds"):
        replica_set["spec"]["minReadySeconds"] = spec["minReadySeconds"]
    return replica_set


def _annotate_scale(replica_set: Object, deployment: Object) -> None:
    desired = desired_replicas(deployment)
    annotations = replica_set["metadata"].setdefault("annotations", {})
    annotations[DESIRED] = str(desired)
    annotations[MAXIMUM] = str(desired + deployment_rollout.limits_of(deployment["spec"], desired).surge)


def _annotate_new(replica_set: Object, deployment: Object, revision: int) -> None:
    """Copy the Deployment's annotations to the ReplicaSet, and set its revision and revision history."""
    annotations = replica_set["metadata"].setdefault("annotations", {})
    for name, value in (deployment["metadata"].get("annotations") or {}).items():
        if name not in NOT_INHERITED:
            annotations[name] = value
    before = annotations.get(REVISION, "")
    if before and before != str(revision):
        annotations[REVISION_HISTORY] = append_history(annotations.get(REVISION_HISTORY, ""), before)
    annotations[REVISION] = str(revision)
    if DESIRED not in annotations:
        _annotate_scale(replica_set, deployment)
