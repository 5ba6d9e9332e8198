"""Describe pools and their pending changes for the operator. Pure."""

from collections.abc import Iterator, Sequence
from typing import Any

from inventory.pools.model import MachineSettings, MemberState, NodePool, NodePools
from provisioner.actions.nodes.plan import lost_claims
from provisioner.execution.actions import Action, ActionPlan, Difference, chain
from provisioner.plan import Change
from provisioner.pools.record import recorded_context
from provisioner.pools.steps import Join, PoolContext, PoolStep, after_steps, is_outdated, is_settled, remaining_steps
from provisioner.state import ClusterRecord

PHASE = "Update node pools"


def plan_pool(
    cluster: str, before: NodePool | None, pool: NodePool, steps: Sequence[PoolStep], data: dict[str, list[str]]
) -> ActionPlan:
    """`data` maps the names of leaving members to the claims that are deleted with them."""
    old, new = _shown(before) if before else {}, {} if pool.removing else _shown(pool)
    changes = tuple(
        Difference(key, old.get(key, ""), new.get(key, "")) for key in old | new if old.get(key, "") != new.get(key, "")
    )
    verb = "remove" if pool.removing else "update" if before else "add"
    own = [Action(f"pool/{pool.name}", f"{verb} pool {pool.name}", changes=changes)] if changes else []
    return ActionPlan("pools", cluster, chain([*own, *_actions(steps, data)]))


def pending_pool_changes(cluster: str, record: ClusterRecord) -> tuple[Change, ...]:
    """Return the changes to members that follow the other phases of `provision cluster`."""
    if not record.quorum_formed:
        return ()
    pools, changes = record.pools, []
    context = recorded_context(cluster, record)
    for pool in pools.pools:
        steps = list(remaining_steps(pools, pool, context))
        changes += [Change(PHASE, action.what, action.host) for action in _actions(steps, {})]
        pools = after_steps(pools, steps)
    return tuple(changes)


def _actions(steps: Sequence[PoolStep], data: dict[str, list[str]]) -> Iterator[Action]:
    for step in steps:
        if isinstance(step, Join):
            for member in step.members:
                description = (
                    "uncordon the node" if member.state is MemberState.LEAVING else "create the machine and join it"
                )
                zone = (Difference("zone", "", member.zone),) if member.zone else ()
                yield Action(f"{member.name}/join", description, member.name, changes=zone)
        else:
            name, description = (
                step.member.name,
                "drain the node, respecting disruption budgets, and delete its machine",
            )
            yield Action(f"{name}/leave", description, name, changes=(lost_claims(data[name]),) if name in data else ())


def _shown(pool: NodePool) -> dict[str, str]:
    machine = pool.machine
    return {
        "nodes": str(pool.nodes),
        "instance type": ",".join(machine.instance_types),
        "architecture": machine.architecture,
        "image": machine.image,
        "zones": ",".join(machine.zones),
        "spot": "yes" if machine.spot else "",
        "disk": f"{machine.disk_gib} GiB" if machine.disk_gib else "",
        "labels": ",".join(f"{key}={value}" for key, value in sorted(pool.labels.items())),
        "taints": ",".join(pool.taints),
    }


def pool_summary(pools: NodePools, pool: NodePool, context: PoolContext) -> dict[str, Any]:
    """Return a pool as `provision pools list --json` prints it."""
    members = [
        {
            "name": member.name,
            "zone": context.zone_of(member),
            "state": member.state.value,
            "outdated": is_outdated(member, pool, context),
        }
        for member in pools.members_of(pool.name)
    ]
    updated = sum(member["state"] == MemberState.READY and not member["outdated"] for member in members)
    return {
        "name": pool.name,
        "state": "removing" if pool.removing else "up-to-date" if is_settled(pools, pool, context) else "changing",
        "nodes": pool.nodes,
        "updated": updated,
        **_machine_summary(pool.machine),
        "labels": dict(pool.labels),
        "taints": list(pool.taints),
        "members": members,
    }


def _machine_summary(machine: MachineSettings) -> dict[str, Any]:
    return {
        "instance_types": list(machine.instance_types),
        "architecture": machine.architecture,
        "image": machine.image,
        "zones": list(machine.zones),
        "spot": machine.spot,
        "disk_gib": machine.disk_gib or None,
    }
