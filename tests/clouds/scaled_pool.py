"""Carry out the autoscaler's decisions in a simulated cloud. Only the work on the hosts and their API is replaced."""

import asyncio
import contextlib
import dataclasses
import functools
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
        self._chance, execute = random.Random(1), add.execute

        async def create_and_register(run, builder, *arguments, **options):
            for action in builder.plan:
                if action.id.endswith("/ready"):
                    builder.steps[action.id] = run_once(functools.partial(self._register, action.host))
                elif not action.id.endswith("/machine"):
                    builder.steps[action.id] = run_once(mock.AsyncMock())
            await execute(run, builder, *arguments, **options)

        def removal(run, leaving, after, **_):
            return mock.Mock(execute=mock.AsyncMock(side_effect=lambda: self.home.write_record(after)))

        def nothing(*_):
            return contextlib.nullcontext()

        def client(_):
            return contextlib.nullcontext(MemoryClient(self._api))

        for owner, replacements in {
            add: {
                "admin_client": client,
                "bundle_of": mock.Mock(),
                "connect_hosts": self._connect,
                "execute": create_and_register,
                "expecting_files": nothing,
                "locked_hosts": nothing,
                "require_clock_of_a_master": mock.AsyncMock(),
            },
            pools_apply: {
                "admin_client": client,
                "find_data": mock.AsyncMock(return_value={}),
                "Removal": removal,
                "wait_serving": mock.AsyncMock(),
            },
            scaling_apply: {"pause_reason": lambda *_: ""},
        }.items():
            for name, replacement in replacements.items():
                monkeypatch.setattr(owner, name, replacement)

    async def _register(self, name):
        if self._api.get(resources.NODES, "", name) is None:
            status = {"conditions": [{"type": "Ready", "status": "True"}]}
            await self._api.create(resources.NODES, {"metadata": {"name": name}, "status": status})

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
