"""Carry out the autoscaler's decisions in a simulated cloud. Only the work on the hosts and their API is replaced."""

import asyncio
import contextlib
import dataclasses
import io
import random
from unittest import mock

from cluster.api import resources
from inventory.load_pools import pool_from_options
from provisioner.actions.nodes import add
from provisioner.actions.pools import apply as pools_apply
from provisioner.actions.scaling import apply as scaling_apply
from provisioner.cli.frame import ConnectionOptions, new_run
from provisioner.execution.execute import run_once
from provisioner.pools.declare import with_requested_pool
from provisioner.pools.scaling import Scaling, fingerprint
from provisioner.progress import PlainProgress
from tests.fakes.memory_api import MemoryApi, MemoryClient


class ScaledPool:
    """The pool `web` of the cluster that `commands` has created."""

    def __init__(self, commands, monkeypatch, **pool):
        self.home, self._api, self.output = commands.home, MemoryApi(), io.StringIO()
        self.login_seconds = (0, 0)
        record = with_requested_pool(self.home.read_record(), pool_from_options("web", {"max": 60, **pool}))
        self.home.write_record(dataclasses.replace(record, quorum_formed=True))
        self._chance, steps = random.Random(1), add.Joining.steps

        def machine_steps(joining):
            name = joining._host.name
            status = {"conditions": [{"type": "Ready", "status": "True"}]}
            register = run_once(lambda: self._register({"metadata": {"name": name}, "status": status}))
            kept = {f"{name}/machine": steps(joining)[f"{name}/machine"], f"{name}/ready": register}
            return {key: run_once(mock.AsyncMock()) for key in steps(joining)} | kept

        async def remove_nodes(run, leaving, after, *_, **__):
            self.home.write_record(after)

        def nothing(*_):
            return contextlib.nullcontext()

        def client(_):
            return contextlib.nullcontext(MemoryClient(self._api))

        for owner, replacements in {
            add.Joining: {"steps": machine_steps},
            add: {
                "admin_client": client,
                "bundle_of": mock.Mock(),
                "connect_hosts": self._connect,
                "expecting_files": nothing,
                "locked_hosts": nothing,
                "master_taint_steps": lambda run, client, actions: {
                    action.id: run_once(mock.AsyncMock()) for action in actions
                },
                "ReleaseSender": nothing,
                "require_clock_of_a_master": mock.AsyncMock(),
            },
            pools_apply: {
                "admin_client": client,
                "find_data": mock.AsyncMock(return_value={}),
                "remove_nodes": remove_nodes,
                "wait_serving": mock.AsyncMock(),
            },
            scaling_apply: {"pause_reason": lambda *_: ""},
        }.items():
            for name, replacement in replacements.items():
                monkeypatch.setattr(owner, name, replacement)

    async def _register(self, node):
        if self._api.get(resources.NODES, "", node["metadata"]["name"]) is None:
            await self._api.create(resources.NODES, node)

    async def _connect(self, run, hosts, booting):
        await asyncio.sleep(self._chance.uniform(*self.login_seconds))
        run.transports.update({host.name: mock.AsyncMock() for host in hosts})

    async def grow(self, count):
        record, progress = self.home.read_record(), PlainProgress(self.output)
        scaler = scaling_apply.Scaler(
            self.home, lambda cluster: new_run(self.home, cluster, progress, ConnectionOptions())
        )
        return await scaler.apply(Scaling(fingerprint(record.pools), [("web", record.cloud.zones[0])] * count))

    def members(self):
        return {member.name for member in self.home.read_record().pools.members}
