"""The cordons that Hanse sets for a reboot. They are marked, so that it never undoes a person's."""

from cluster.api import resources
from cluster.client.rest import ApiClient

CORDONED_FOR = "hanse.io/closed-for"
"""Marks a Node that Hanse has cordoned for a reboot, and will uncordon. Other cordons are kept."""
FOR_COMMAND, FOR_WINDOW = "os-update", "maintenance-window"
LEAVING = "hanse.io/leaving"
"""Marks a Node that is cordoned for its removal, so that no replica waits for its return."""
UNDO_CORDON = {"metadata": {"annotations": {CORDONED_FOR: None}}, "spec": {"unschedulable": None}}


async def cordon_for(client: ApiClient, node: str, purpose: str) -> None:
    change = {"metadata": {"annotations": {CORDONED_FOR: purpose}}, "spec": {"unschedulable": True}}
    await client.patch(resources.NODES, node, change)


async def undo_cordon(client: ApiClient, node: str) -> None:
    await client.patch(resources.NODES, node, UNDO_CORDON)
