"""Describe pools and their pending changes for the operator. Pure."""

from collections.abc import Sequence
from typing import Any

from inventory.load_pools import AUTOSCALING_KEYS, as_declared
from inventory.pools.model import MachineSettings, MemberState, NodePool, NodePools, PoolMember
from provisioner.actions.nodes.remove import lost_claims
from provisioner.execution.actions import Action, ActionPlan, Change, Difference
from provisioner.pools.steps import PoolContext, is_outdated, is_settled

PHASE = "Update node pools"


def pool_action(before: NodePool | None, pool: NodePool) -> Action:
    """Return the action that stores the pool's settings."""
    old, new = _shown(before) if before else {}, {} if pool.removing else _shown(pool)
    changes = tuple(
        Difference(key, old.get(key, ""), new.get(key, "")) for key in old | new if old.get(key, "") != new.get(key, "")
    )
    verb = "remove" if pool.removing else "update" if before else "add"
    return Action(f"pool/{pool.name}", f"{verb} pool {pool.name}", changes=changes)


def join_action(member: PoolMember) -> Action:
    what = "uncordon the node" if member.state is MemberState.LEAVING else "create the machine and join it"
    zone = (Difference("zone", "", member.zone),) if member.zone else ()
    return _listed(f"{member.name}/join", what, member.name, zone)


def leave_action(member: PoolMember, claims: Sequence[str] = (), replicas: Sequence[Difference] = ()) -> Action:
    """`claims` are deleted with the member. `replicas` says what happens to its replicated claims."""
    what = "drain the node, respecting disruption budgets, and delete its machine"
    lost = (lost_claims(claims),) if claims else ()
    return _listed(f"{member.name}/leave", what, member.name, (*lost, *replicas))


def losses(plan: ActionPlan) -> str:
    """Return the sentence to confirm if the plan deletes members; otherwise it is empty."""
    hosts = ", ".join(action.host for action in plan if action.id == f"{action.host}/leave")
    return hosts and f"This deletes these machines with their data: {hosts}."


def forget_action(pool: NodePool) -> Action:
    return _listed(f"pool/{pool.name}/forget", f"delete the empty pool {pool.name}")


def _listed(name: str, what: str, host: str = "", changes: tuple[Difference, ...] = ()) -> Action:
    return Action(name, what, host, changes=changes, effects=(Change(PHASE, what, host),))


def _shown(pool: NodePool) -> dict[str, str]:
    machine, limits = pool.machine, pool.autoscaling
    return {
        "nodes": str(pool.nodes),
        "autoscaling": f"{limits.minimum} to {limits.maximum} nodes" if limits else "",
        "priority": str(limits.priority) if limits and limits.priority else "",
        "repair": "yes" if limits and limits.repair else "",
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
        **{key: value for key, value in as_declared(pool).items() if key in AUTOSCALING_KEYS},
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
