"""Gives one member at a time its turn for maintenance. Each round begins with what is stored, as a new leader does."""

import asyncio
import contextlib
import hashlib
import itertools
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence

import msgspec
from msgspec.structs import replace

from cluster.client.controller import Controller, Requeue
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Key, Object, annotations_of, labels_of, name_of
from cluster.machinery.status_errors import Conflict, NotFound
from cluster.maintenance.permission import STOPPED, request_in
from federation.api.records.move_request import ROLLBACK
from federation.api.records.operation import Operation, Result, operation_of
from federation.api.resources import CLUSTERS, DATA_OPERATIONS, DNS_RECORD_SETS
from federation.applications.inventory.source import needed_nodes
from federation.applications.members.access import FAILURES, READ_TIMEOUT, Members, describe_failure
from federation.applications.state.data import ApplicationData
from federation.controller_manager.maintenance.applications import Application
from federation.controller_manager.maintenance.decisions import Facts, must_cancel, next_step
from federation.controller_manager.maintenance.old_claims import has_moved_all_writes, replace_old_claims
from federation.controller_manager.maintenance.windows import answer_window, read_window
from federation.dns.recordsets import longest_ttl
from federation.membership.health import LEAVING, READY
from federation.membership.ownership.mark import is_released
from federation.membership.remedies import requested_turns
from federation.membership.turns import MEMBER, TURN, WINDOW, Phase, Turn, describe_turn, turn_of

log = logging.getLogger(__name__)

IDLE_SECONDS, ACTIVE_SECONDS = 15.0, 2.0
"""Seconds between the rounds of a member without a turn, and with one."""
_MAX_MESSAGE = 1000


class MaintenanceController:
    """`lost_hosts` returns the federation's hosts that do not respond."""

    def __init__(
        self,
        client: ApiClient,
        data: ApplicationData,
        members: Members,
        lost_hosts: Callable[[], Awaitable[Sequence[str]]],
    ) -> None:
        self._client, self._data, self._members, self._lost_hosts = client, data, members, lost_hosts
        self._controller = Controller("maintenance", self._reconcile, workers=4)
        self._deciding = asyncio.Lock()

    async def run(self) -> None:
        """Run until cancelled."""
        await asyncio.sleep(IDLE_SECONDS)  # a new leader first learns how the members and the applications are
        self._data.clusters.add_handler(self._controller.enqueue, self._on_update)
        await self._controller.run()

    def _on_update(self, old: Object, new: Object) -> None:
        if requested_turns(old) != requested_turns(new):
            self._controller.enqueue(new)

    async def _reconcile(self, key: Key) -> Requeue | None:
        if (cluster := self._data.clusters.get(key)) is None:
            return None
        turn, status = turn_of(cluster), cluster.get("status") or {}
        is_leaving = status.get("phase") == LEAVING or is_released(cluster, utc_now())
        try:
            if not is_leaving and not self._members.why_held(key.name):
                window = await self._window(key.name) if status.get("phase") == READY else None
                async with asyncio.timeout(READ_TIMEOUT):
                    if turn or requested_turns(cluster) or request_in(window or {}):
                        turn = await self._advance(key.name, turn, window)
                    if window:
                        await answer_window(self._members.client(key.name), window, turn)
        except Conflict:  # retried immediately, because a Cluster with fences changes every few seconds
            raise
        except FAILURES as error:
            log.warning("cannot continue the maintenance of cluster %s: %s", key.name, describe_failure(error))
        return Requeue(ACTIVE_SECONDS if turn and turn.phase != Phase.FAILED else IDLE_SECONDS)

    async def _window(self, name: str) -> Object | None:
        """Return None if the member does not answer, which is normal while it reboots."""
        try:
            async with asyncio.timeout(READ_TIMEOUT):
                return await read_window(self._members.client(name))
        except FAILURES as error:
            log.debug("cannot read the maintenance window of cluster %s: %s", name, describe_failure(error))
            return None

    async def _advance(self, name: str, cached: Turn | None, window: Object | None) -> Turn | None:
        lost_hosts = await self._lost_hosts()
        applications = await self._applications(name if cached is None or cached.phase == Phase.WAITING else "")
        async with self._deciding:  # the next member sees this one's turn
            clusters = {name_of(cluster): cluster for cluster in (await self._client.list(CLUSTERS))["items"]}
            if (cluster := clusters.get(name)) is None:
                return None
            before, request = turn_of(cluster), request_in(window or {})
            facts = Facts(
                member=name,
                now=utc_now(),
                clusters=clusters,
                requests=_requests(cluster, window),
                stopped="" if request and request.is_command else annotations_of(window or {}).get(STOPPED, ""),
                lost_hosts=lost_hosts,
                applications=applications,
                operations=await self._operations(cluster, before) if before else (),
                announcement=request.announcement if request else None,
                ttl=await self._ttl(before),
            )
            turn, move = next_step(before, facts)
            turn = turn and replace(turn, message=turn.message[:_MAX_MESSAGE], failure=turn.failure[:_MAX_MESSAGE])
            if turn != before:
                version = {"resourceVersion": cluster["metadata"]["resourceVersion"]}
                change = {"metadata": version, "status": {"turn": msgspec.to_builtins(turn)}}
                await self._client.patch(CLUSTERS, name, change, subresource="status")
                log.info("the maintenance of cluster %s %s", name, describe_turn(turn) if turn else "has ended")
        if turn and move:
            await self._move(*move, _labels(cluster, turn), facts.operations)
        for operation in facts.operations:
            if must_cancel(operation, facts):
                change = {"spec": {"cancel": ROLLBACK}}
                await self._client.patch(DATA_OPERATIONS, operation.key.name, change, namespace=operation.key.namespace)
        if before and before.is_moving and facts.operations and facts.operations[-1].status.result == Result.SUCCEEDED:
            await self._tidy_source(facts.operations[-1], applications.values())
        return turn

    async def _ttl(self, turn: Turn | None) -> int:
        """Return the longest TTL, or 0 in the phases that do not wait for clients."""
        if turn is None or turn.phase not in (Phase.LEAVING, Phase.GRANTED):
            return 0
        return longest_ttl((await self._client.list(DNS_RECORD_SETS))["items"])

    async def _tidy_source(self, operation: Operation, applications: Iterable[Application]) -> None:
        """It is not repeated after an error, which only keeps one more copy."""
        status, moved = operation.status, [each for each in applications if each.is_moved_by(operation)]
        if all(map(has_moved_all_writes, operation.parts())) and not self._members.why_read_only(status.source):
            source = self._members.client(status.source)
            for key, state in (part for application in moved for part in application.parts.items()):
                if state.cluster == status.target:
                    await replace_old_claims(source, key.namespace, state, status.completion_time)

    async def _move(
        self, application: Application, target: str, labels: dict[str, str], earlier: Sequence[Operation]
    ) -> None:
        """The names count up, so two leaders cannot both create the same move."""
        names = (f"maintenance-{labels[TURN]}-{number:03}" for number in itertools.count(len(earlier)))
        name = next(name for name in names if all(name != each.key.name for each in earlier))
        namespace, spec = application.operation(target)
        metadata = {"name": name, "namespace": namespace, "labels": labels}
        await self._client.create(DATA_OPERATIONS, {"metadata": metadata, "spec": spec})

    async def _operations(self, cluster: Object, turn: Turn) -> list[Operation]:
        """Return the turn's operations, and delete those of the member's earlier turns."""
        labels, own = _labels(cluster, turn), []
        listed = await self._client.list(DATA_OPERATIONS, label_selector=f"{MEMBER}={labels[MEMBER]}")
        for stored in sorted(listed["items"], key=name_of):
            operation = operation_of(stored)
            if labels_of(stored).get(TURN) == labels[TURN]:
                own.append(operation)
            elif operation.status.result:
                with contextlib.suppress(NotFound):
                    await self._client.delete(DATA_OPERATIONS, operation.key.name, namespace=operation.key.namespace)
        return own

    async def _applications(self, inspected: str) -> dict[Key, Application]:
        """Return all that have data. Only those in the `inspected` cluster can be found to outlast its reboots."""
        data, found = self._data, {}
        states = {key: state for key in sorted(data.schedules()) if (state := data.state_of(key)) and state.cluster}
        for key, state in states.items():
            group = {key, *(state.group.others.items() if state.group else ())}
            parts = {other: part for other, part in states.items() if other in group and part.cluster == state.cluster}
            if key == min(parts) and (situation := data.situation(key)):
                is_healthy = state.cluster in situation.healthy
                can_inspect = state.cluster == inspected and is_healthy and data.nodes_in(inspected) > 1
                outlasts = can_inspect and not any([await self._needs_one_node(part) for part in parts])
                found[key] = Application(parts, {*situation.selected} - {state.cluster}, is_healthy, outlasts)
        return found

    async def _needs_one_node(self, key: Key) -> bool:
        state, situation = self._data.state_of(key), self._data.situation(key)
        if state is None or situation is None:
            return False
        inventory = await self._data.inventory(key, self._members.client(state.cluster, cached=True), state, situation)
        return bool(needed_nodes(inventory, situation.declared))


def _requests(cluster: Object, window: Object | None) -> dict[str, int]:
    """A member that does not answer still has the request that it had."""
    requests, turn = requested_turns(cluster), turn_of(cluster)
    if request := request_in(window or {}):
        requests[WINDOW + request.id] = request.downtime_seconds
    elif window is None and turn and turn.request.startswith(WINDOW) and turn.phase != Phase.WAITING:
        requests[turn.request] = turn.downtime_seconds
    return requests


def _labels(cluster: Object, turn: Turn) -> dict[str, str]:
    uid = cluster["metadata"]["uid"]
    return {MEMBER: uid, TURN: hashlib.sha256(f"{uid} {turn.start_time}".encode()).hexdigest()[:8]}
