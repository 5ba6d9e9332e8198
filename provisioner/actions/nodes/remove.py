"""`provision nodes remove`: drain nodes, respecting disruption budgets, and remove their hosts."""

import asyncio
import contextlib
import dataclasses
from collections.abc import Awaitable, Callable, Collection, Sequence

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.node_autoscaler.local_data import DataHolder
from inventory.model import HostSpec
from provisioner.actions.action_log import admin_client, run_plan
from provisioner.actions.describe import describe_record
from provisioner.actions.hooks import AROUND_DRAIN, with_hooks
from provisioner.actions.nodes.master_taints import master_taint_steps
from provisioner.errors import ProvisionError
from provisioner.execution.actions import ActionPlan
from provisioner.execution.execute import Step
from provisioner.machines.base import MachineState
from provisioner.operations import drain, node_traffic, node_volumes
from provisioner.phases.clean_hosts import clean_hosts, forget_hosts
from provisioner.phases.join_nodes import not_ready
from provisioner.run import Run
from provisioner.state import ClusterRecord


async def remove_nodes(
    run: Run, leaving: Sequence[HostSpec], record: ClusterRecord, plan: ActionPlan, *, drain_timeout: float
) -> None:
    """
    Remove the hosts. The caller holds the cluster lock.

    Args:
        run: A run whose spec still includes the hosts.
        leaving: The hosts to remove.
        record: The record to store afterwards.
        plan: The result of `plan_removal`.
        drain_timeout: Seconds to wait for Pods to be evicted.

    Raises:
        ProvisionError: Disruption budgets block eviction, or a host cannot be cleaned. The same command resumes.
    """
    async with admin_client(run) as client:
        remaining = dataclasses.replace(run, spec=describe_record(run.home, record))
        steps = master_taint_steps(remaining, client, plan.actions)
        names = {host.name for host in leaving}
        for host in leaving:
            keeps_data = all(action.id != f"{host.name}/volumes" for action in plan)
            steps |= Leaving(run, host, names, client, drain_timeout, keeps_data=keeps_data).steps()
        await run_plan(
            run, plan, steps, phase="Remove nodes", description=f"remove {', '.join(host.name for host in leaving)}"
        )
    run.home.write_record(record)
    await forget_hosts(run, names)


class Leaving:
    """The steps that remove one host."""

    def __init__(
        self,
        run: Run,
        host: HostSpec,
        leaving: Collection[str],
        client: ApiClient,
        drain_timeout: float,
        *,
        keeps_data: bool = False,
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
        self._drain_timeout = drain_timeout
        self._keeps_data = keeps_data
        self._cleaned = False

    def steps(self) -> dict[str, Step]:
        table: dict[str, tuple[Callable[[], Awaitable[None]], Callable[[], Awaitable[bool]]]] = {
            "cordon": (self._cordon, lambda: node_traffic.is_out_of_service(self._client, self._host.name)),
            "volumes": (self._give_up_data, self._has_no_data),
            "drain": (self._drain, self._is_empty),
            "pods": (self._give_up_pods, self._has_given_up_pods),
            "clean": (self._clean, self._is_clean),
            "node": (self._delete_node, self._has_no_node),
        }
        steps = {name: Step(perform, done) for name, (perform, done) in table.items()}
        steps["drain"] = with_hooks(self._run, self._host, steps["drain"], **AROUND_DRAIN, unless=self._has_no_node)
        return {f"{self._host.name}/{name}": step for name, step in steps.items()}

    async def _cordon(self) -> None:
        await node_traffic.take_out_of_service(self._client, self._host.name)

    async def _data(self) -> Sequence[DataHolder]:
        return (await node_volumes.find_data(self._client, self._going)).get(self._host.name, ())

    async def _give_up_data(self) -> None:
        await node_volumes.delete_data(self._client, await self._data_to_delete())
        await node_volumes.delete_data(self._client, await self._data_to_delete())  # the volumes that were retained

    async def _data_to_delete(self) -> Sequence[DataHolder]:
        return [holder for holder in await self._data() if not holder.stays]

    async def _has_no_data(self) -> bool:
        return not await self._data_to_delete()

    async def _drain(self) -> None:
        await drain.drain(self._client, self._host.name, self._drain_timeout)

    async def _is_empty(self) -> bool:
        return not await drain.pods_to_evict(self._client, self._host.name)

    async def _give_up_pods(self) -> None:
        await drain.force_delete_pods(self._client, self._host.name)

    async def _has_given_up_pods(self) -> bool:
        return not await drain.has_active_pods(self._client, self._host.name)

    async def _delete_node(self) -> None:
        with contextlib.suppress(NotFound):
            await self._client.delete(resources.NODES, self._host.name)

    async def _has_no_node(self) -> bool:
        try:
            await self._client.get(resources.NODES, self._host.name)
        except NotFound:
            return True
        return False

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
                next_step="Copy the data you need, then run this again with --delete-volumes.",
                host=self._host.name,
            )
        try:
            await self._wait_for_traffic_to_move()
        except ApiError as error:  # the API may pause when a master leaves
            self._run.progress.line(f"warning: cannot check the load balancers: {error}", self._host.name)
        if self._run.spec.provider.makes_machines:
            await self._run.provider.remove([self._host], self._run.progress.line)
        elif failures := await clean_hosts(self._run, [self._host]):
            raise failures[0]
        self._cleaned = True

    async def _is_clean(self) -> bool:
        if not self._run.spec.provider.makes_machines:
            return self._cleaned
        state = await asyncio.to_thread(self._run.provider.observe, [self._host])
        return state[self._host.name] is MachineState.ABSENT
