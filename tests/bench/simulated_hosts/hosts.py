"""
SSH servers that respond as hosts do while they are provisioned and upgraded. They run nothing, and keep only the state
that the provisioner checks.

    python -m tests.bench.simulated_hosts.hosts COUNT FOLDER PORT

Prints `ready`, then the number of bytes received so far for each line of input. FOLDER/DIGEST is the tree of a release.
"""

import ast
import asyncio
import functools
import json
import pathlib
import re
import sys
from collections.abc import Sequence
from typing import Any

from provisioner.phases.distribution import host_commands, host_script
from tests.fakes.ssh_hosts import StubHost, serve

_SNAPSHOT = "what etcd has"


class SimulatedHost(StubHost):
    def __init__(self, number: int, folder: pathlib.Path) -> None:
        super().__init__(number)
        self._folder = folder
        self._releases: set[str] = set()
        self._current = ""
        self._started_with: dict[str, str] = {}
        """The release that each running unit was started with."""

    async def run_session(self, argv: Sequence[str], stdin: bytes) -> tuple[int, str]:
        if b"def install_role(" in stdin:
            [self._current] = set(re.findall(r'"releases/([0-9a-f]{16})', stdin.decode()))
            return 0, json.dumps({"changed": True, "paths": ["/opt/hanse/current"], "diff": []})
        return await self._run(argv, stdin)

    async def _run(self, argv: Sequence[str], given: bytes) -> tuple[int, str]:
        match list(argv):
            case ["test", "-d", path]:
                return int(path.rpartition("/")[2] not in self._releases), ""
            case ["systemctl", "start" | "restart", *units]:
                self._started_with |= {unit.removesuffix(".service"): self._current for unit in units}
            case ["sh", "-c", script, "sh", release, *_] if "$release.partial" in script:
                self._releases.add(release)
            case ["sh", "-c", host_commands.DELETE_AFTERWARDS, *_]:
                await asyncio.Event().wait()
            case ["python3", "-IB", "-"]:
                return 0, json.dumps(self._call(given.removeprefix(host_commands.SCRIPT).decode()))
            case ["python3" | "date", *_]:
                return await super()._run(argv, given)
            case ["sh", "-c", *_, "snapshot", "status", _, "-w", "json"]:
                return 0, json.dumps({"hash": 1, "revision": 1, "totalKey": 1})
            case [*_, "fields", _]:
                return 0, '"Count" : 1\n'
            case ["stat", *_]:
                return 0, str(len(_SNAPSHOT))
            case ["cat", _]:
                return 0, _SNAPSHOT
        return 0, ""

    def _call(self, call: str) -> dict[str, str] | None:
        if not call.startswith("call(hash_files"):
            return None
        arguments = json.loads(ast.literal_eval(call.partition("json.loads(")[2].rstrip(")\n")))
        return host_script.hash_files(str(self._folder / pathlib.Path(arguments["release"]).name))

    def _facts(self) -> dict[str, Any]:
        facts = super()._facts()
        for unit, release in self._started_with.items():
            inputs = {"running_inputs": release, "wanted_inputs": self._current}
            facts["units"][unit] = {"active": "active", "started": "1", **inputs}
        releases = {digest: _metadata(self._folder / digest) for digest in self._releases}
        return facts | {"release": self._current, "files_hash": self._current, "releases": releases}


@functools.cache
def _metadata(tree: pathlib.Path) -> list[Any]:
    return [json.loads((tree / name).read_text()) for name in ("release.json", "packages.json")]


async def _serve(count: int, folder: pathlib.Path, port: int) -> None:
    hosts = [SimulatedHost(number, folder) for number in range(count)]
    serving = asyncio.create_task(serve(hosts, folder, port))
    while await asyncio.to_thread(sys.stdin.readline):
        print(sum(host.received for host in hosts), flush=True)
    serving.cancel()


if __name__ == "__main__":
    asyncio.run(_serve(int(sys.argv[1]), pathlib.Path(sys.argv[2]), int(sys.argv[3])))
