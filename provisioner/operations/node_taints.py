"""Update the control-plane taint on existing Nodes. Kubelets set taints only when they register."""

from collections.abc import Sequence
from functools import partial

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Conflict, NotFound
from inventory.model import ClusterSpec
from inventory.topology import CONTROL_PLANE_TAINT, UNTAINTED_ANNOTATION, changed_masters
from provisioner.execution.actions import Action, Difference
from provisioner.execution.execute import Step

FREE, RESERVE = "free", "reserve"
"""Suffixes of the action IDs that remove and add the taint, e.g. `ops-1/free`."""


def taint_actions(before: ClusterSpec, after: ClusterSpec, *, last: Sequence[str] = ()) -> tuple[Action, ...]:
    """
    Return the actions that change masters' taints. Masters run Pods only while no other node can. Pure.

    Args:
        before: The current cluster.
        after: The resulting cluster.
        last: Actions that must complete before masters are tainted, so that other nodes are available.
    """
    freed, reserved = changed_masters(after, before), changed_masters(before, after)
    lost, got = Difference("taint", CONTROL_PLANE_TAINT, ""), Difference("taint", "", CONTROL_PLANE_TAINT)
    return (
        *(
            Action(
                f"{name}/{FREE}",
                "remove the control-plane taint, because no other schedulable node is left",
                name,
                (),
                (lost,),
            )
            for name in freed
        ),
        *(
            Action(
                f"{name}/{RESERVE}",
                "add the control-plane taint, because other nodes now run Pods",
                name,
                tuple(last),
                (got,),
            )
            for name in reserved
        ),
    )


def taint_step(client: ApiClient, action: Action) -> Step:
    """Return the step for one of `taint_actions`."""
    node, wanted = action.host, action.id.endswith(f"/{RESERVE}")
    return Step(partial(_set_taint, client, node, wanted=wanted), partial(_has_taint, client, node, wanted=wanted))


async def _has_taint(client: ApiClient, node: str, *, wanted: bool) -> bool:
    if (obj := await get_or_none(client, resources.NODES, node)) is None:
        return True
    _, is_tainted = _other_taints(obj)
    return is_tainted == wanted


async def _set_taint(client: ApiClient, node: str, *, wanted: bool) -> None:
    key, _, effect = CONTROL_PLANE_TAINT.partition(":")
    for _ in range(20):  # after that, the step's postcondition reports the failure
        try:
            obj = await client.get(resources.NODES, node)
            others, is_tainted = _other_taints(obj)
            if is_tainted != wanted:
                taints = [*others, {"key": key, "effect": effect}] if wanted else others
                # Taints are patched as one list, so the resourceVersion protects concurrent changes.
                metadata = {
                    "resourceVersion": obj["metadata"]["resourceVersion"],
                    "annotations": {UNTAINTED_ANNOTATION: None if wanted else "true"},
                }
                await client.patch(resources.NODES, node, {"metadata": metadata, "spec": {"taints": taints or None}})
        except Conflict:
            continue
        except NotFound:
            pass
        return


def _other_taints(node: Object) -> tuple[list[Object], bool]:
    """Return the Node's other taints, and whether it has the control-plane taint."""
    key, _, effect = CONTROL_PLANE_TAINT.partition(":")
    taints = (node.get("spec") or {}).get("taints") or []
    others = [taint for taint in taints if (taint["key"], taint["effect"]) != (key, effect)]
    return others, len(others) < len(taints)
