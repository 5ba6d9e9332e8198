"""`provision nodes remove`: drain nodes, respecting disruption budgets, and remove their hosts."""

import asyncio
import contextlib
import dataclasses
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.maintenance.drain import pods_to_evict
from cluster.maintenance.replicas import read_replicated_claims
from cluster.node_autoscaler.local_data import DataHolder
from inventory.model import HostSpec, Role
from inventory.pools.model import MemberState
from inventory.topology import with_changes
from provisioner.actions.admin_client import admin_client
from provisioner.actions.describe import describe_record
from provisioner.actions.execute import execute
from provisioner.actions.hooks import AROUND_DRAIN, with_hooks
from provisioner.actions.nodes.master_taints import master_taint_step
from provisioner.actions.nodes.move_volumes import Evacuation
from provisioner.actions.open_runs import typed_run
from provisioner.errors import ProvisionError
from provisioner.execution.actions import Action, Difference
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step
from provisioner.machines.base import MachineState
from provisioner.operation_record import OpenRun, RunKind
from provisioner.operations import drain, node_traffic, node_volumes
from provisioner.operations.node_certificates import revoke_node
from provisioner.operations.node_replicas import ReplicaRelease
from provisioner.operations.node_taints import taint_actions
from provisioner.phases.clean_hosts import clean_hosts, forget_hosts
from provisioner.phases.connect import disconnect
from provisioner.phases.join_nodes import not_ready
from provisioner.run import Run
from provisioner.state import ClusterRecord


class Removal:
    """The removal of workers. `builder` has its plan."""

    def __init__(
        self,
        run: Run,
        leaving: Sequence[HostSpec],
        record: ClusterRecord,
        *,
        dead: bool,
        data: Mapping[str, Sequence[str]],
        drain_timeout: float,
        moves: Evacuation | None = None,
        replicas: Mapping[str, tuple[Difference, ...]] | None = None,
    ) -> None:
        """
        Args:
            run: A run whose spec still includes the hosts.
            record: The record to store afterwards.
            dead: Whether the hosts are down. They are then not contacted, and their Pods are force-deleted.
            data: Host name -> the claims whose data is lost with it.
            drain_timeout: Seconds to wait for Pods to be evicted.
            moves: The planned moves of the hosts' volumes.
            replicas: Host name -> what happens to its replicated claims.
        """
        self._run, self._record, self._client, self._dead = run, record, admin_client(run), dead
        self._names = [host.name for host in leaving]
        self.builder = PlanBuilder(RunKind.WORKER_REMOVAL, run.spec.name)
        remaining = dataclasses.replace(run, spec=describe_record(run.home, record))
        for action in taint_actions(run.spec, with_changes(run.spec, self._names, {})):
            self.builder.add(action, master_taint_step(remaining, self._client, action), after=())
        freed = self.builder.last
        for host in leaving:
            claims = data.get(host.name, ())
            work = Leaving(run, host, self._names, self._client, dead=dead, keeps_data=not claims)
            evacuation = work.evacuation(claims, drain_timeout, moves, (replicas or {}).get(host.name, ()))
            self.builder.add_chain([work.cordon(), *evacuation, *work.end()], after=freed)

    async def execute(self) -> None:
        """
        The caller holds the cluster lock.

        Raises:
            ProvisionError: Disruption budgets block eviction, or a host cannot be cleaned. The same command resumes.
        """
        async with self._client:
            open_run = self._open_run()
            await execute(self._run, self.builder, open_run.what, phase="Remove nodes", open_run=open_run)
        self._run.home.write_record(self._record)
        await forget_hosts(self._run, self._names)

    def _open_run(self) -> OpenRun:
        names, record = tuple(self._names), self._run.home.read_record()
        what, members = f"remove {', '.join(names)}", record.pools.members if record else ()
        # The commands for pools mark a member first, and find out themselves whether its machine is lost.
        marked = [member for member in members if member.name in names and member.state is not MemberState.READY]
        is_autoscaled = any(member.cause for member in marked)
        run = OpenRun(what) if is_autoscaled else typed_run(what)
        return dataclasses.replace(run, going=names, needed=() if self._dead or marked else names)


def lost_claims(names: Sequence[str]) -> Difference:
    return Difference("claims", ", ".join(sorted(names)), "")


class Leaving:
    """The actions that remove one host."""

    def __init__(
        self, run: Run, host: HostSpec, leaving: Collection[str], client: ApiClient, *, dead: bool, keeps_data: bool
    ) -> None:
        """
        Args:
            leaving: The names of all hosts being removed.
            keeps_data: Whether to stop if a volume was created on the host after the plan was made.
        """
        self._run = run
        self._host = host
        self._going = leaving
        self._client = client
        self._dead = dead
        self._keeps_data = keeps_data
        self._drained = self._cleaned = False
        self._needs_revocation = dead and not run.spec.provider.makes_machines  # its disk was not cleaned

    def cordon(self) -> tuple[Action, Step]:
        node = (self._client, self._host.name)
        step = Step(partial(node_traffic.take_out_of_service, *node), partial(node_traffic.is_out_of_service, *node))
        return self._action("cordon", "cordon the Node", Difference("unschedulable", "false", "true")), step

    def evacuation(
        self, claims: Sequence[str], drain_timeout: float, moves: Evacuation | None, replicas: Sequence[Difference] = ()
    ) -> Iterator[tuple[Action, Step]]:
        """Yield the actions that empty the cordoned Node. The data of `claims` is lost with the host."""
        node, hooks = (self._client, self._host.name), dict(AROUND_DRAIN)
        release = ReplicaRelease(*node, self._going, bool(claims), self._report)
        if moves and self._host.name in moves.changes:
            action, step = moves.action(self._run, *node, drain_timeout)
            yield action, with_hooks(self._run, self._host, step, before=hooks.pop("before"), unless=self._has_no_node)
        if claims:
            what = "delete the claims whose data exists only on this host"
            step = Step(partial(self._give_up_data, claims), partial(self._has_no_data, claims))
            yield self._action("volumes", what, lost_claims(claims)), step
        if self._dead:
            step = Step(partial(self._give_up_pods, release), partial(self._has_given_up_pods, release))
            yield (
                self._action("pods", "force-delete its Pods", Difference("pods", "on a dead host", ""), *replicas),
                step,
            )
        else:
            step = Step(partial(self._drain, release, drain_timeout), partial(self._is_empty, release))
            step = with_hooks(self._run, self._host, step, **hooks, unless=self._has_no_node)
            what = "drain the Node, respecting disruption budgets"
            yield self._action("drain", what, Difference("pods", "running", "elsewhere"), *replicas), step

    def end(self) -> Iterator[tuple[Action, Step]]:
        """Yield the last actions. The Node is deleted last, because a running kubelet would register it again."""
        host, clean = self._host, Step(self._clean, self._is_clean)
        if self._run.spec.provider.makes_machines:
            yield self._action("clean", "remove the machine", Difference("machine", host.address, "")), clean
        elif not self._dead:
            what = "stop all services and uninstall Hanse"
            yield self._action("clean", what, Difference("files", "installed", "")), clean
        if host.has(Role.NODE):
            delete = self._action("node", "delete its Node", Difference("node", host.name, ""))
            yield delete, Step(self._delete_node, self._is_forgotten)

    def _action(self, name: str, what: str, *changes: Difference) -> Action:
        return Action(f"{self._host.name}/{name}", what, self._host.name, changes=changes)

    def _report(self, text: str) -> None:
        self._run.progress.line(text, self._host.name)

    async def _data(self) -> Sequence[DataHolder]:
        dead = [self._host.name] if self._dead else []
        return (await node_volumes.find_data(self._client, self._going, dead)).get(self._host.name, ())

    async def _give_up_data(self, planned: Collection[str]) -> None:
        await node_volumes.delete_data(self._client, await self._data_to_delete(planned))
        await node_volumes.delete_data(self._client, await self._data_to_delete(planned))  # the retained volumes

    async def _data_to_delete(self, planned: Collection[str]) -> Sequence[DataHolder]:
        """A replicated claim that the plan would let switch is never deleted."""
        replicated = {claim.key for claim in await read_replicated_claims(self._client)}
        data = (holder for holder in await self._data() if holder.key not in replicated or str(holder) in planned)
        return [holder for holder in data if not holder.stays]

    async def _has_no_data(self, planned: Collection[str]) -> bool:
        return not await self._data_to_delete(planned)

    async def _drain(self, release: ReplicaRelease, max_wait: float) -> None:
        await release.require_switchable()
        await drain.drain(self._client, self._host.name, max_wait, self._report)
        await release.wait(max_wait)
        self._drained = True

    async def _is_empty(self, release: ReplicaRelease) -> bool:
        """A Pod that tolerates the cordon may have returned since the drain."""
        return self._drained or not (await pods_to_evict(self._client, self._host.name) or await release.is_involved())

    async def _give_up_pods(self, release: ReplicaRelease) -> None:
        await drain.force_delete_pods(self._client, self._host.name)
        await release.give_up()
        self._drained = True

    async def _has_given_up_pods(self, release: ReplicaRelease) -> bool:
        if await drain.has_active_pods(self._client, self._host.name):
            return False
        return self._drained or not await release.is_involved()

    async def _delete_node(self) -> None:
        if self._needs_revocation:
            await revoke_node(self._client, self._run.home.pki, self._host.name, utc_now())
            self._needs_revocation = False
        with contextlib.suppress(NotFound):
            await self._client.delete(resources.NODES, self._host.name)

    async def _is_forgotten(self) -> bool:
        """A Node that never registered, or that an operator has deleted, has certificates too."""
        return not self._needs_revocation and await self._has_no_node()

    async def _has_no_node(self) -> bool:
        return await get_or_none(self._client, resources.NODES, self._host.name) is None

    async def _wait_for_traffic_to_move(self) -> None:
        host, spec = self._host, self._run.narrowed([self._host]).spec
        if not_ready(spec, (await self._client.list(resources.NODES))["items"]):
            return  # it receives no requests
        if held := await node_traffic.wait_for_traffic_to_move(
            self._client, host.name, in_cloud=spec.provider.is_cloud
        ):
            self._run.progress.line(f"warning: no other node has taken over {held} yet", host.name)

    async def _clean(self) -> None:
        if self._keeps_data and (data := await self._data()):
            raise ProvisionError(
                "data would be lost with the host",
                why=f"it now has the only copy of {', '.join(sorted(map(str, data)))}",
                next_step="Run this again to move it, or add --delete-volumes to delete it.",
                host=self._host.name,
            )
        try:
            await self._wait_for_traffic_to_move()
        except ApiError as error:  # the API may pause when a master leaves
            self._run.progress.line(f"warning: cannot check the load balancers: {error}", self._host.name)
        if self._run.spec.provider.makes_machines:
            await disconnect(self._run, [self._host])
            await self._run.provider.remove([self._host], self._run.progress.line)
        elif failures := await clean_hosts(self._run, [self._host]):
            raise failures[0]
        self._cleaned = True

    async def _is_clean(self) -> bool:
        if not self._run.spec.provider.makes_machines:
            return self._cleaned
        state = await asyncio.to_thread(self._run.provider.observe, [self._host])
        return state[self._host.name] is MachineState.ABSENT
