"""An agent that runs in a Pod keeps a lookout on another node, and stops when its Pod is deleted."""

import asyncio
import logging
from typing import NoReturn

from cluster.api.resources import DEPLOYMENTS, NODES, PODS
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object, is_ready
from cluster.machinery.status_errors import ApiError
from cluster.machinery.tolerations import tolerates
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.agent_manifest import AGENT, lookout_of

log = logging.getLogger(__name__)

INTERVAL = 30.0
"""Seconds between checks of whether another node can run the lookout."""
_NODES_CHECKED = 20


class PodDeletedError(Exception):
    """Another agent may start at any time. A kubelet that is down does not stop this one."""


async def until_deleted(member: ApiClient, pod: str) -> NoReturn:
    """Keep the lookout until the Pod is deleted, and then raise PodDeletedError."""
    deleted = asyncio.Event()

    def check(own: Object) -> None:
        if own["metadata"].get("deletionTimestamp"):
            deleted.set()

    pods = Informer(member, PODS, namespace=SYSTEM_NAMESPACE, field_selector=f"metadata.name={pod}")
    pods.add_handler(check, lambda _, new: check(new), lambda _: deleted.set())
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(pods.run(), name="own Pod")
        tasks.create_task(_keep_lookout(member, pods), name="lookout")
        await deleted.wait()
        raise PodDeletedError


async def _keep_lookout(member: ApiClient, pods: Informer) -> None:
    await pods.wait_synced()
    while True:
        try:
            for own in pods.list():
                if agent := await get_or_none(member, DEPLOYMENTS, AGENT, SYSTEM_NAMESPACE):
                    lookout = lookout_of(agent, own["spec"]["nodeName"], has_node=await _has_other_node(member, own))
                    await member.apply(DEPLOYMENTS, lookout, field_manager=AGENT)
        except ApiError as error:
            log.warning("cannot keep a lookout on another node: %s", error)
        await asyncio.sleep(INTERVAL)


async def _has_other_node(member: ApiClient, pod: Object) -> bool:
    spec = pod["spec"]
    nodes = await member.list(
        NODES,
        label_selector=",".join(f"{key}={value}" for key, value in (spec.get("nodeSelector") or {}).items()),
        field_selector=f"spec.unschedulable=false,metadata.name!={spec['nodeName']}",
        limit=_NODES_CHECKED,
    )

    def repels(taint: Object) -> bool:
        is_tolerated = any(tolerates(toleration, taint) for toleration in spec.get("tolerations") or ())
        return taint["effect"] != "PreferNoSchedule" and not is_tolerated

    fits = (is_ready(node) and not any(map(repels, node["spec"].get("taints") or ())) for node in nodes["items"])
    return any(fits) or bool(nodes["metadata"].get("continue"))
