"""Drains a Node, for every command and for the maintenance window."""

from collections.abc import Iterable, Sequence

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Key, Object, is_being_deleted, key_of
from cluster.machinery.pod_claims import claim_keys
from cluster.machinery.status_errors import ApiError, Conflict, NotFound, TooManyRequests
from cluster.maintenance import drain_rules as rules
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
    """

    def __init__(
        self, client: ApiClient, node: str, *, seconds: float, job_seconds: float, evicts: bool = True
    ) -> None:
        """
        Args:
            seconds: How long evictions may be refused. An evicted Pod also gets its grace period.
            job_seconds: How long the running Jobs may take before that. An evicted Job starts again, or fails.
            evicts: False for the only node of a cluster, whose drain only waits for Jobs.
        """
        self._client, self._node, self._seconds, self._evicts = client, node, seconds, evicts
        self._job_limit = Wait(job_seconds)
        self._limit: Wait | None = None
        self._job_pods: set[str] | None = None
        self._pods: set[str] | None = None
        self._grace_periods: dict[str, Wait] = {}
        self.ended_jobs: list[str] = []
        """NAMESPACE/NAME of each Job that has lost a Pod, or that loses one when the only node shuts down."""

    @property
    def is_waiting_for_jobs(self) -> bool:
        return self._limit is None

    @property
    def has_evicted(self) -> bool:
        return self._pods is not None

    @property
    def is_overdue(self) -> bool:
        limits = (self._limit, *self._grace_periods.values())
        return all(limit is not None and limit.is_over for limit in limits)

    async def step(self) -> str:
        """Evict what can go now. Return what the drain waits for, or "" when it has finished. Raises ApiError."""
        listed = await pods_to_evict(self._client, self._node)
        pods = [pod for pod in listed if self._pods is None or _uid(pod) in self._pods]
        if self._limit is None:
            if jobs := self._awaited_jobs(pods):
                return f"Job {', '.join(jobs)} is still running"
            self._limit = Wait(self._seconds)
        if not self._evicts:
            self.ended_jobs = sorted({rules.job_of(pod) for pod in pods} - {""})
            return ""
        self._grace_periods = {_uid(pod): self._grace_period(pod) for pod in pods if is_being_deleted(pod)}
        return await self._evict_next(pods) or (f"Pod {key_of(pods[0])} is still terminating" if pods else "")

    def _awaited_jobs(self, pods: Sequence[Object]) -> list[str]:
        running = {_uid(pod): rules.job_of(pod) for pod in pods if rules.job_of(pod) and not is_being_deleted(pod)}
        if self._job_pods is None:
            self._job_pods = set(running)
        return [] if self._job_limit.is_over else sorted({running[uid] for uid in running.keys() & self._job_pods})

    async def _evict_next(self, pods: Sequence[Object]) -> str:
        """Return why a Pod cannot be evicted. No Pod stops that its budget does not protect, unless all can."""
        running = [pod for pod in pods if not is_being_deleted(pod)]
        in_turns, obstacle = await self._check_budgets(running) if running else ([], "")
        wave = rules.next_to_evict(pods, in_turns)
        if not (self.has_evicted and in_turns):
            obstacle = await self._first_refusal(running, dry_run=True) or obstacle
        if obstacle:
            return obstacle
        self._pods = set(map(_uid, pods))
        refusals = [await self._first_refusal([pod]) for pod in wave] if in_turns else [await self._first_refusal(wave)]
        return next(filter(None, refusals), "")

    async def _check_budgets(self, pods: Sequence[Object]) -> tuple[list[Object], str]:
        """Return the Pods that must go one after another, each when a successor is ready, and why some never can."""
        tight = list(rules.tight_budgets((await self._client.list(_BUDGETS))["items"], pods))
        nodes, in_turns = (await self._client.list(resources.NODES))["items"] if tight else [], []
        for budget in tight:
            volumes = await self._volumes(key for pod in budget.pods for key in claim_keys(pod, ephemeral=False))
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

    async def _first_refusal(self, pods: Sequence[Object], *, dry_run: bool = False) -> str:
        for pod in pods:
            try:
                why = await evict(self._client, pod, dry_run=dry_run)
            except ApiError as error:  # for example, the Pod has two budgets, or a webhook denies its eviction
                why = str(error)
            if why:
                return f"Pod {key_of(pod)} cannot be evicted: {why}"
            if not dry_run:
                self._grace_periods[_uid(pod)] = self._grace_period(pod)
                self.ended_jobs = sorted({*self.ended_jobs, rules.job_of(pod)} - {""})
        return ""

    def _grace_period(self, pod: Object) -> Wait:
        seconds = min(rules.grace_seconds(pod), _MAX_GRACE_SECONDS) + _CLEANUP_SECONDS
        return self._grace_periods.get(_uid(pod)) or Wait(seconds)


async def pods_to_evict(client: ApiClient, node: str) -> list[Object]:
    """Return the Pods that a drain which began now would evict."""
    pods = (await client.list(resources.PODS, field_selector=f"spec.nodeName={node}"))["items"]
    return [pod for pod in pods if not rules.is_skipped(pod)]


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
