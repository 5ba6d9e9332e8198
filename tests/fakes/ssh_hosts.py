"""
Simulate hundreds of hosts in one process, each a real SSH server on its own loopback address.

They implement the provisioner helper's protocol and respond as new hosts would, without running anything. Unknown
commands fail as missing programs.

    python -m tests.fakes.ssh_hosts COUNT FOLDER PORT    prints `ready` when all listen; FOLDER/client is the key
"""

import argparse
import asyncio
import base64
import contextlib
import inspect
import json
import pathlib
import re
import shlex
import struct
import time
from collections.abc import Mapping, Sequence
from typing import Any

import asyncssh

from provisioner.facts import ownership
from provisioner.facts.host_facts import FACTS_SCRIPT
from provisioner.machines.nspawn import ensure_key
from provisioner.preflight import examine_host, probe_peers
from provisioner.transports.host_agent import RECORD_MARK
from provisioner.transports.ssh import remote_command
from tests.fakes.fit_host import examined, fresh_facts

_EXAMINE = inspect.getsource(examine_host).encode()
_CALL = inspect.getsource(probe_peers).encode()


def address_of(number: int) -> str:
    """Return the address of the host with this zero-based number."""
    return f"127.1.{number // 200}.{number % 200 + 1}"


class StubHost:
    """The state of one simulated host."""

    def __init__(self, number: int) -> None:
        self.address = address_of(number)
        self._number = number
        self._locked = asyncio.Lock()
        self.received = 0
        """The bytes of all commands and their input."""

    async def run_session(self, argv: Sequence[str], stdin: bytes) -> tuple[int, str]:
        """Return the exit code and output of a command that does not go through the helper."""
        return await self._run(argv, stdin)

    async def answer(self, request: Mapping[str, Any]) -> dict[str, Any]:
        if request["op"] == "run":
            code, out = await self._run(request["argv"], base64.b64decode(request["stdin"]))
            return {"id": request["id"], "exit": code, "out": out, "err": ""}
        if request["op"] == "lock" and self._locked.locked():
            return {"id": request["id"], "exit": 1, "out": "someone", "err": ""}
        if request["op"] == "lock":
            await self._locked.acquire()
        if request["op"] == "unlock" or (request["op"] == "replace" and self._locked.locked()):
            self._locked.release()
        return {"id": request.get("id", 0), "exit": 0, "out": "", "err": ""}

    async def _run(self, argv: Sequence[str], given: bytes) -> tuple[int, str]:
        if argv[:2] == ["python3", "-I"]:
            return 0, json.dumps(await self._script(given, argv[3:]))
        if argv[0] == "date":
            return 0, f"{int(time.time())}\n"
        if argv[0] == "true" or ownership.SCRIPT in argv:
            return 0, ""
        return 127, ""

    async def _script(self, source: bytes, arguments: Sequence[str]) -> Any:
        if source == FACTS_SCRIPT:
            return self._facts()
        if source == _EXAMINE:
            return examined(self._number)
        query = json.loads(arguments[1])
        if source == _CALL and arguments[0] == "listen":
            await asyncio.sleep(query["seconds"])
            return None
        return [{"closed": [], "seconds": 0.001, "full_mtu": True, "from": ""} for _ in query["targets"]]

    def _facts(self) -> dict[str, Any]:
        return fresh_facts(self.address, time.time())


def _records(data: bytes) -> bytes:
    pieces = (data[start : start + 4000] for start in range(0, len(data), 4000))
    return b"".join(RECORD_MARK + struct.pack(">H", len(piece)) + piece for piece in pieces)


def _parse(command: str) -> tuple[str, list[str]]:
    """Return the token of the marks, and the command between them."""
    script = re.sub(r"\\0([0-7]{3})", lambda match: chr(int(match[1], 8)), shlex.split(command)[-1])
    _exec, _sh, _c, _marks, token, *argv = shlex.split(script)
    prefix = remote_command([], None)
    return token, argv[len(prefix) :] if argv[: len(prefix)] == prefix else argv


async def _serve_helper(host: StubHost, process: "asyncssh.SSHServerProcess[bytes]") -> None:
    running: dict[int, asyncio.Task[None]] = {}

    def say(message: Mapping[str, Any]) -> None:
        data = json.dumps(message).encode()
        process.stdout.write(_records(struct.pack(">I", len(data)) + data))

    async def serve(request: Mapping[str, Any]) -> None:
        say(await host.answer(request))

    say({"id": 0, "exit": 0, "out": "ready", "err": "", "process": 1, "started": "1"})
    with contextlib.suppress(asyncio.IncompleteReadError):
        while True:
            length = struct.unpack(">I", await process.stdin.readexactly(4))[0]
            host.received += 4 + length
            request = json.loads(await process.stdin.readexactly(length))
            if request["op"] == "cancel":
                running[request["id"]].cancel()
            else:
                running[request.get("id", 0)] = asyncio.create_task(serve(request))
    for task in running.values():
        task.cancel()


async def serve(stubs: Sequence[StubHost], folder: pathlib.Path, port: int) -> None:
    ensure_key(folder / "host")
    (folder / "authorized").write_text(ensure_key(folder / "client") + "\n")
    hosts = {stub.address: stub for stub in stubs}

    async def handle(process: "asyncssh.SSHServerProcess[bytes]") -> None:
        host = hosts[process.get_extra_info("sockname")[0]]
        token, argv = _parse(process.command or "")
        process.stdout.write(f"\x01{token}[\n".encode())
        code, out = 0, ""
        if argv[:3] != ["python3", "-IB", "-c"]:
            stdin = await process.stdin.read()
            host.received += len(process.command or "") + len(stdin)
            code, out = await host.run_session(argv, stdin)
        else:
            await process.stdin.readexactly(int(argv[3].rpartition("read(")[2].rstrip(")")))
            if argv[4:5] == ["--"]:
                code, relayed = await host.run_session(argv[5:], b"")
                process.stdout.write(_records(relayed.encode()))
            else:
                await _serve_helper(host, process)
        process.stdout.write(f"{out}\x01{token}]{code:03}".encode())
        process.exit(code)

    for address in hosts:
        await asyncssh.listen(
            address,
            port,
            server_host_keys=[str(folder / "host")],
            authorized_client_keys=str(folder / "authorized"),
            process_factory=handle,
            encoding=None,
            keepalive_interval=0,
        )
    print("ready", flush=True)
    await asyncio.Event().wait()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("count", type=int)
    parser.add_argument("folder", type=pathlib.Path)
    parser.add_argument("port", type=int)
    arguments = parser.parse_args()
    asyncio.run(serve([StubHost(number) for number in range(arguments.count)], arguments.folder, arguments.port))


if __name__ == "__main__":
    main()
