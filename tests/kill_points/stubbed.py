"""
Run `provision` against stubbed hosts. Plans, state files, the ledger and locks are real, and each run is a process that
can be killed. Host actions are recorded in a file, so that the next run sees them as done.
"""

import asyncio
import contextlib
import datetime as dt
import inspect
import json
import os
import re
import shutil
import socket
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.snapshots.keep import file_name
from cluster.snapshots.seal import SnapshotLabel, sealed
from inventory.model import HostSpec
from provisioner.actions.certs import rotate_ca
from provisioner.actions.cluster import apply, observe
from provisioner.actions.describe import describe_record
from provisioner.actions.etcd import restore
from provisioner.actions.nodes import add, begin_change, change_control_plane
from provisioner.actions.secrets import rotate_key
from provisioner.actions.status import read
from provisioner.actions.upgrade import routed_clients, usage
from provisioner.bundle.model import Bundle
from provisioner.cli import provision
from provisioner.execution import execute, failpoints
from provisioner.execution.actions import Action
from provisioner.execution.execute import EntryCallback, Step
from provisioner.execution.ledger import Ledger
from provisioner.facts.host_facts import ALL_UNITS, FACTS_SCRIPT
from provisioner.operations import etcd_members
from provisioner.operations.etcd_members import Quorum
from provisioner.operations.membership import Member
from provisioner.phases import connect
from provisioner.phases.issue_certificates import issue_certificates
from provisioner.preflight.model import Result
from provisioner.releases import keep_release
from provisioner.snapshots.keys import ensure_keys
from provisioner.state import ClusterHome, ClusterRecord
from provisioner.transports.base import CommandResult
from tests.fakes.fake_transport import FakeTransport
from tests.fakes.memory_api import MemoryApi, MemoryClient

NAME = "c"
HOSTS = ("m1", "m2", "m3", "w1")
INVENTORY = "hosts:\n" + "".join(f"  - {{name: {name}, address: 127.9.9.{n}}}\n" for n, name in enumerate(HOSTS, 1))
KUBECONFIG = """
apiVersion: v1
kind: Config
current-context: c
contexts: [{name: c, context: {cluster: c, user: c}}]
clusters: [{name: c, cluster: {server: "https://127.9.9.1:6443"}}]
users: [{name: c, user: {}}]
"""
NEW_HOSTS = {"m4": "127.9.9.14", "w2": "127.9.9.22"}
"""Hosts to add. The directory has an inventory NAME.yaml for each."""
_ON_THIS_SIDE = re.compile(r"(trust|sign|drop)/(authorities|gate)|(add|use|drop)/key")
"""Actions that change the operator's state files and keys. These run for real."""


@dataclass(frozen=True, slots=True)
class Ran:
    """The result of a run. `code` is -9 if it was killed."""

    code: int
    out: str


class StubbedSite:
    """A complete cluster that can be reset any number of times."""

    def __init__(self, folder: Path) -> None:
        self._template, self._folder = folder / "template", folder / "home"
        self._done = folder / "done"
        home = ClusterHome(self._template, NAME)
        record = ClusterRecord(
            provider="static", inventory=INVENTORY, inventory_name="hosts.yaml", masters=3, quorum_formed=True
        )
        home.write_record(record)
        issue_certificates(describe_record(home, record), home.pki, dt.datetime.now(dt.UTC))
        for digest in ("1" * 16, "2" * 16):
            keep_release(home, Bundle(digest))
        (home.path / "admin.conf").write_text(KUBECONFIG)
        taken = dt.datetime(2026, 1, 2, tzinfo=dt.UTC)
        label = SnapshotLabel(NAME, 7, 1, taken.isoformat())
        home.snapshots.mkdir()
        file = home.snapshots / file_name(NAME, taken, 7)
        file.write_bytes(b"".join(sealed([b"what etcd has"], ensure_keys(home.pki), label)))
        for new, address in NEW_HOSTS.items():
            listed = f"{INVENTORY}  - {{name: {new}, address: {address}}}\n"
            (folder / f"{new}.yaml").write_text(listed)

    def renew(self) -> None:
        """Reset the cluster to its initial state."""
        shutil.rmtree(self._folder, ignore_errors=True)
        shutil.copytree(self._template, self._folder)
        self._done.unlink(missing_ok=True)

    def did(self) -> list[str]:
        """Return the IDs of the actions performed on hosts."""
        return self._done.read_text().split("\n")[:-1] if self._done.exists() else []

    def run(self, command: str, failpoint: str = "") -> Ran:
        """Run a command in a forked process, which avoids importing everything again."""
        message = self._folder.parent / "said"
        process = os.fork()
        if not process:
            sys.stdout = sys.stderr = message.open("w", buffering=1)
            _end_with(command, failpoint)
        _, ended = os.waitpid(process, 0)
        return Ran(os.waitstatus_to_exitcode(ended), message.read_text())

    def unfinished(self) -> list[dict[str, str]]:
        """Return the unfinished operations from `provision status`, each with `said`, `command` and `since`."""
        reported = self.run(f"provision status {NAME} --json").out.splitlines()
        return list(json.loads(reported[-1])["unfinished"])

    def edges(self, command: str) -> int:
        """Count the failpoints in an uninterrupted run."""
        self.renew()
        trace = self._folder.parent / "trace"
        trace.unlink(missing_ok=True)
        done = self.run(command, f"trace={trace}")
        assert done.code == 0, done.out
        return len(trace.read_text().splitlines())

    @contextlib.contextmanager
    def stubbed(self) -> Iterator[None]:
        """Install the stubs for the duration of the block, in this process and its children."""
        perform = execute._perform

        async def performed(action: Action, step: Step, ledger: Ledger, on_entry: EntryCallback) -> None:
            here = step if _ON_THIS_SIDE.fullmatch(action.id) else self._written_down(action.id)
            await perform(action, here, ledger, on_entry)

        api = asyncio.run(_api())
        with pytest.MonkeyPatch.context() as patched:
            patched.setenv("HANSE_HOME", str(self._folder))
            patched.setenv("KUBECONFIG", str(self._folder / "kubeconfig"))
            patched.setattr(execute, "_perform", performed)
            patched.setattr(connect, "ReconnectingTransport", lambda first, dial, on_entry: first)
            patched.setattr(rotate_ca, "wait_settled", _pass_gate)
            patched.setattr(rotate_key, "_wait_read", _pass_gate)
            patched.setattr(rotate_key, "are_written", lambda *_: True)
            patched.setattr(etcd_members, "find_quorum", _quorum)
            for module in (begin_change, restore):
                patched.setattr(module, "require_matching_members", _pass_gate)
            patched.setattr(add, "preflight", _preflight)
            patched.setattr(apply, "check_facts", lambda *_: [])
            patched.setattr(observe, "expect_file_changes", _no_differences)
            for module in (connect, read):
                patched.setattr(module, "connect", _connect)
            # Anything not stubbed fails to connect, so no packet is sent, not even over loopback.
            patched.setattr(asyncio.BaseEventLoop, "create_connection", _refuse)
            patched.setattr(socket, "create_connection", _refuse)
            for dial in ("connect", "connect_ex"):
                patched.setattr(socket.socket, dial, _refuse)
            patched.setattr(ApiClient, "from_kubeconfig", lambda *_, **__: _Client(api))
            patched.setattr(change_control_plane, "ApiClient", lambda *_, **__: _Client(api))
            yield

    def _written_down(self, action: str) -> Step:
        async def do() -> None:
            with self._done.open("a") as file:
                file.write(f"{action}\n")

        async def done() -> bool:
            return action in self.did()

        return Step(do, done)


def _end_with(command: str, failpoint: str) -> None:
    """Run the command and exit the process."""
    code = 99
    try:
        location, _, does = failpoint.rpartition("=")
        failpoints._FAILPOINTS = failpoints._Failpoints(location, does) if location else None
        provision.main(command.split()[1:], prog_name="provision")
    except SystemExit as end:
        code = int(end.code or 0)
    except BaseException as error:
        print(repr(error), file=sys.stderr)
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)


def _refuse(*_: object, **__: object) -> None:
    raise ConnectionRefusedError("network connections are disabled in this test")


async def _pass_gate(*_: object) -> None:
    """Pass a gate immediately."""


async def _no_differences(*_: object) -> dict[str, Any]:
    return {}


async def _preflight(*_: object) -> list[Result]:
    return []


async def _quorum(*_: object, **__: object) -> tuple[Quorum, FakeTransport]:
    members = [name for name in HOSTS if name.startswith("m")]
    ids = {name: f"{number:x}" for number, name in enumerate(members, 1)}
    voters = tuple(Member(name, voter=True, healthy=True) for name in members)
    return Quorum(voters, ids, {}, members[0]), FakeTransport(members[0])


async def _connect(host: HostSpec, _: object) -> FakeTransport:
    transport = FakeTransport(host.name)
    transport.answers |= {"python3": _python, "env": _apt, "sh": _script}
    transport.answers |= dict.fromkeys(("find", "uname"), lambda *_: CommandResult(0, "", ""))
    return transport


def _python(argv: Sequence[str], stdin: bytes) -> CommandResult:
    if usage._POD_THREADS in argv:
        return CommandResult(0, "1\n", "")
    if usage._CONNECTIONS in argv or inspect.getsource(routed_clients) in argv:
        return CommandResult(0, "", "")
    if stdin != FACTS_SCRIPT:
        return CommandResult(127, "", "")
    unit = {"active": "active", "started": "1", "running_inputs": "", "wanted_inputs": ""}
    reported: dict[str, Any] = {
        "os": {"ID": "debian"}, "architecture": "x86_64", "cgroup_version": 2,
        "systemd": True, "memory": 1 << 32, "swap": False, "free": {}, "time": time.time(), "listening": {},
        "addresses": {}, "mtu": {}, "missing_programs": [], "release": "2" * 16, "etcd_release": "", "files_hash": "x",
        "releases": {digit * 16: [{}, {}] for digit in "123"}, "records_format": 1, "certificates": {},
        "units": dict.fromkeys(ALL_UNITS, unit),
    }  # fmt: skip
    return CommandResult(0, json.dumps(reported), "")


def _apt(argv: Sequence[str], _: bytes) -> CommandResult:
    return CommandResult(0, "Inst libc6 [1] (2 Debian [amd64])\n" if "--simulate" in argv else "", "")


def _script(argv: Sequence[str], _: bytes) -> CommandResult:
    if "command -v apt-get" in argv[2]:
        return CommandResult(0, "apt\n", "")
    if "dpkg-query" in argv[2]:
        return CommandResult(0, "amd64\nii libc6 amd64 1\n", "")
    return CommandResult(0, "required by a package\n" if "reboot-required" in argv[2] else "", "")


async def _api() -> MemoryApi:
    api = MemoryApi()
    for name in HOSTS:
        await api.create(resources.NODES, {"metadata": {"name": name}})
    return api


class _Client(MemoryClient):
    async def __aenter__(self) -> "_Client":
        return self

    async def __aexit__(self, *_: object) -> None:
        return
