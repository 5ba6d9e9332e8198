"""The loop of the leading node autoscaler: decide, explain, and have a worker apply the decision."""

import asyncio
import json
import logging
from collections.abc import Mapping

from cluster.api.node_pools.autoscaler_status import ScalablePool
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, unix_time
from cluster.machinery.status_errors import ApiError
from cluster.node_autoscaler.advisor import Advisor
from cluster.node_autoscaler.history import History
from cluster.node_autoscaler.model import Decision, Policy
from cluster.waiting import Backoff
from inventory.pools.model import MachineSettings
from provisioner.actions.autoscaler import on_master, status
from provisioner.actions.autoscaler.inputs import policy_of, pool_input
from provisioner.actions.autoscaler.location import is_on_master
from provisioner.actions.describe import describe_record
from provisioner.actions.scaling.apply import RunFactory, describe_failure, pause_reason, pool_updater
from provisioner.actions.scaling.worker import apply_in_worker
from provisioner.errors import ProvisionError
from provisioner.machines.registry import descriptor_of
from provisioner.pools.record import recorded_context
from provisioner.pools.scaling import Scaling, fingerprint, scalable_pools, unfinished_members
from provisioner.state import ClusterHome, ClusterRecord

log = logging.getLogger(__name__)

INTERVAL = 10.0  # seconds between decisions while nothing changes
LOST_INTERVAL = 60.0  # seconds between searches for lost machines
CATCH_UP_INTERVAL = 600.0  # seconds between comparisons of this master's state with that of the others
FIRST_RETRY, LAST_RETRY = 5.0, 300.0  # seconds after a failed change
OPERATORS_TURN = 1.5  # seconds after each change, in which a waiting command takes the lock


class Leader:
    def __init__(self, home: ClusterHome, new_run: RunFactory, client: ApiClient, state_in_use: asyncio.Lock) -> None:
        self._home, self._client, self._state_in_use = home, client, state_in_use
        self._updater = pool_updater(home, new_run)
        self._advisor = Advisor(client)
        self._capacities: dict[MachineSettings, Mapping[str, str]] = {}
        self._scalable: list[ScalablePool] = []
        """From the last decision. A pause keeps them, so that a federation does not move Pods that wait for nodes."""
        self._lost: set[str] = set()
        self._not_removed: dict[str, str] = {}
        self._next_search = self._next_catch_up = self._next_attempt = monotonic()
        self._backoff = Backoff(FIRST_RETRY, LAST_RETRY)

    async def run(self) -> None:
        if stored := (await status.read_data(self._client)).get("history"):
            try:
                self._advisor.history = History.from_json(json.loads(stored))
            except ValueError as error:
                log.warning("discarding the history in ConfigMap %s: %s", status.NAME, error)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._advisor.run())
            await self._advisor.wait_synced()
            while True:
                try:
                    async with self._state_in_use:
                        is_busy = await self._round()
                except (ProvisionError, ApiError) as error:
                    log.warning("%s", describe_failure(error))
                    problem = f"The node autoscaler will try again after an error: {describe_failure(error)}"
                    await self._publish(problem, {})
                    await asyncio.sleep(self._postpone())
                else:
                    await (asyncio.sleep(OPERATORS_TURN) if is_busy else self._advisor.wait_for_change(INTERVAL))

    async def _round(self) -> bool:
        """Return whether a change was made or is being waited for, so that the next decision is due soon."""
        home = self._home
        if is_on_master(home) and monotonic() >= self._next_catch_up:
            await asyncio.to_thread(on_master.catch_up, home)
            self._next_catch_up = monotonic() + CATCH_UP_INTERVAL
        if (record := home.read_record()) is None:
            return False
        if reason := self._other_run() or pause_reason(home, record):
            self._advisor.history.not_ready_since.clear()  # commands restart and drain nodes
            self._advisor.history.unneeded_since.clear()
            await self._publish(f"The node autoscaler is paused: {reason}.", {})
            return True
        policy = policy_of(describe_record(home, record).node_autoscaler)
        decision = await self._decide(record, policy)
        self._scalable = decision.scalable
        await self._publish("", decision.explanations)
        unfinished = unfinished_members(record.pools, recorded_context(home.name, record))
        if not (decision.additions or decision.removals or (unfinished and monotonic() >= self._next_attempt)):
            return False
        await self._apply(record, decision, policy)
        return True

    def _other_run(self) -> str:
        if is_on_master(self._home) and (command := on_master.local_copy().header.paused_by):
            return f"it waits for {command}; if that was killed, run it again"
        holder = self._home.lock_holder()
        return holder and f"it waits for process {holder}"

    async def _decide(self, record: ClusterRecord, policy: Policy) -> Decision:
        home, pools = self._home, scalable_pools(record.pools, recorded_context(self._home.name, record))
        members = [member for pool in pools for member in record.pools.members_of(pool.name)]
        for machine in {pool.machine for pool in pools} - self._capacities.keys():
            self._capacities[machine] = await asyncio.to_thread(
                descriptor_of(record.provider).capacity, record, machine
            )
        if members and monotonic() >= self._next_search:
            self._lost = await self._updater.find_lost(record, members)
            self._next_search = monotonic() + LOST_INTERVAL
        marks = {"lost": self._lost, "interrupted": set[str]()}
        if any(member.machine.spot for member in members):
            marks["interrupted"] = await asyncio.to_thread(descriptor_of(record.provider).interrupted_hosts, record)
        inputs = [pool_input(home, record, pool, self._capacities[pool.machine], **marks) for pool in pools]
        decision = await self._advisor.decide(inputs, policy)
        for pool in record.pools.autoscaled:
            if pool not in pools:
                command = f"{home.command('pools update')} {pool.name}"
                decision.explanations[pool.name] = [f"Paused until `{command}` has finished."]
        for member in members:
            if why := self._not_removed.get(member.name):
                failure = f"The last attempt to remove {member.name} failed: {why}."
                decision.explanations.setdefault(member.pool, []).append(failure)
        return decision

    async def _apply(self, record: ClusterRecord, decision: Decision, policy: Policy) -> None:
        for addition in decision.additions:
            log.info("adding a node to pool %s: %s", addition.pool, addition.reason)
        for removal in decision.removals:
            log.info("removing %s: %s", removal.member, removal.reason)
        scaling = Scaling(
            fingerprint(record.pools),
            [(addition.pool, addition.zone) for addition in decision.additions],
            {removal.member: removal.cause.value for removal in decision.removals},
        )
        outcome = await apply_in_worker(self._home, scaling)
        for name in outcome.added:  # no decision has seen it join
            self._advisor.history.starting_since[name] = unix_time()
        for pool, zone, why in outcome.not_joined:
            log.warning("%s", why)
            self._advisor.join_failed(pool, zone, why, policy)
        for name, why in outcome.not_removed.items():
            log.warning("cannot remove %s: %s", name, why)
            self._advisor.removal_failed(name)
        self._not_removed = outcome.not_removed
        if outcome.not_removed:
            self._postpone()
        else:
            self._backoff.reset()

    def _postpone(self) -> float:
        """Delay the next attempt at unfinished work, and return the seconds."""
        delay = self._backoff.fail()
        self._next_attempt = monotonic() + delay
        return delay

    async def _publish(self, problem: str, explanations: Mapping[str, list[str]]) -> None:
        await status.publish(
            self._client, problem, explanations, json.dumps(self._advisor.history.to_json()), self._scalable
        )
