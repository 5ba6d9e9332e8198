"""With the installed configuration, etcd members that lost their data do not form a new cluster."""

import asyncio
import os
import shutil
from collections.abc import Mapping
from pathlib import Path

import aiohttp
import jinja2

from tests.integration.conftest import etcd_program
from tests.ports import free_ports

TEMPLATE = Path(__file__).parents[3] / "playbooks/roles/etcd_member/templates/etcd.env.j2"
FIRST_START = {"ETCD_INITIAL_CLUSTER_STATE": "new"}
"""The setting that the provisioner adds only when it creates a cluster."""
NAMES = ("a", "b", "c")


class Members:
    """Three etcd processes, started like the systemd unit with the role's environment file."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        peers, clients = free_ports(3), free_ports(3)
        self._peers = {name: f"http://127.0.0.1:{port}" for name, port in zip(NAMES, peers, strict=True)}
        self.clients = {name: f"http://127.0.0.1:{port}" for name, port in zip(NAMES, clients, strict=True)}
        self.running: dict[str, asyncio.subprocess.Process] = {}

    def environment(self) -> dict[str, str]:
        hosts = [{"name": name, "peer_url": url} for name, url in self._peers.items()]
        text = jinja2.Template(TEMPLATE.read_text()).render(hanse_cluster={"etcd": hosts})
        return dict(line.split("=", 1) for line in text.splitlines() if line and not line.startswith("#"))

    async def start(self, name: str, extra: Mapping[str, str] | None = None) -> None:
        url, peer = self.clients[name], self._peers[name]
        self.running[name] = await asyncio.create_subprocess_exec(
            etcd_program(),
            f"--name={name}",
            f"--data-dir={self._folder / name}",
            f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            "--log-level=error",
            env={**os.environ, **self.environment(), **(extra or {})},
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
        )

    async def kill(self) -> None:
        for process in self.running.values():
            if process.returncode is None:
                process.kill()
            await process.wait()
        self.running.clear()

    def wipe(self, *names: str) -> None:
        for name in names:
            shutil.rmtree(self._folder / name, ignore_errors=True)

    async def healthy(self, name: str, seconds: float) -> bool:
        """Return whether the member serves a quorum read before the timeout or its exit."""
        async with aiohttp.ClientSession() as session:
            for _ in range(int(seconds / 0.1)):
                if self.running[name].returncode is not None:
                    return False
                try:
                    async with session.get(
                        f"{self.clients[name]}/health", timeout=aiohttp.ClientTimeout(1)
                    ) as response:
                        if response.status == 200:
                            return True
                except (aiohttp.ClientError, TimeoutError):
                    pass
                await asyncio.sleep(0.1)
        return False


async def test_two_wiped_members_of_three_do_not_form_a_cluster(tmp_path: Path) -> None:
    members = Members(tmp_path)
    try:
        for name in NAMES:
            await members.start(name, FIRST_START)
        assert await members.healthy("a", 30)
        await members.kill()

        members.wipe("a", "b")
        for name in ("a", "b"):
            await members.start(name)
        assert not await members.healthy("a", 4)
        assert not await members.healthy("b", 1)
        await members.kill()

        # Control case: with the initial cluster state "new", the same two members form an empty cluster.
        members.wipe("a", "b")
        for name in ("a", "b"):
            await members.start(name, FIRST_START)
        assert await members.healthy("a", 30)
    finally:
        await members.kill()


async def test_members_with_data_start_with_any_initial_state(tmp_path: Path) -> None:
    members = Members(tmp_path)
    try:
        for name in NAMES:
            await members.start(name, FIRST_START)
        assert await members.healthy("a", 30)
        await members.kill()

        for name in NAMES:
            await members.start(name)
        assert await members.healthy("a", 30)
    finally:
        await members.kill()
