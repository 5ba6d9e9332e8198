"""Stop workloads, and start them again. Each step can be repeated."""

from collections.abc import Callable, Collection, Iterable, Sequence

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.data.applications.dead_nodes import abandon_pods, node_of, pods_on_dead_nodes
from cluster.data.applications.finished_jobs import JOBS
from cluster.data.applications.objects import is_generated, runs_pods
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import (
    can_stop,
    deletes_claims_when_scaled,
    is_held,
    is_stopped,
    is_using,
    replica_claims,
    start_patch,
    stop_patch,
)
from cluster.data.errors import BackupError, Reason
from cluster.data.kinds import WORKLOADS, title_of
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Object, key_of, name_of, owner_uids
from cluster.machinery.status_errors import Conflict, NotFound


async def _workloads(client: ApiClient, namespace: str) -> list[Object]:
    return [obj for resource in WORKLOADS for obj in await list_all(client, resource, namespace) if runs_pods(obj)]


async def stopped_workloads(client: ApiClient, namespace: str, claims: Collection[str]) -> list[Object]:
    # A ReplicaSet inherits the annotations of its Deployment.
    workloads = [obj for obj in await _workloads(client, namespace) if _is_job(obj) or not is_generated(obj)]
    return [obj for obj in workloads if is_stopped(obj) and replica_claims(obj, claims)]


def _is_job(obj: Object) -> bool:
    return bool(obj["kind"] == JOBS.kind)


async def workloads_using(
    client: ApiClient, namespace: str, claims: Collection[str], *, with_jobs: bool = False
) -> list[Object]:
    """
    Return the workloads to stop in order to release the claims. Raises BackupError if that would not be enough.

    Stopping a CronJob does not end its Jobs. They are left to finish, unless they are to be stopped too: `with_jobs`.
    """
    listed = await _workloads(client, namespace)
    uids = {obj["metadata"]["uid"] for obj in listed}
    own = [obj for obj in listed if not (owner_uids(obj) & uids or is_generated(obj)) or (with_jobs and _is_job(obj))]
    ending = {obj["metadata"]["uid"] for obj in (*own, *filter(_is_job, listed))}
    ending |= {obj["metadata"]["uid"] for obj in listed if owner_uids(obj) & ending}
    for pod in await pods_using(client, namespace, claims):
        if not owner_uids(pod) & ending and not pod["metadata"].get("deletionTimestamp"):
            why = f"Pod {name_of(pod)} uses a claim, and has no built-in workload that could start it again"
            raise BackupError(why, "Stop the Pod yourself.", Reason.CLAIM_IN_USE)
    workloads = [obj for obj in own if replica_claims(obj, claims)]
    # Changing the policy for a while is not safe where another tool reconciles the object.
    if unsafe := next(filter(deletes_claims_when_scaled, workloads), None):
        advice = "Set persistentVolumeClaimRetentionPolicy.whenScaled to Retain."
        raise BackupError(f"stopping {title_of(unsafe)} would delete its claims", advice)
    return workloads


async def why_stopping_fails(
    client: ApiClient, namespace: str, claims: Collection[str], workloads: Iterable[Object]
) -> str:
    """Return what would still use the claims if the workloads were stopped now. Raises BackupError for a dead node."""
    pods, stopped = await pods_using(client, namespace, claims), {obj["metadata"]["uid"] for obj in workloads}
    await require_no_dead_node(client, pods)
    for job in await list_all(client, JOBS, namespace):
        is_running = runs_pods(job) and not job["spec"].get("suspend")
        if is_running and replica_claims(job, claims) and job["metadata"]["uid"] not in stopped:
            return f"{title_of(job)} uses a claim, and has not finished"
    ending = (pod for pod in pods if pod["metadata"].get("deletionTimestamp"))
    return next((f"Pod {name_of(pod)} uses a claim, and has not terminated" for pod in ending), "")


async def require_no_dead_node(client: ApiClient, pods: Sequence[Object]) -> None:
    """Raises BackupError for a Pod on a dead node, which never ends and may still write."""
    if stuck := await pods_on_dead_nodes(client, pods):
        why = f"a claim is in use by Pod {name_of(stuck[0])} on node {node_of(stuck[0])}, which does not respond"
        raise BackupError(why, "Start the node, or remove it from the cluster.", Reason.CLAIM_IN_USE)


async def stop_workloads(client: ApiClient, workloads: Iterable[Object], *, hold: bool = True) -> None:
    """With `hold`, no backup or restore starts the workloads again, even if it had stopped them first."""
    for workload in workloads:
        await _change(client, workload, lambda current: stop_patch(current, hold=hold))


async def start_workloads(client: ApiClient, workloads: Iterable[Object]) -> None:
    for workload in workloads:
        await _change(client, workload, start_patch)


async def resume_workloads(client: ApiClient, workloads: Iterable[Object]) -> None:
    """Start the workloads that no other operation holds."""
    for workload in workloads:
        await _change(client, workload, lambda current: {} if is_held(current) else start_patch(current))


async def _change(client: ApiClient, workload: Object, patch_for: Callable[[Object], Object]) -> None:
    """Patch a workload and keep its field managers, so that the next server-side apply does not conflict."""
    resource = resources.by_kind(workload["apiVersion"], workload["kind"])
    if resource is None or not can_stop(workload):
        raise BackupError(f"{title_of(workload)} cannot be stopped and started")
    namespace, name = key_of(workload)

    async def attempt() -> str:
        try:
            current = await client.get(resource, name, namespace=namespace)
            if not (patch := patch_for(current)):
                return ""
            patch["metadata"]["resourceVersion"] = current["metadata"]["resourceVersion"]
            await client.patch(resource, name, patch, namespace=namespace)
            if managers := current["metadata"].get("managedFields"):
                await client.patch(resource, name, {"metadata": {"managedFields": managers}}, namespace=namespace)
        except Conflict:
            return f"another client keeps changing {title_of(workload)}"
        except NotFound:  # a deleted workload has no Pods to stop or start
            return ""
        return ""

    await wait_until(attempt, 60)


async def pods_using(client: ApiClient, namespace: str, claims: Collection[str]) -> list[Object]:
    return [pod for pod in await list_all(client, resources.PODS, namespace) if is_using(pod, claims)]


async def wait_until_unused(
    client: ApiClient, namespace: str, claims: Collection[str], seconds: float = 300, *, will_set_aside: bool = False
) -> None:
    """
    Raises BackupError immediately for a Pod on a dead node, which never ends and may still write.

    Such a Pod is given up once it is being deleted, if the caller `will_set_aside` the volumes and writes to new ones.
    """

    async def obstacle() -> str:
        pods = await pods_using(client, namespace, claims)
        if will_set_aside:
            pods = await abandon_pods(client, pods)
        else:
            await require_no_dead_node(client, pods)
        return f"a claim is in use by Pod {', '.join(map(name_of, pods))}" if pods else ""

    await wait_until(obstacle, seconds, Reason.CLAIM_IN_USE)
