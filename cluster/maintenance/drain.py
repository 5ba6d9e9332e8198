"""Drains a Node, for every command and for the maintenance window."""

from collections.abc import Iterable, Sequence
from functools import reduce

from cluster.api import resources
from cluster.api.quota import is_terminal
from cluster.api.storage.replicas import Reason
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Key, Object, is_being_deleted, key_of
from cluster.machinery.pod_claims import claim_keys
from cluster.machinery.status_errors import ApiError, Conflict, NotFound, TooManyRequests
from cluster.maintenance import drain_rules as rules, replica_rules
from cluster.maintenance.replica_rules import Outlook, ReplicatedClaim, outlook
from cluster.maintenance.replicas import read_replicated_claims
from cluster.waiting import Wait

_BUDGETS, _CLAIMS, _VOLUMES = map(
    resources.named, ("poddisruptionbudgets.policy", "persistentvolumeclaims", "persistentvolumes")
)
_MAX_GRACE_SECONDS, _CLEANUP_SECONDS = 3600, 30


class Drain:
    """
    One drain. Cordon the Node first: some database operators protect their primary with a budget, and switch over then.

    Like kubectl, it waits only for the Pods that were there when it began to evict. The successor of a Pod that
    tolerates the cordon may return to the Node, and stops with it.

    It evicts nothing while a replicated claim waits for its replica, and ends when those claims have left the Node.
    """

    def __init__(
        self, client: ApiClient, node: str, *, seconds: float, job_seconds: float, evicts: bool = True
    ) -> None:
        """
        Args:
            seconds: How long evictions may be refused. An evicted Pod also gets its grace period. Replicas get the same
                time to become current, and their claims to switch.
            job_seconds: How long the running Jobs, and other Pods that run to completion, may take before that.
            evicts: False for the only node of a cluster, whose drain only waits for Jobs.
        """
        self._client, self._node, self._seconds, self._evicts = client, node, seconds, evicts
        self._job_limit = Wait(job_seconds)
        self._limit: Wait | None = None
        self._replica_limit: Wait | None = None
        self._notice = Wait(replica_rules.NOTICE_SECONDS)
        self._job_pods: set[str] | None = None
        self._pods: set[str] | None = None
        self._grace_periods: dict[str, Wait] = {}
        self.losses = rules.Losses()
        """On the only node, they happen when it shuts down."""

    @property
    def is_waiting_for_jobs(self) -> bool:
        return self._limit is None

    @property
    def is_waiting_for_replicas(self) -> bool:
        return self._replica_limit is not None

    @property
    def has_evicted(self) -> bool:
        return self._pods is not None

    @property
    def is_overdue(self) -> bool:
        limits = (self._replica_limit or self._limit, *self._grace_periods.values())
        return all(limit is not None and limit.is_over for limit in limits)

    async def step(self) -> str:
        """Evict what can go now. Return what the drain waits for, or "" when it has finished. Raises ApiError."""
        listed = await pods_to_evict(self._client, self._node)
        pods = [pod for pod in listed if self._pods is None or _uid(pod) in self._pods]
        if self._limit is None:
            if jobs := self._awaited_jobs(pods):
                return f"{', '.join(jobs)} {'is' if len(jobs) == 1 else 'are'} still running"
            self._limit = Wait(self._seconds)
        if not self._evicts:
            self.losses = reduce(rules.Losses.including, pods, self.losses)
            return ""
        self._grace_periods = {_uid(pod): self._grace_period(pod) for pod in pods if is_being_deleted(pod)}
        claims = await read_replicated_claims(self._client)
        if why := self._awaited_replica(claims) if pods else await _why_claims_remain(self._client, self._node, claims):
            self._replica_limit = self._replica_limit or Wait(self._seconds)
            return why
        if self._replica_limit is not None:
            self._replica_limit, self._limit = None, self._limit if self.has_evicted else Wait(self._seconds)
        following = set(replica_rules.following_claims(claims, listed))
        return await self._evict_next(pods, following) or (
            f"Pod {key_of(pods[0])} is still terminating" if pods else ""
        )

    def _awaited_replica(self, claims: Iterable[ReplicatedClaim]) -> str:
        """Right after the cordon, the controller manager may be about to replace a replica that is unusable."""
        for claim in (claim for claim in claims if claim.record.node == self._node):
            may_change = claim.reason == Reason.REPLICA_UNAVAILABLE and not self._notice.is_over
            if may_change or outlook(claim) is Outlook.WAITS:
                return replica_rules.describe_wait(claim)
        return ""

    def _awaited_jobs(self, pods: Sequence[Object]) -> list[str]:
        running = {_uid(pod): rules.task_of(pod) for pod in pods if rules.task_of(pod) and not is_being_deleted(pod)}
        if self._job_pods is None:
            self._job_pods = set(running)
        return [] if self._job_limit.is_over else sorted({running[uid] for uid in running.keys() & self._job_pods})

    async def _evict_next(self, pods: Sequence[Object], following: set[Key]) -> str:
        """Return why a Pod cannot be evicted. No Pod stops that its budget does not protect, unless all can."""
        engines = [pod for pod in pods if rules.may_serve_volumes(pod)]
        # A storage engine's budget refuses its eviction until the node's volumes are detached.
        users = await self._users_of_attached_volumes(pods) if engines else []
        running = [pod for pod in pods if not (is_being_deleted(pod) or (users and pod in engines))]
        in_turns, obstacle = await self._check_budgets(running, following) if running else ([], "")
        if not (self.has_evicted and in_turns):
            obstacle = await self._foreseen_refusal(running, pods) or obstacle
        if obstacle:
            return obstacle
        for pod in rules.next_to_evict(users or pods, in_turns):
            if refusal := await self._evict(pod, pods):
                obstacle = obstacle or refusal
                if not in_turns:
                    break
        return obstacle

    async def _users_of_attached_volumes(self, pods: Sequence[Object]) -> list[Object]:
        volumes = await self._volumes(key for pod in pods for key in claim_keys(pod))
        attached = {key for key, volume in volumes.items() if "local" not in volume["spec"]}
        return [pod for pod in pods if claim_keys(pod) & attached]

    async def _check_budgets(self, pods: Sequence[Object], following: set[Key]) -> tuple[list[Object], str]:
        """Return the Pods that must go one after another, each when a successor is ready, and why some never can."""
        tight = list(rules.tight_budgets((await self._client.list(_BUDGETS))["items"], pods))
        nodes, in_turns = (await self._client.list(resources.NODES))["items"] if tight else [], []
        for budget in tight:
            volumes = await self._volumes(
                key for pod in budget.pods for key in claim_keys(pod, ephemeral=False) - following
            )
            movable = [pod for pod in budget.pods if not rules.has_no_successor(pod, nodes, volumes)]
            if (pinned := len(budget.pods) - len(movable)) > budget.allowed and not self.has_evicted:
                return [], (
                    f"the disruption budget {budget.key} allows {budget.allowed} of its Pods to stop, and {pinned} "
                    "cannot run on another node"
                )
            in_turns += movable
        return in_turns, ""

    async def _volumes(self, claims: Iterable[Key]) -> dict[Key, Object]:
        volumes = {}
        for key in claims:
            claim = await get_or_none(self._client, _CLAIMS, key.name, key.namespace)
            name = claim["spec"].get("volumeName") if claim and not is_being_deleted(claim) else None
            if name and (volume := await get_or_none(self._client, _VOLUMES, name)):
                volumes[key] = volume
        return volumes

    async def _foreseen_refusal(self, running: Sequence[Object], present: Sequence[Object]) -> str:
        """
        Try each eviction in a dry run, and return the first refusal.

        That one is then requested in earnest. An operator such as Strimzi refuses too, but moves the Pod itself.
        """
        for pod in running:
            if refusal := await self._refusal(pod, dry_run=True):
                await self._evict(pod, present)
                return refusal
        return ""

    async def _evict(self, pod: Object, present: Sequence[Object]) -> str:
        if not (refusal := await self._refusal(pod)):
            self._pods, self.losses = set(map(_uid, present)), self.losses.including(pod)
            self._grace_periods[_uid(pod)] = self._grace_period(pod)
        return refusal

    async def _refusal(self, pod: Object, *, dry_run: bool = False) -> str:
        try:
            why = await evict(self._client, pod, dry_run=dry_run)
        except ApiError as error:  # for example, the Pod has two budgets, or a webhook denies its eviction
            why = str(error)
        return why and f"Pod {key_of(pod)} cannot be evicted: {why}"

    def _grace_period(self, pod: Object) -> Wait:
        seconds = min(rules.grace_seconds(pod), _MAX_GRACE_SECONDS) + _CLEANUP_SECONDS
        return self._grace_periods.get(_uid(pod)) or Wait(seconds)


async def pods_to_evict(client: ApiClient, node: str) -> list[Object]:
    """Return the Pods that a drain which began now would evict."""
    return [pod for pod in await _pods_on(client, node) if not (is_terminal(pod) or rules.is_skipped(pod))]


async def is_drained(client: ApiClient, node: str) -> bool:
    """Return whether a drain which began now would have nothing to do."""
    if await pods_to_evict(client, node):
        return False
    return not await _why_claims_remain(client, node, await read_replicated_claims(client))


async def _why_claims_remain(client: ApiClient, node: str, claims: Sequence[ReplicatedClaim]) -> str:
    return replica_rules.still_leaving(claims, node, await _pods_on(client, node)) if claims else ""


async def _pods_on(client: ApiClient, node: str) -> list[Object]:
    return list((await client.list(resources.PODS, field_selector=f"spec.nodeName={node}"))["items"])


async def evict(client: ApiClient, pod: Object, *, dry_run: bool = False) -> str:
    """Evict a Pod, and never a successor with its name. Return the reason if a budget rejects that, otherwise ""."""
    namespace, name = key_of(pod)
    body = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"namespace": namespace, "name": name},
        "deleteOptions": {"preconditions": {"uid": _uid(pod)}},
    }
    try:
        await client.create(
            resources.PODS, body, name=name, subresource="eviction", params={"dryRun": "All"} if dry_run else None
        )
    except NotFound:
        return ""
    except (TooManyRequests, Conflict) as rejection:
        return str(rejection)
    return ""


def _uid(pod: Object) -> str:
    return str(pod["metadata"]["uid"])
