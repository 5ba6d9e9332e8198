"""
Finds out what a cluster lacks to start an application.

The status and the operations ask the same question.
"""

import asyncio

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.contents import is_lost
from cluster.data.applications.inventory import InventoryReader, why_not_ready
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import is_using, mounted_claims
from cluster.data.applications.writers import is_spawned
from cluster.data.standbys.scheduling import SiteReader, why_cannot_start
from cluster.machinery.objects import is_ready, name_of
from cluster.problems import Problem
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState
from federation.applications.decisions.refusals import REFUSED, is_optional, refused_start, why_cannot_hand_over
from federation.applications.decisions.situation import ReplicaReading, Situation
from federation.applications.members.access import FAILURES, READ_TIMEOUT, Members, describe_failure
from federation.applications.standby.admission import Admission
from federation.applications.state.data import ApplicationData
from federation.placement.volumes.patterns import matches

_STORAGE_CLASSES = resources.named("storageclasses.storage.k8s.io")


async def what_standby_lacks(
    data: ApplicationData,
    members: Members,
    cluster: str,
    state: DataState,
    situation: Situation,
    *,
    cached: bool = False,
) -> Problem | None:
    """Return the first thing that the cluster lacks. One that cannot be read gets only a warning, and is tried."""
    if cluster in situation.outdated:
        return situation.outdated[cluster]
    try:
        async with asyncio.timeout(READ_TIMEOUT):
            member = members.client(cluster, cached=cached)
            sites = members.site_reader(cluster, cached=cached)
            problem = await _lacks_storage(data, member, cluster, situation)
            if cluster != state.cluster:
                problem = problem or await _lacks_objects(data, member, cluster, situation)
                problem = problem or await _claim_in_use(member, cluster, state, situation)
                problem = problem or await _lacks_nodes(data, member, cluster, situation, sites)
            return problem
    except FAILURES as error:
        return Problem(Reason.REPOSITORY_NOT_CHECKED, f"cannot check standby {cluster}: {describe_failure(error)}")


async def what_standby_refuses(
    data: ApplicationData, members: Members, cluster: str, state: DataState, situation: Situation
) -> Problem | None:
    """
    Ask the cluster afresh for an operation, and return a refusal that prevents it.

    A healthy application is not stopped for a cluster that refuses anything. A failover asks only a cluster that has
    refused to start the application, so that no other one waits for a dry run.
    """
    admission = Admission(data, members, situation.key, cluster)
    if not is_optional(state, situation):
        known = refused_start(situation.checks.refusals.get(cluster, ()))
        return refused_start(await admission.problems(state, situation, cached=False)) if known else None
    if (problem := why_cannot_hand_over(state, situation)) or cluster == state.cluster:
        return problem
    problems = await admission.problems(state, situation, cached=False)
    if (refusal := next((each for each in problems if each.reason in REFUSED), None)) is None:
        return None
    return Problem(refusal.reason, refusal.message + f"; run `{refusal.command}`" * bool(refusal.command))


async def read_replica(member: ApiClient, state: DataState, situation: Situation) -> ReplicaReading:
    """Raises ApiError."""
    inventory = await InventoryReader(situation.key.namespace).read(
        member, situation.declared.owners, lambda claim: matches(name_of(claim), state.replicated)
    )
    claims = [
        claim
        for name, claim in inventory.claims.items()
        if claim.identity
        and situation.declared.uses(name)
        and (matches(name, state.replicated) or not state.replicated)
        if not (is_lost(claim.manifest) or claim.manifest["metadata"].get("deletionTimestamp"))
    ]
    unready = next((pod for claim in claims for pod in claim.pods if not is_ready(pod)), None)
    dead = next((claim.node for claim in claims if claim.node in inventory.dead_nodes), "")
    return ReplicaReading(
        origin=state.origin,
        contents={name_of(claim.manifest): claim.identity for claim in claims},
        unready=f"Pod {name_of(unready)} {why_not_ready(unready, inventory.dead_nodes)}" if unready else "",
        dead_node=dead and f"node {dead} is not ready",
    )


async def _exists(member: ApiClient, kind: str, name: str, namespace: str) -> bool:
    return await get_or_none(member, resources.named(f"{kind.lower()}s"), name, namespace) is not None


async def _lacks_storage(
    data: ApplicationData, member: ApiClient, cluster: str, situation: Situation
) -> Problem | None:
    secret = data.rendered(situation.key, cluster)["spec"]["repository"]["secretName"]
    if not await _exists(member, "Secret", secret, situation.key.namespace):
        return Problem(
            Reason.STANDBY_LACKS_SECRET, f"standby {cluster} lacks Secret {secret}; create it in the federation"
        )
    classes = situation.checks.needs.storage_classes
    if classes and (lacking := classes - set(map(name_of, await list_all(member, _STORAGE_CLASSES, "")))):
        remedy = f"create it, or join the cluster again with --storage-class {min(lacking)}"
        why = f"standby {cluster} lacks StorageClass {min(lacking)}; {remedy}"
        return Problem(Reason.STANDBY_LACKS_STORAGE_CLASS, why)
    return None


async def _lacks_objects(
    data: ApplicationData, member: ApiClient, cluster: str, situation: Situation
) -> Problem | None:
    """Find a missing Secret or ConfigMap, which only the kubelet would notice. An operator may create them."""
    for needed in () if situation.declared.operated else data.unfederated_objects(situation.key, cluster):
        if needed.kind != "ServiceAccount" and not await _exists(member, needed.kind, needed.name, needed.namespace):
            entry = "it" if needed.kind == "Secret" else f"{needed.kind}/{needed.name}"
            remedy = f"add {entry} to the schedule's spec.{'secrets' if needed.kind == 'Secret' else 'savedObjects'}"
            why = f"standby {cluster} lacks {needed.kind} {needed.name}; {remedy}, or create it in the federation"
            return Problem(Reason.STANDBY_LACKS_OBJECT, why)
    return None


async def _claim_in_use(member: ApiClient, cluster: str, state: DataState, situation: Situation) -> Problem | None:
    """Find a Pod that would block a restore. A replica's Pods keep their claims, and a deleted Pod is waited for."""
    has_replica = any(replica.cluster == cluster for replica in state.replicas)
    replicated = (state.replicated or state.claims) if has_replica else ()
    for pod in await list_all(member, resources.PODS, situation.key.namespace):
        claims = [
            name
            for name in mounted_claims(pod).values()
            if matches(name, state.claims) and not matches(name, replicated)
        ]
        if is_using(pod, claims) and not pod["metadata"].get("deletionTimestamp"):
            is_settling = any(entry.cluster == cluster and not entry.until for entry in state.unmerged)
            is_leftover = is_settling and (pod["metadata"].get("ownerReferences") or is_spawned(pod))
            advice = "if it is the application's own, it will be deleted" if is_leftover else "stop that Pod"
            why = f"in standby {cluster}, Pod {name_of(pod)} uses claim {claims[0]}; {advice}"
            return Problem(Reason.CLAIM_IN_USE, why)
    return None


async def _lacks_nodes(
    data: ApplicationData, member: ApiClient, cluster: str, situation: Situation, sites: SiteReader
) -> Problem | None:
    """Return why the Pods would not fit. `check_room` covers a cluster that can grow, and holds no failover."""
    if cluster in situation.growing:
        return None
    why = await why_cannot_start(
        member, situation.key.namespace, data.essential_pods(situation.key, cluster), {}, sites
    )
    return Problem(Reason.CANNOT_SCHEDULE, f"in standby {cluster}, {why}") if why else None
