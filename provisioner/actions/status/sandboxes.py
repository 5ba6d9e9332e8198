"""Find nodes that are Ready but cannot create Pod sandboxes, for example because a CNI plugin is missing."""

from collections.abc import Iterable

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object

_NODE_FAULTS = ("failed to setup network for sandbox", "sandbox image", "failed to create containerd container")
"""Parts of containerd's messages for failures that are caused by the node and not by a Pod's spec."""


async def read_sandbox_failures(client: ApiClient) -> dict[str, str]:
    """Return Node name -> the runtime's message. Raises ApiError."""
    events = (await client.list(resources.EVENTS, field_selector="reason=FailedCreatePodSandBox"))["items"]
    if not events:
        return {}
    return sandbox_failures(events, (await client.list(resources.PODS, field_selector="status.phase=Pending"))["items"])


def sandbox_failures(events: Iterable[Object], pending_pods: Iterable[Object]) -> dict[str, str]:
    """Match the events to Pods that still have no sandbox, because events outlive their cause. Pure."""
    waiting = {
        pod["metadata"]["uid"]: pod["spec"]["nodeName"]
        for pod in pending_pods
        if pod["spec"].get("nodeName") and not (pod.get("status") or {}).get("podIP")
    }
    return {
        waiting[uid]: event["message"]
        for event in events
        if (uid := event["involvedObject"].get("uid")) in waiting
        and any(fault in event.get("message", "") for fault in _NODE_FAULTS)
    }
