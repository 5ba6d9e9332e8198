"""
Stop the Pods that use a move's claims, and keep them stopped. Every function raises BackupError or ApiError.

An admission policy rejects new Pods with the claims, and new claims with their names. No workload is edited, so other
replicas keep running, and no operator, autoscaler or federation has anything to undo.
"""

import contextlib
import json
from collections.abc import Awaitable, Callable, Sequence

from cluster.api import resources
from cluster.api.quota import is_terminal
from cluster.api.storage.claims import class_of_claim
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.changes.stopping import pods_using
from cluster.data.applications.dead_nodes import dead_nodes
from cluster.data.applications.inventory import why_not_ready
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import mounted_claims
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, SESSION
from cluster.machinery.objects import Object, is_being_deleted, is_ready, labels_of, name_of
from cluster.machinery.status_errors import AlreadyExists, Forbidden, Invalid, NotFound
from cluster.maintenance.drain import evict
from cluster.maintenance.drain_rules import tight_budgets
from cluster.waiting import Wait
from provisioner.operations.volume_moves.record import MOVE, VolumeMove
from provisioner.operations.volume_moves.temporary import new_spec

POLICIES = resources.named("validatingadmissionpolicies.admissionregistration.k8s.io")
BINDINGS = resources.named("validatingadmissionpolicybindings.admissionregistration.k8s.io")
_BUDGETS = resources.named("poddisruptionbudgets.policy")
_POLL_SECONDS = 0.2
_POLICY_SECONDS = 60
_WAKE_SECONDS = 2.0


def _policy(move: VolumeMove) -> Object:
    names, volumes = json.dumps(move.names), json.dumps(sorted(move.volumes.values()))
    mounts = f"has(v.persistentVolumeClaim) && v.persistentVolumeClaim.claimName in {names}"
    has_new_volume = f"has(object.spec.volumeName) && object.spec.volumeName in {volumes}"
    rules = {
        "pods": f"!has(object.spec.volumes) || !object.spec.volumes.exists(v, {mounts})",
        CLAIMS.plural: f"!(request.name in {names}) || ({has_new_volume})",
    }
    message = f"`provision` is moving {move.subject} to another volume. If it was interrupted, see `provision status`."
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": list(rules)}
    constraints = {
        "resourceRules": [rule],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": move.namespace}},
        "objectSelector": {"matchExpressions": [{"key": SESSION, "operator": "DoesNotExist"}]},
    }
    validations = [
        {
            "expression": f'request.resource.resource != "{plural}" || {allowed}',
            "message": message,
            "reason": "Forbidden",
        }
        for plural, allowed in rules.items()
    ]
    return {"matchConstraints": constraints, "validations": validations}


async def _wait(obstacle: Callable[[], Awaitable[str]], seconds: float, advice: str = "") -> None:
    if why := await Wait(seconds, _POLL_SECONDS).last_obstacle(obstacle):
        raise BackupError(f"after {seconds:g} s, {why}", advice)


async def is_held(client: ApiClient, move: VolumeMove) -> bool:
    return await get_or_none(client, BINDINGS, move.name) is not None


async def hold(client: ApiClient, move: VolumeMove) -> None:
    """Return once the API server enforces the policy."""
    metadata = {"name": move.name, "labels": {MOVE: move.id}}
    binding = {"policyName": move.name, "validationActions": ["Deny"]}
    for resource, spec in ((POLICIES, _policy(move)), (BINDINGS, binding)):
        with contextlib.suppress(AlreadyExists):
            await client.create(resource, {"metadata": metadata, "spec": spec})

    async def obstacle() -> str:
        is_enforced = await _is_enforced(client, move)
        return "" if is_enforced else f"the API server does not enforce ValidatingAdmissionPolicy {move.name}"

    await _wait(obstacle, _POLICY_SECONDS, "Enable the admission plugin ValidatingAdmissionPolicy.")


async def release(client: ApiClient, move: VolumeMove) -> bool:
    """Return whether the Pods were held."""
    was_held = await is_held(client, move)
    for resource in (BINDINGS, POLICIES):
        with contextlib.suppress(NotFound):
            await client.delete(resource, move.name)
    if was_held:
        await Wait(_POLICY_SECONDS, _POLL_SECONDS).last_obstacle(lambda: _is_enforced(client, move))
    return was_held


async def _is_enforced(client: ApiClient, move: VolumeMove) -> bool:
    """Ask for a claim like the real one, which a LimitRange or another policy does not reject first."""
    original = await get_or_none(client, CLAIMS, move.names[0], move.namespace)
    if original is None:
        return False
    metadata = {"name": name_of(original), "namespace": move.namespace, "labels": labels_of(original)}
    claim = {"metadata": metadata, "spec": new_spec(original, class_of_claim(original), 0)}
    try:
        await client.create(CLAIMS, claim, params={"dryRun": "All"})
    except (AlreadyExists, Forbidden, Invalid, NotFound) as error:
        return f"ValidatingAdmissionPolicy '{move.name}'" in str(error)
    return False


async def wake_controllers(client: ApiClient, move: VolumeMove) -> None:
    """A controller whose Pods were rejected waits longer each time. A change of its object ends that wait."""
    for api_version, kind, name in move.controllers:
        if resource := resources.by_kind(api_version, kind):
            with contextlib.suppress(NotFound):
                for value in (move.id, None):
                    await client.patch(
                        resource, name, {"metadata": {"annotations": {MOVE: value}}}, namespace=move.namespace
                    )


def controllers_of(pods: Sequence[Object]) -> set[tuple[str, str, str]]:
    owners = (owner for pod in pods for owner in pod["metadata"].get("ownerReferences") or ())
    return {(owner["apiVersion"], owner["kind"], owner["name"]) for owner in owners if owner.get("controller")}


def count_serving(pods: Sequence[Object]) -> int:
    """A Job need not create its Pod again."""
    staying = (pod for pod in pods if not pod["metadata"].get("deletionTimestamp"))
    return sum(is_ready(pod) and all(kind != "Job" for _, kind, _ in controllers_of([pod])) for pod in staying)


async def stop_pods(client: ApiClient, move: VolumeMove, seconds: float, *, dry_run: bool = False) -> None:
    """Evict the Pods, and wait until they have ended. A dry run only waits for their disruption budgets."""

    async def obstacle() -> str:
        pods, refusals = await pods_using(client, move.namespace, move.names), []
        for pod in pods:
            if not controllers_of([pod]):
                why = f"Pod {name_of(pod)} uses a claim, and has no controller that would start it again"
                raise BackupError(why, "Stop the Pod yourself.")
            if not pod["metadata"].get("deletionTimestamp") and (why := await evict(client, pod, dry_run=dry_run)):
                refusals.append(f"Pod {name_of(pod)} cannot be evicted: {why}")
        if dry_run and not refusals and len(pods) > 1:
            return _exceeded_budget(pods, await list_all(client, _BUDGETS, move.namespace))
        if refusals or dry_run or not pods:
            return next(iter(refusals), "")
        if dead := await dead_nodes(client) & {pod["spec"].get("nodeName") for pod in pods}:
            raise BackupError(f"a Pod uses a claim on node {min(dead)}, which does not respond")
        return f"Pod {name_of(pods[0])} has not ended"

    await _wait(obstacle, seconds, "Change the disruption budget, or wait longer with --drain-timeout.")


def _exceeded_budget(pods: Sequence[Object], budgets: Sequence[Object]) -> str:
    """Return why the Pods cannot stop together. Otherwise the first would stay down while the others are refused."""
    if not (budget := next(tight_budgets(budgets, [pod for pod in pods if not is_being_deleted(pod)]), None)):
        return ""
    why = f"the disruption budget {budget.key.name} allows {budget.allowed}"
    return f"{len(budget.pods)} Pods share a claim and must stop together, but {why}"


async def users(client: ApiClient, move: VolumeMove) -> list[Object]:
    """Return the Pods that mount the claims, including those that have ended."""
    pods = (pod for pod in await list_all(client, resources.PODS, move.namespace) if SESSION not in labels_of(pod))
    return [pod for pod in pods if set(mounted_claims(pod).values()).intersection(move.names)]


async def why_not_started(client: ApiClient, move: VolumeMove, seconds: float) -> str:
    """Wait until as many Pods are ready as before the move. Return why they are not, or ""."""
    wait, woken = Wait(seconds, _POLL_SECONDS), -_WAKE_SECONDS
    while True:
        pods = [pod for pod in await users(client, move) if not is_terminal(pod)]
        if len(pods) < max(move.ready_pods, 1) and wait.elapsed >= woken + _WAKE_SECONDS:
            await wake_controllers(client, move)
            woken = wait.elapsed
        if count_serving(pods) >= move.ready_pods:
            return ""
        if not await wait.pause():
            unready = (f"Pod {name_of(pod)} {why_not_ready(pod)}" for pod in pods if not is_ready(pod))
            return next(unready, "fewer Pods use the files than before")
