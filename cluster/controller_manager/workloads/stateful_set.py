"""
The StatefulSet controller: manages ordered Pods with stable names and volumes.

stateful_rollout.py plans the steps, and claim_retention.py the owners of the claims.
Source: kube-controller-manager, pkg/controller/statefulset.
"""

from collections.abc import Mapping, Sequence

from cluster.api import resources
from cluster.client.controller import Controller, Requeue, is_being_emptied
from cluster.client.rest import delete_by_uid
from cluster.client.written_versions import WrittenVersions
from cluster.clock import utc_now
from cluster.controller_manager.context import CATCH_UP, Context, enqueue_all, retry_refused_pods
from cluster.controller_manager.owned_pods import OwnedPods, set_selector
from cluster.controller_manager.ownership import BY_CONTROLLER, Claimer, controller_index, owner_reference
from cluster.controller_manager.pod_batch import slow_start
from cluster.controller_manager.pods import phase, pod_from_template, seconds_until_available
from cluster.controller_manager.workloads import claim_retention
from cluster.controller_manager.workloads.claim_retention import STATEFUL_SETS
from cluster.controller_manager.workloads.controller_revision import HASH_LABEL, REVISIONS, RevisionKeeper
from cluster.controller_manager.workloads.stateful_rollout import (
    POD_NAME_LABEL,
    Create,
    Step,
    ordinal_of,
    ordinals,
    plan_step,
    revision_label,
    status_of,
)
from cluster.machinery.objects import Key, Object, copy_object, is_being_deleted, key_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict, NotFound

CLAIMS = resources.named("persistentvolumeclaims")
INDEX_LABEL = "apps.kubernetes.io/pod-index"


def claim_name(stateful_set: Object, template: Object, ordinal: int) -> str:
    return f"{template['metadata']['name']}-{stateful_set['metadata']['name']}-{ordinal}"


def claims_of(stateful_set: Object, ordinal: int) -> list[Object]:
    """The PersistentVolumeClaims of one Pod."""
    claims = []
    for template in stateful_set["spec"].get("volumeClaimTemplates") or ():
        claim = copy_object(template)
        labels = (stateful_set["spec"].get("selector") or {}).get("matchLabels") or {}
        metadata = {
            **(claim.get("metadata") or {}),
            "name": claim_name(stateful_set, template, ordinal),
            "namespace": key_of(stateful_set).namespace,
        }
        metadata["labels"] = {**(metadata.get("labels") or {}), **labels}
        metadata["ownerReferences"] = metadata.get("ownerReferences") or claim_retention.first_owners(stateful_set)
        claims.append(
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim["spec"]}
        )
    return claims


def identity_labels(name: str, ordinal: int) -> dict[str, str]:
    return {POD_NAME_LABEL: name, INDEX_LABEL: str(ordinal)}


def pod_for(stateful_set: Object, ordinal: int, revision: Object) -> Object:
    """The Pod of an ordinal, from the template of a revision."""
    template = copy_object((revision.get("data") or {}).get("spec", {}).get("template") or {})
    template.pop("$patch", None)
    pod = pod_from_template(template, stateful_set, owner_reference(stateful_set, STATEFUL_SETS))
    name = f"{stateful_set['metadata']['name']}-{ordinal}"
    pod["metadata"]["name"] = name
    pod["metadata"]["labels"] |= {**identity_labels(name, ordinal), HASH_LABEL: revision["metadata"]["name"]}
    spec = pod["spec"]
    spec["hostname"] = name
    if stateful_set["spec"].get("serviceName"):
        spec["subdomain"] = stateful_set["spec"]["serviceName"]
    claimed = {
        template["metadata"]["name"]: {
            "name": template["metadata"]["name"],
            "persistentVolumeClaim": {"claimName": claim_name(stateful_set, template, ordinal)},
        }
        for template in stateful_set["spec"].get("volumeClaimTemplates") or ()
    }
    if claimed:
        spec["volumes"] = [*claimed.values(), *(v for v in spec.get("volumes") or () if v["name"] not in claimed)]
    return pod


class StatefulSetController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._events = context.events("statefulset-controller")
        self._written = WrittenVersions()
        self._claimer = Claimer(context.client, STATEFUL_SETS, resources.PODS)
        self._sets = context.informers.of(STATEFUL_SETS)
        self._pods = context.informers.of(resources.PODS)
        self._pods.add_index(BY_CONTROLLER, controller_index)
        self._claims = context.informers.of(CLAIMS)
        revisions = context.informers.of(REVISIONS)
        revisions.add_index(BY_CONTROLLER, controller_index)
        self._keeper = RevisionKeeper(context.client, STATEFUL_SETS, revisions, self._written)
        self.controller = Controller("statefulset-controller", self.reconcile, workers=5)
        retry_refused_pods(self.controller, context)
        enqueue_all(self.controller, self._sets)
        self._sets.add_handler(on_delete=lambda obj: self._written.forget(obj["metadata"]["uid"]))
        OwnedPods(self._sets, self.controller.queue).follow(self._pods)
        self._claims.add_handler(on_delete=self._claim_deleted)

    async def run(self) -> None:
        await self.controller.run()

    def _claim_deleted(self, claim: Object) -> None:
        """Requeue the claim's StatefulSet, because a Pod may be waiting for the claim to be recreated."""
        namespace, name = key_of(claim)
        for stateful_set in self._sets.list(namespace):
            templates = stateful_set["spec"].get("volumeClaimTemplates") or ()
            own_name = stateful_set["metadata"]["name"]
            if any(name.startswith(f"{template['metadata']['name']}-{own_name}-") for template in templates):
                self.controller.enqueue(stateful_set)

    # --- reconciliation ---

    async def reconcile(self, key: Key) -> Requeue | None:
        stateful_set = self._sets.get(key)
        if stateful_set is None:
            return None
        uid = stateful_set["metadata"]["uid"]
        if not self._written.seen(uid):
            return Requeue(CATCH_UP)
        candidates = self._pods.by_index(BY_CONTROLLER, uid) + self._pods.by_index(
            BY_CONTROLLER, f"orphan/{key.namespace}"
        )
        named = [pod for pod in candidates if ordinal_of(pod, stateful_set) is not None]
        pods = await self._claimer.claim(stateful_set, set_selector(stateful_set), named)
        history = await self._keeper.sync(stateful_set)
        update = str(history.update["metadata"]["name"])
        current = str((stateful_set.get("status") or {}).get("currentRevision") or update)
        known = {r["metadata"]["name"]: r for r in history.every}
        if current not in known:
            current = update
        now = utc_now()
        failure: ApiError | None = None
        if not is_being_deleted(stateful_set):
            by_ordinal = {o: p for p in pods if (o := ordinal_of(p, stateful_set)) is not None}
            step = plan_step(stateful_set, by_ordinal, current, update, now)
            try:
                await self._set_claim_owners(stateful_set, by_ordinal, step)
                await self._apply(stateful_set, step, known)
            except ApiError as error:
                failure = error  # still update the status
        status = status_of(stateful_set, pods, current, update, history.collisions, now)
        if status != (stateful_set.get("status") or {}):
            changed = {**copy_object(stateful_set), "status": status}
            written = await self._client.update(STATEFUL_SETS, changed, subresource="status")
            self._written.wrote(uid, self._sets, written)
        if failure is not None:
            raise failure
        live = {current, update, *(revision_label(pod) for pod in pods)}
        await self._keeper.clean_up(stateful_set, history, live)
        minimum = int(stateful_set["spec"].get("minReadySeconds") or 0)
        waits = [wait for pod in pods if (wait := seconds_until_available(pod, minimum, now))]
        return Requeue(min(waits)) if waits else None

    async def _apply(self, stateful_set: Object, step: Step, revisions: Mapping[str, Object]) -> None:
        for ordinal in step.pending:
            await self._create_claims(stateful_set, ordinal)
        for pod in step.repair:
            await self._repair(stateful_set, pod)

        async def create(number: int) -> None:
            await self._create(stateful_set, step.create[number], revisions[step.create[number].revision])

        _, failure = await slow_start(len(step.create), create)
        if failure is not None:
            raise failure
        for pod in step.delete:
            await self._delete(stateful_set, pod)

    async def _create(self, stateful_set: Object, planned: Create, revision: Object) -> None:
        pod = pod_for(stateful_set, planned.ordinal, revision)
        name, namespace = pod["metadata"]["name"], key_of(stateful_set).namespace
        for claim in claims_of(stateful_set, planned.ordinal):
            existing = self._claims.get(Key(namespace, claim["metadata"]["name"]))
            if existing is not None and claim_retention.blocks_pod(stateful_set, existing, name):
                return  # the claim is deleted with the former Pod, which requeues the set
        try:
            await self._create_claims(stateful_set, planned.ordinal)
            created = await self._client.create(resources.PODS, pod)
        except AlreadyExists:
            raise  # stale cache or a name conflict: the next sync determines which
        except ApiError as error:
            if not is_being_emptied(error):
                self._record_pod_event(stateful_set, "Create", name, error)
            raise
        self._written.wrote(stateful_set["metadata"]["uid"], self._pods, created)
        self._record_pod_event(stateful_set, "Create", name)

    async def _repair(self, stateful_set: Object, pod: Object) -> None:
        """Restore a Pod's identity labels."""
        namespace, name = key_of(pod)
        labels = identity_labels(name, ordinal_of(pod, stateful_set) or 0)
        patch = {"metadata": {"uid": pod["metadata"]["uid"], "labels": labels}}
        written = await self._client.patch(resources.PODS, name, patch, namespace=namespace)
        self._written.wrote(stateful_set["metadata"]["uid"], self._pods, written)
        self._record_pod_event(stateful_set, "Update", name)

    async def _delete(self, stateful_set: Object, pod: Object) -> None:
        name = key_of(pod).name
        try:
            last = await delete_by_uid(self._client, resources.PODS, pod)
        except (NotFound, Conflict):
            return
        except ApiError as error:
            self._record_pod_event(stateful_set, "Delete", name, error)
            raise
        self._written.wrote(stateful_set["metadata"]["uid"], self._pods, last)
        self._record_pod_event(stateful_set, "Delete", name)

    def _record_pod_event(self, stateful_set: Object, verb: str, subject: str, error: ApiError | None = None) -> None:
        action = f"{verb} Pod {subject} in StatefulSet {stateful_set['metadata']['name']}"
        if error is None:
            self._events.record(stateful_set, "Normal", f"Successful{verb}", f"{action} successful")
        else:
            self._events.record(
                stateful_set, "Warning", f"Failed{verb}", f"{action} failed error: {error}", cause=error.cause
            )

    # --- claims --------------------------------------------------------------------------------------------

    async def _create_claims(self, stateful_set: Object, ordinal: int) -> None:
        """Create a Pod's missing claims. Raises Conflict if one is being deleted, as the Pod could never start."""
        name = f"{stateful_set['metadata']['name']}-{ordinal}"
        for claim in claims_of(stateful_set, ordinal):
            existing = self._claims.get(key_of(claim))
            if existing is not None and is_being_deleted(existing):
                raise Conflict(f"pvc {claim['metadata']['name']} is being deleted")
            if existing is not None:
                continue
            try:
                created = await self._client.create(CLAIMS, claim)
            except AlreadyExists:
                continue  # claims outlive their Pods by design
            except ApiError as error:
                if not is_being_emptied(error):
                    action = f"Create Claim {claim['metadata']['name']} for Pod {name} in StatefulSet"
                    failure = f"{action} {stateful_set['metadata']['name']} failed error: {error}"
                    self._events.record(stateful_set, "Warning", "FailedCreate", failure, cause=error.cause)
                message = f"failed to create PVC {claim['metadata']['name']}: {error}"
                raise type(error)(message, details=error.details, code=error.http_code) from error.__cause__
            self._written.wrote(stateful_set["metadata"]["uid"], self._claims, created)
            action = f"Create Claim {claim['metadata']['name']} Pod {name} in StatefulSet"
            failure = f"{action} {stateful_set['metadata']['name']} success"
            self._events.record(stateful_set, "Normal", "SuccessfulCreate", failure)

    async def _set_claim_owners(self, stateful_set: Object, pods: Mapping[int, Object], step: Step) -> None:
        """Set the claims' owner references according to the retention policy, before any Pod is deleted."""
        wanted = ordinals(stateful_set)
        for ordinal, pod in pods.items():
            for claim in self._existing_claims(stateful_set, ordinal):
                owners = claim_retention.wanted_owners(claim, stateful_set, pod, surplus=ordinal not in wanted)
                if owners is None or not (ordinal in step.reached or claim_retention.is_urgent(claim, owners)):
                    continue
                if claim_retention.has_other_controller(claim, stateful_set, pod):
                    message = (
                        f"PersistentVolumeClaim {claim['metadata']['name']} has a conflicting OwnerReference that acts "
                        "as a managing controller, the retention policy is ignored for this claim"
                    )
                    self._events.record(stateful_set, "Warning", "ConflictingController", message)
                changed = copy_object(claim)
                changed["metadata"]["ownerReferences"] = list(owners)
                written = await self._client.update(CLAIMS, changed)
                self._written.wrote(stateful_set["metadata"]["uid"], self._claims, written)
                if ordinal in wanted and phase(pod) != "Pending":
                    self._record_pod_event(stateful_set, "Update", pod["metadata"]["name"])

    def _existing_claims(self, stateful_set: Object, ordinal: int) -> Sequence[Object]:
        namespace = key_of(stateful_set).namespace
        names = (claim_name(stateful_set, t, ordinal) for t in stateful_set["spec"].get("volumeClaimTemplates") or ())
        return [claim for name in names if (claim := self._claims.get(Key(namespace, name))) is not None]
