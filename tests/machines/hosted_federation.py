"""A federation on dedicated hosts, and clients that use it while its hosts change."""

import contextlib
import json
import pathlib
import shlex
import threading
from collections.abc import Iterator
from typing import Any

import dns.exception
import dns.resolver

from tests.machines.conftest import BIN, KEEP, Operator, run
from tests.machines.writes import writing

ZONE = "hosts.example.com"


class Federation:
    """A federation, managed through the `provision federation` commands."""

    def __init__(self, operator: Operator, name: str) -> None:
        self.operator = operator
        self.name = name

    @property
    def kubeconfig(self) -> pathlib.Path:
        return self.operator.home / "federation-hosts" / self.name / "kubeconfig"

    def must(self, *words: str) -> str:
        """Run a subcommand and assert that it succeeds. `NAME` is replaced by the federation's name."""
        argv = [self.name if word == "NAME" else word for word in words]
        return self.follow(shlex.join(["provision", "federation", *argv]))

    def follow(self, command: str) -> str:
        """Run an advised command line, and assert that it succeeds."""
        done = self.operator.provision(*shlex.split(command)[1:], timeout=900)
        assert done.code == 0, done.err + done.out
        return done.out

    def federate(self, command: str, *options: str) -> str:
        """Run a `federate` command, which calls `provision federation`, and assert that it succeeds."""
        done = run([str(BIN / "federate"), command, self.name, *options], env=self.operator.env, timeout=900)
        assert done.code == 0, done.err + done.out
        return done.out

    def kubectl(self, *words: str) -> Any:
        done = run([self.operator.kubectl_binary, f"--kubeconfig={self.kubeconfig}", *words, "-o", "json"])
        assert done.code == 0, done.err
        return json.loads(done.out)

    def status(self) -> dict[str, Any]:
        done = self.operator.provision("federation", "status", self.name, "--json")
        status = json.loads(done.out.splitlines()[-1])
        assert done.code == (0 if status["healthy"] else 1)
        return status

    def sh(self, address: str, script: str) -> str:
        state = self.kubeconfig.parent
        argv = ["ssh", "-i", f"{state}/ssh/id_ed25519", f"-oUserKnownHostsFile={state}/known_hosts", f"root@{address}"]
        done = run([*argv, "sh", "-s"], stdin=script)
        assert done.code == 0, done.err
        return done.out

    def hosts(self) -> list[dict[str, Any]]:
        reported = self.status()
        assert reported["healthy"], reported
        return list(reported["hosts"])


@contextlib.contextmanager
def made(operator: Operator, name: str, hosts: int) -> Iterator[Federation]:
    federation = Federation(operator, name)
    federation.federate("init", f"--nodes={hosts}", f"--dns-zone={ZONE}")
    try:
        yield federation
    finally:
        if not KEEP:
            federation.federate("destroy", "--yes")


class DnsPoller:
    """Queries the zone's name servers continuously, failing over to the next like a resolver."""

    def __init__(self, addresses: list[str]) -> None:
        self.answers = 0
        self.failed: list[str] = []
        self._resolver = dns.resolver.Resolver(configure=False)
        self._resolver.nameservers = list(addresses)
        self._resolver.timeout, self._resolver.lifetime = 1, 5
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._ask)

    def __enter__(self) -> "DnsPoller":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    def _ask(self) -> None:
        while not self._ended.wait(0.2):
            try:
                self._resolver.resolve(ZONE, "SOA")
                self.answers += 1
            except dns.exception.DNSException as error:
                self.failed.append(str(error))


@contextlib.contextmanager
def staying_available(three: Federation) -> Iterator[None]:
    """Assert that the API accepts and keeps writes and that DNS responds throughout the block."""
    with DnsPoller([host["address"] for host in three.hosts()]) as asking, writing(three.kubeconfig, rate=5) as writes:
        yield
    print(writes)
    assert writes.lost == []
    assert writes.longest_gap < 30
    assert asking.answers > 0
    assert asking.failed == []
