"""Runs the agent while the maintenance window has work."""

import asyncio
import contextlib
import logging
from pathlib import Path

from cluster.client.rest import ApiClient
from cluster.host_maintenance.agent import Agent
from cluster.host_maintenance.channels import EtcdChannel, NodeChannel
from cluster.host_maintenance.configuration import Configuration
from cluster.host_maintenance.machine import Machine
from cluster.waiting import Wait

STEP_SECONDS = 5.0
LIFETIME = 300.0
"""Seconds after which an idle agent exits. The timer starts it again, with the current release and configuration."""


def serve(config: Configuration, host_lock: Path) -> None:
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    asyncio.run(_serve(config, Machine(config, host_lock)))


async def _serve(config: Configuration, machine: Machine) -> None:
    async with contextlib.AsyncExitStack() as stack:

        async def client_of(service: str) -> ApiClient:
            client = ApiClient.from_kubeconfig(f"/etc/kubernetes/{service}.conf", user_agent="host-maintenance")
            return await stack.enter_async_context(client)

        is_node, host = "node" in config.roles, config.host
        channel = NodeChannel(await client_of("kubelet"), host) if is_node else EtcdChannel(machine, host)
        master = await client_of("controller-manager") if "control_plane" in config.roles else None
        agent, lifetime = Agent(config, machine, channel, master), Wait(LIFETIME)
        while True:
            has_work = await agent.step()
            if not agent.is_busy and (lifetime.is_over or not has_work):
                return
            await asyncio.sleep(STEP_SECONDS)
