"""
The agent's lookout, which runs on another node. While the agent is silent, it reports that the member still answers.

`python -m federation.agent.lookout` takes the agent's flags. It writes nothing to the member, and renews no heartbeat.
"""

import asyncio
import logging
import os
import sys
from functools import partial

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig, in_cluster_config
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.machinery.status_errors import ApiError
from cluster.process.service import run_until_signal, start_logging
from federation.agent import credentials
from federation.agent.__main__ import parse
from federation.agent.heartbeat import update_lease
from federation.agent.login import USER_AGENT
from federation.agent.proxy import run_with_cluster_proxy
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.agents import lease_name
from federation.membership.health import AGENT_DOWN, PROBE_INTERVAL, Miss
from federation.membership.heartbeats import Heartbeats, is_late
from federation.membership.probe import Prober

log = logging.getLogger(__name__)

CREDENTIALS_SECONDS = 10.0
"""Seconds between reads of the certificate and the servers that the agent has stored."""
_EXCUSE = Miss("it has stopped, and that another node still reaches the cluster's API", AGENT_DOWN)


async def run(cluster: str, server: str, member_config: ClientConfig) -> None:
    """Run until cancelled."""
    anonymous = ClientConfig(servers=(server,)).behind_proxy(os.environ)
    async with (
        ApiClient(member_config, user_agent=f"{USER_AGENT}/lookout", connections=4) as member,
        ApiClient(anonymous, user_agent=f"{USER_AGENT}/lookout", connections=2) as federation,
        asyncio.TaskGroup() as tasks,
    ):
        watching = None
        while True:
            try:
                stored = await credentials.load(member, cluster)
            except ApiError as error:
                log.warning("cannot read the agent's credentials: %s", error)
            else:
                if stored is not None and (config := stored.config(server)) != federation.config:
                    await federation.use(config)
                    watching = watching or tasks.create_task(_excuse_silence(federation, member, cluster))
            await asyncio.sleep(CREDENTIALS_SECONDS)


async def _excuse_silence(federation: ApiClient, member: ApiClient, cluster: str) -> None:
    heartbeats, seen, failing = Heartbeats(), monotonic(), ""
    async with Prober() as prober:
        while True:
            why = ""
            try:
                async with asyncio.timeout(PROBE_INTERVAL):
                    lease = await federation.get(resources.LEASES, lease_name(cluster), namespace=SYSTEM_NAMESPACE)
            except (ApiError, TimeoutError) as error:
                federation.pass_over()
                why, seen = f"cannot read the heartbeat: {str(error) or 'no response'}", monotonic()
            else:
                seen = max(seen, heartbeats.observe(cluster, lease, monotonic(), utc_now()) or seen)
                if is_late(seen, monotonic()):
                    miss = await prober.probe(member, lambda: None)
                    why = miss.message if miss else await update_lease(federation, cluster, _EXCUSE, lambda: None)
                    why = why or "the agent is silent"
            if why != failing:
                log.log(logging.WARNING if why else logging.INFO, "%s", why or "the agent sends heartbeats")
                failing = why
            await asyncio.sleep(PROBE_INTERVAL / 2)


def main() -> None:
    options = parse(sys.argv[1:])
    start_logging(options.v)
    member = in_cluster_config(os.environ)
    start = partial(run, options.cluster, options.federation_server, member)
    asyncio.run(run_until_signal(run_with_cluster_proxy(member, start), "lookout"))


if __name__ == "__main__":
    main()
