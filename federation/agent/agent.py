"""The agent's main loop: authenticates, then runs the heartbeat, status reports and propagation concurrently."""

import asyncio
import logging
import os
from functools import partial

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.process.cancellation import run_uninterrupted
from federation.agent.cluster_status import report
from federation.agent.heartbeat import announce_restart, send_heartbeats
from federation.agent.leave import depart
from federation.agent.login import USER_AGENT, AgentOptions, Login
from federation.agent.member_access import follow_kubeconfig
from federation.agent.own_pod import PodDeletedError, until_deleted
from federation.agent.peer_probes import observe
from federation.agent.propagation import propagate
from federation.agent.tunnel_client import serve_tunnels
from federation.membership.backup_kinds import install_if_missing
from federation.membership.health import LEAVING

log = logging.getLogger(__name__)


class LeavingError(Exception):
    """Raised when the federation unregisters this member."""


PAUSE = 2.0
"""Seconds between attempts to reach the local cluster."""


async def run(invited: AgentOptions, member_config: ClientConfig) -> None:
    """Run until cancelled, or until the member has left or the agent's Pod is deleted."""
    anonymous = ClientConfig(servers=(invited.server,)).behind_proxy(os.environ)
    async with (
        ApiClient(member_config, user_agent=USER_AGENT) as member,
        # Heartbeats have their own connections at both ends, so they never wait behind status reports.
        ApiClient(member_config, user_agent=USER_AGENT, connections=2) as member_probe,
        ApiClient(anonymous, user_agent=USER_AGENT) as federation,
        ApiClient(anonymous, user_agent=f"{USER_AGENT}/heartbeat", connections=2) as heartbeats,
        # Each kind needs a watch at both ends. Separate clients keep those from exhausting the other pools.
        ApiClient(anonymous, user_agent=f"{USER_AGENT}/propagation", connections=0, compression=True) as reading,
        ApiClient(member_config, user_agent=f"{USER_AGENT}/propagation", connections=0) as own,
    ):
        login = Login(invited, member, (federation, heartbeats, reading))
        await login.get(await _identity(member))
        try:
            await install_if_missing(member)  # before the first report, by which applications are placed
        except ApiError as error:
            log.warning("cannot install the kinds of backups yet: %s", error)
        watchers = (partial(observe, federation, invited.cluster), partial(_until_leaving, name=invited.cluster))
        is_leaving = False
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(login.run(), name="login")
                tasks.create_task(login.follow(), name="servers")
                tasks.create_task(
                    send_heartbeats(heartbeats, member_probe, invited.cluster, login.refused), name="heartbeat"
                )
                tasks.create_task(report(federation, member, invited.cluster), name="facts")
                tasks.create_task(propagate(reading, federation, own, invited.cluster, watchers), name="propagation")
                if path := invited.member_kubeconfig:
                    tasks.create_task(follow_kubeconfig(path, (member, member_probe, own)), name="kubeconfig")
                if invited.pod:
                    tasks.create_task(until_deleted(own, invited.pod), name="Pod")
                if invited.tunnel:
                    tunnels = serve_tunnels(federation, own, invited.cluster, lambda: login.private_servers)
                    tasks.create_task(tunnels, name="tunnel")
        except* LeavingError:
            is_leaving = True
            await depart(federation, member, invited.cluster)
        except* PodDeletedError:
            log.info("stopping, because Pod %s is being deleted", invited.pod)
        finally:
            if invited.pod and not is_leaving:
                # The kubelet's signal comes just after the deletion of the Pod.
                await run_uninterrupted(announce_restart(heartbeats, member_probe, invited.cluster, invited.pod))


async def _until_leaving(clusters: Informer, name: str) -> None:
    """Raise LeavingError when the Cluster enters the Leaving phase."""
    leaving = asyncio.Event()

    def check(cluster: Object) -> None:
        if cluster["metadata"]["name"] == name and (cluster.get("status") or {}).get("phase") == LEAVING:
            leaving.set()

    clusters.add_handler(check, lambda _, new: check(new))
    await leaving.wait()
    raise LeavingError


async def _identity(member: ApiClient) -> str:
    """Return the UID of kube-system, retrying until the cluster responds."""
    while True:
        try:
            return str((await member.get(resources.NAMESPACES, "kube-system"))["metadata"]["uid"])
        except ApiError as error:
            log.warning("cannot reach the local cluster: %s", error)
        await asyncio.sleep(PAUSE)
