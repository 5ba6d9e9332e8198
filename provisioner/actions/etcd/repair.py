"""`provision etcd repair`: make etcd writable again. `plan_repair` decides the steps."""

import asyncio
from collections.abc import Sequence
from functools import partial

from cluster.snapshots.guard.layout import WAITING
from cluster.wording import are
from inventory.model import HostSpec, Role
from provisioner.actions.action_log import run_plan
from provisioner.actions.etcd.plan_repair import NOSPACE, MemberSpace, plan_repair, require_free_space
from provisioner.actions.etcd.restore import restored_revision
from provisioner.errors import InventoryError, ProvisionError
from provisioner.execution.actions import ActionPlan
from provisioner.execution.execute import Step, run_once, step_for
from provisioner.facts.ownership import ForeignHostError
from provisioner.operations import etcd, etcd_guard
from provisioner.operations.etcd_members import connected_members
from provisioner.phases.connect import connect_hosts, locked_hosts
from provisioner.phases.health_gate import wait_api
from provisioner.run import Run

CONNECT_TIMEOUT = 8.0  # seconds; the host may be down
_LEFT_OVER = "/var/lib/etcd/replaced /var/lib/etcd/restoring /var/lib/etcd/salvage"
_DISK_USAGE_SCRIPT = f"""
df --output=avail -B1 /var/lib/etcd | tail -n 1
du -sbc {_LEFT_OVER} 2>/dev/null | tail -n 1 | cut -f 1
systemctl show etcd --property=ExecStart | sed -n 's/.*--quota-backend-bytes=\\([0-9]*\\).*/\\1/p'
"""


async def read_member_spaces(run: Run) -> list[MemberSpace]:
    """Read each member's storage status, in inventory order. An unreachable host counts as an unresponsive member."""
    return list(await asyncio.gather(*(_member_space(run, host) for host in run.spec.with_role(Role.ETCD))))


async def plan_etcd_repair(run: Run) -> ActionPlan:
    """Return the repair plan. Raises ProvisionError if a repair cannot fix the problem."""
    return plan_repair(run.spec.name, await read_member_spaces(run))


async def repair_etcd(run: Run, plan: ActionPlan) -> None:
    """Execute a plan that was made with the same run. The caller holds the cluster lock."""
    reached = connected_members(run.spec, run.transports)
    has_nospace_alarm = any(action.id == "etcd/disarm" for action in plan)
    steps = _RepairSteps(run, reached, has_nospace_alarm=has_nospace_alarm).steps()
    async with locked_hosts(run, reached):
        await run_plan(run, plan, steps, phase="Repair etcd", description="repair etcd")


async def _member_space(run: Run, host: HostSpec) -> MemberSpace:
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            await connect_hosts(run, [host], booting=False)
    except ForeignHostError:
        raise
    except (ProvisionError, TimeoutError) as error:
        run.progress.line(f"unreachable: {error}", host.name)
        return MemberSpace(host.name, answers=False)
    transport = run.transport(host)
    responses, state, disk = await asyncio.gather(
        etcd.is_in_quorum(transport), etcd.state(transport), transport.run(["sh", "-c", _DISK_USAGE_SCRIPT])
    )
    free, left_over, quota = _sizes(disk.stdout)
    quota = quota or run.spec.etcd.quota_bytes
    if state is None:
        return MemberSpace(host.name, answers=False, disk_free=free, left_over=left_over)
    waits = (await etcd_guard.hold_reason(transport)).startswith(WAITING)
    if waits and state.revision < restored_revision(run.home):
        raise InventoryError(
            f"{host.name} has a store that a restore has replaced",
            why=f"it is at revision {state.revision}, and the restore continued at {restored_revision(run.home)}",
            next_step="Start the hosts that took over. If they are permanently lost, restore their newest snapshot "
            f"with `{run.home.command('etcd restore')} --without HOST`.",
        )
    sizes = state.db_bytes, state.db_in_use, free, left_over, quota
    return MemberSpace(host.name, responses, state.is_leader, state.alarms, *sizes, waits)


def _sizes(reported: str) -> tuple[int, int, int]:
    """Parse (free, left over, quota). Missing values default to (-1, 0, 0)."""
    words = [int(word) for word in reported.split() if word.isdigit()]
    free, left_over, quota = (*words, *(-1, 0, 0)[len(words) :]) if len(words) < 3 else words[:3]
    return free, left_over, quota


class _RepairSteps:
    """Implements each action and its postcondition."""

    def __init__(self, run: Run, members: Sequence[HostSpec], *, has_nospace_alarm: bool) -> None:
        self._run = run
        self._members = members
        self._has_nospace_alarm = has_nospace_alarm

    def steps(self) -> dict[str, Step]:
        steps = {
            "etcd/compact": run_once(self._compact),
            "etcd/disarm": Step(self._disarm, self._is_disarmed),
        }
        for host in self._members:
            steps[f"{host.name}/clear"] = step_for(self._clear, self._is_clear, host)
            steps[f"{host.name}/serve"] = run_once(partial(self._serve, host))
            steps[f"{host.name}/defragment"] = run_once(partial(self._defragment, host))
        return steps

    async def _serve(self, host: HostSpec) -> None:
        await etcd_guard.confirm(self._run.transport(host))
        await wait_api(self._run, host)

    async def _clear(self, host: HostSpec) -> None:
        await etcd.run_checked(self._run.transport(host), ["rm", "-rf", *_LEFT_OVER.split()], "remove leftover files")

    async def _is_clear(self, host: HostSpec) -> bool:
        return (await _member_space(self._run, host)).left_over == 0

    async def _compact(self) -> None:
        for host in self._members:
            transport = self._run.transport(host)
            if (state := await etcd.state(transport)) is not None and await etcd.is_in_quorum(transport):
                await etcd.compact(transport, state.revision)
                return
        raise ProvisionError(
            "cannot compact etcd",
            why="no member is part of a quorum any more",
            next_step="Check `provision etcd status`, then run this again.",
        )

    async def _defragment(self, host: HostSpec) -> None:
        """
        Defragment a member. It is unavailable meanwhile, so the others must have quorum, unless an alarm blocks writes.
        """
        all_members = self._run.spec.with_role(Role.ETCD)
        others = [other for other in self._members if other is not host]
        responses = await asyncio.gather(*(etcd.is_in_quorum(self._run.transport(other)) for other in others))
        if not self._has_nospace_alarm and len(all_members) > 1 and sum(responses) <= len(all_members) // 2:
            raise ProvisionError(
                "cannot defragment etcd",
                host=host.name,
                why=f"{sum(responses)} of the other members {are(sum(responses))} in the quorum, but it takes "
                f"{len(all_members) // 2 + 1} while this one is unavailable",
                next_step="Restore the other members (see `provision etcd status`), then run this again.",
            )
        before = await etcd.state(self._run.transport(host))
        await etcd.defragment(self._run.transport(host))
        after = await etcd.state(self._run.transport(host))
        if before and after:
            self._run.progress.line(f"freed {(before.db_bytes - after.db_bytes) / 1e6:.1f} MB", host.name)

    async def _disarm(self) -> None:
        spaces = await asyncio.gather(*(_member_space(self._run, host) for host in self._members))
        require_free_space(self._run.spec.name, spaces)
        transport = next(self._run.transports[space.host] for space in spaces if space.answers)
        await etcd.disarm(transport)

    async def _is_disarmed(self) -> bool:
        states = await asyncio.gather(*(etcd.state(self._run.transport(host)) for host in self._members))
        return not any(NOSPACE in state.alarms for state in states if state is not None)
