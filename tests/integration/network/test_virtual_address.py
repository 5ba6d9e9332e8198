"""
The API virtual IP: two masters on one switch, each with its own apiserver, sharing one etcd.

    client 192.0.2.9 ── switch ── m1 192.0.2.1, m2 192.0.2.2; the address is 192.0.2.100
"""

import contextlib
import errno
import os
import signal
import socket
import ssl
import struct
import subprocess
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.integration.conftest import TOKEN
from tests.integration.network.api import KUBECONFIG, apiserver_argv, etcd
from tests.integration.network.namespaces import Namespace, Relay, attach, lacking, namespaces, program, service
from tests.long_runs import long_run
from tests.waiting import eventually

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking()), reason=lacking())]

ADDRESS = "192.0.2.100"


@dataclass
class Master:
    where: Namespace
    directory: Path
    etcd_port: int
    apiserver: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)
    proxy: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)
    process: "subprocess.Popen[bytes] | None" = None
    relay: Relay | None = None

    def start_apiserver(self) -> None:
        argv = ["ip", "netns", "exec", self.where.name]
        argv += apiserver_argv(self.directory / "certs", 2379, 6443, "0.0.0.0")
        argv.append("--shutdown-delay-duration=6s")
        self.process = self.apiserver.enter_context(program(argv, self.directory / "apiserver.log"))
        eventually(lambda: self.is_ready("127.0.0.1"), "the apiserver is ready")

    def kill_apiserver(self) -> None:
        if self.process is not None:
            self.process.kill()
        self.apiserver.close()

    def join_etcd(self) -> None:
        self.relay = Relay(self.where, ("127.0.0.1", 2379), ("127.0.0.1", self.etcd_port))

    def cut_from_etcd(self) -> None:
        if self.relay is not None:
            self.relay.close()
            self.relay = None

    def start_proxy(self) -> None:
        name = self.where.name.rpartition("-")[2]
        address = f"192.0.2.{name[1:]}"
        self.proxy.enter_context(
            service(
                self.where,
                "cluster.kube_proxy",
                f"--kubeconfig={self.directory / 'kubeconfig'}",
                f"--hostname-override={name}",
                f"--node-ip={address}",
                "--pod-network=none",
                f"--api-virtual-address={ADDRESS}/24",
                "--api-virtual-address-interface=renamed0",  # it no longer exists, so eth0 gets the address
                directory=self.directory,
            )
        )

    def has_address(self) -> bool:
        with self.where.socket(socket.SOCK_DGRAM) as probe:
            try:
                probe.bind((ADDRESS, 0))
            except OSError as error:
                if error.errno != errno.EADDRNOTAVAIL:
                    raise
                return False
        return True

    def is_ready(self, address: str) -> bool:
        return answers(self.where, address)


def answers(where: Namespace, address: str) -> bool:
    """Return whether an apiserver at this address reports ready."""
    context = ssl._create_unverified_context()
    try:
        with where.socket() as plain:
            plain.settimeout(0.5)
            plain.connect((address, 6443))
            plain.settimeout(5)  # the kernel accepts immediately, but the API server may be busy
            with context.wrap_socket(plain) as client:
                client.sendall(f"GET /readyz HTTP/1.0\r\nAuthorization: Bearer {TOKEN}\r\n\r\n".encode())
                return b" 200 " in client.recv(4096).split(b"\r\n")[0]
    except OSError:
        return False


@dataclass
class Lab:
    masters: list[Master]
    client: Namespace

    def holder(self) -> Master | None:
        return next((master for master in self.masters if master.has_address()), None)

    def settle(self) -> tuple[Master, Master]:
        """(holder, the other) once the address is served."""
        eventually(lambda: answers(self.client, ADDRESS), "the address is served")
        eventually(lambda: [master.has_address() for master in self.masters].count(True) == 1, "a single holder")
        holder = self.holder()
        assert holder is not None
        return holder, next(master for master in self.masters if master is not holder)


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with contextlib.ExitStack() as stack:
        etcd_port = stack.enter_context(etcd(tmp_path_factory.mktemp("etcd")))
        switch, client, *hosts = stack.enter_context(namespaces("switch", "client", "m1", "m2"))
        attach(switch, "client", client, "192.0.2.9/24")
        masters = []
        for number, host in enumerate(hosts, 1):
            attach(switch, f"m{number}", host, f"192.0.2.{number}/24")
            directory = tmp_path_factory.mktemp(f"m{number}")
            (directory / "kubeconfig").write_text(KUBECONFIG % TOKEN)
            master = Master(host, directory, etcd_port)
            master.join_etcd()
            stack.callback(master.cut_from_etcd)
            stack.callback(master.kill_apiserver)
            stack.callback(master.proxy.close)
            masters.append(master)
        for master in masters:
            master.start_apiserver()
            master.start_proxy()
        yield Lab(masters, client)


def failover(lab: Lab, away: Master) -> None:
    """
    Wait until the other master serves a client that knows the old MAC address.

    test_address_handover.py checks the time limit, in virtual time.
    """
    other = next(master for master in lab.masters if master is not away)
    eventually(lambda: other.has_address() and answers(lab.client, ADDRESS), "the other master serves")


def test_exactly_one_master_holds_the_address(lab: Lab) -> None:
    lab.settle()
    assert [master.has_address() for master in lab.masters].count(True) == 1


@contextlib.contextmanager
def watched(lab: Lab) -> Iterator[list[bool]]:
    """Repeatedly record whether any master holds the address while the context is active."""
    seen: list[bool] = []
    over = threading.Event()

    def watch() -> None:
        while not over.is_set():
            # Check twice, because the address may move between checking one master and the next.
            seen.append(lab.holder() is not None or lab.holder() is not None)
            time.sleep(0.02)

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield seen
    finally:
        over.set()
        thread.join()


def test_stopping_proxy_keeps_address_until_takeover(lab: Lab) -> None:
    holder, other = lab.settle()
    with watched(lab) as seen:
        holder.proxy.close()
    held = holder.has_address(), other.has_address()
    holder.start_proxy()  # before asserting, because later tests need it
    assert all(seen)
    assert held == (False, True)


def test_stopping_apiserver_serves_until_takeover(lab: Lab) -> None:
    holder, other = lab.settle()
    with watched(lab) as seen:
        holder.apiserver.close()
        eventually(lambda: not holder.has_address(), "the address has passed on")
    has_passed = other.has_address()
    holder.start_apiserver()  # before asserting, because later tests need it
    assert all(seen)
    assert has_passed


def test_a_master_whose_apiserver_dies_hands_over(lab: Lab) -> None:
    holder, other = lab.settle()
    holder.kill_apiserver()
    failover(lab, holder)
    eventually(lambda: not holder.has_address(), "the old holder lets go")
    holder.start_apiserver()
    assert lab.holder() is other


@long_run
def test_a_master_whose_apiserver_hangs_hands_over(lab: Lab) -> None:
    holder, _ = lab.settle()
    assert holder.process is not None
    os.kill(holder.process.pid, signal.SIGSTOP)
    try:
        failover(lab, holder)
        assert not holder.has_address()
    finally:
        os.kill(holder.process.pid, signal.SIGCONT)
    eventually(lambda: holder.is_ready("127.0.0.1"), "the apiserver resumes")


@long_run
def test_master_without_etcd_hands_over(lab: Lab) -> None:
    holder, _ = lab.settle()
    holder.cut_from_etcd()
    try:
        failover(lab, holder)
        assert not holder.has_address()
    finally:
        holder.join_etcd()
    eventually(lambda: holder.is_ready("127.0.0.1"), "the apiserver finds its etcd again")


def test_address_fails_over_after_power_loss(lab: Lab) -> None:
    """The master's link goes down and all its processes stop simultaneously."""
    holder, other = lab.settle()
    processes = holder.where.pids()
    holder.where.ip("link set eth0 down")
    for pid in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP)
    try:
        failover(lab, holder)
    finally:
        for pid in processes:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)
        holder.where.ip("link set eth0 up")
    eventually(lambda: not holder.has_address(), "the old holder lets go when it is back")
    assert other.has_address()


def test_a_new_holder_announces_itself_by_arp(lab: Lab) -> None:
    holder, other = lab.settle()
    mac = bytes.fromhex(other.where.run("cat", "/sys/class/net/eth0/address").strip().replace(":", ""))
    listener = lab.client.inside(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0806)))
    with listener:
        listener.bind(("eth0", 0x0806))
        listener.settimeout(0.2)
        holder.proxy.close()
        expected = mac + socket.inet_aton(ADDRESS)

        def received() -> bool:
            with contextlib.suppress(TimeoutError):
                frame = listener.recv(100)
                sender, target = frame[22:32], frame[38:42]
                operation = struct.unpack("!H", frame[20:22])[0]
                return frame[:6] == b"\xff" * 6 and operation == 1 and sender == expected and target == expected[6:]
            return False

        eventually(received, "an announcement is on the wire")
    holder.start_proxy()


def test_an_address_left_by_an_earlier_run_is_removed(lab: Lab) -> None:
    _, other = lab.settle()
    other.proxy.close()
    other.where.ip(f"address add {ADDRESS}/24 dev eth0")
    other.start_proxy()
    eventually(lambda: not other.has_address(), "the stale address is gone")
    lab.settle()
