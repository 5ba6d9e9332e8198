"""Removes the protection of a namespace. Each step can be repeated after an interruption."""

import asyncio
import contextlib

from cluster.api.resources import CONFIG_MAPS
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.kinds import SCHEDULES
from cluster.data.leases import fences
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.waiting import Wait
from federation.api.refs import Ref
from federation.api.resources import PROPAGATION_POLICIES
from federation.applications.command.options import rejected
from federation.applications.command.plan import Federation, Stored, require_no_operation
from federation.applications.command.saving import BINDINGS, ROLES, role_name
from federation.applications.command.writing import put
from federation.applications.description.objects import data_of, group_of, is_own, unprotected_spec
from federation.errors import FederateError
from federation.migration.progress import Placed, until
from federation.migration.promote import POLICY_SECONDS

_FENCE_SECONDS, _POLL_SECONDS, _READ_SECONDS = 60, 1, 10


def removal_steps(namespace: str, stored: Stored) -> list[str]:
    """Return nothing if the namespace is not protected. Raises WrongInputError."""
    require_no_operation(namespace, stored)
    steps = []
    if others := [name for name in group_of(stored.policy) if name != namespace]:
        steps.append(f"Take {namespace} out of its group with {', '.join(others)}.")
    if data_of(stored.policy):
        steps.append(f"Keep the application in {_home(stored)}, without a failover.")
        steps.append("Delete the standby's copy and its recovery points.")
    if stored.schedule is not None:
        repository = stored.schedule["spec"]["repository"]
        steps.append(f"Stop the backups and drills. The backups stay in {repository['url']}/{namespace}.")
        steps.append(
            f"Keep the claims, and the repository's password in Secret {namespace}/{repository['secretName']}."
        )
    return steps


def _home(stored: Stored) -> str:
    """Raises WrongInputError."""
    first = ((stored.policy or {})["spec"].get("placement", {}).get("clusterAffinities") or [{}])[0].get("clusterNames")
    is_unstarted = not stored.data or stored.data.is_new or not stored.data.origin
    homes = {stored.cluster} if stored.cluster else stored.clusters_with_claims
    if len(homes := homes or set(first or () if is_unstarted and not stored.workloads else ())) != 1:
        raise rejected("no single cluster is known to have the data", "Do what `federate status` recommends first.")
    return str(homes.pop())


async def remove(client: ApiClient, namespace: str, stored: Stored) -> None:
    """The schedule goes last, so that the federation does not take this for the deletion of an application."""

    def has_data(placed: Placed) -> str:
        return "the changed policy has not taken effect" if placed.data else ""

    if stored.policy is not None and data_of(stored.policy):
        policy = {**stored.policy, "spec": unprotected_spec(stored.policy, _home(stored))}
        await put(client, PROPAGATION_POLICIES, policy, "spec")
    await until(client, [Ref(SCHEDULES.group, SCHEDULES.kind, namespace, namespace)], has_data, POLICY_SECONDS)
    for kind in (BINDINGS, ROLES):
        if (access := await get_or_none(client, kind, role_name(namespace), namespace)) and is_own(access):
            await client.delete(kind, role_name(namespace), namespace=namespace)
    with contextlib.suppress(NotFound):
        await client.delete(SCHEDULES, namespace, namespace=namespace)


def fenced_cluster(stored: Stored) -> str:
    """Return the cluster that may have the application's fence, also after an interrupted removal."""
    if data := data_of(stored.policy):
        return _home(stored) if data.get("fencing") else ""
    pinned = stored.policy["spec"].get("placement", {}).get("clusterAffinity", {}) if stored.policy else {}
    return str(next(iter(pinned.get("clusterNames") or ()), ""))


async def wait_until_unfenced(federation: Federation, namespace: str, cluster: str) -> None:
    """Wait until the member's nodes run the Pods without a lease. Raises FederateError."""
    wait = Wait(_FENCE_SECONDS, _POLL_SECONDS)
    while cluster in federation.clusters and (why := await _why_fenced(federation, namespace, cluster)):
        if not await wait.pause():
            raise FederateError(
                f"the application of namespace {namespace} may still need a lease in {cluster}",
                why=why,
                next_step="Keep the bucket and its keys, check `federate status`, and run the same command again.",
            )


async def _why_fenced(federation: Federation, namespace: str, cluster: str) -> str:
    if (member := federation.members.get(cluster)) is None:
        return f"the federation has no usable credentials for {cluster}"
    try:
        async with asyncio.timeout(_READ_SECONDS):
            present = fences.fences_in(await get_or_none(member, CONFIG_MAPS, fences.NAME, fences.NAMESPACE))
    except (ApiError, TimeoutError, ValueError) as error:
        return f"cannot read its fences: {str(error) or 'the request timed out'}"
    is_fenced = Key(namespace, namespace) in present
    return f"ConfigMap {fences.NAMESPACE}/{fences.NAME} still has its fence" if is_fenced else ""
