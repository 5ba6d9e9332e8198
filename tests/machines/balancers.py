"""
Local TCP proxies for the load balancers of simulated clouds. Each forwards to a target that accepts connections. All
listen on the address of the machines' gateway.
"""

import asyncio
import collections
import contextlib
import ipaddress
import random
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence

import boto3
from botocore.exceptions import ClientError

from provisioner.machines.hetzner.cluster_resources import API_PORT
from provisioner.machines.hetzner.observe import MASTER_LABEL
from tests.hetzner_server import Project

REACH = 2.0  # seconds for a target to accept a connection
UNHEALTHY = 2
"""Failed health checks, one per second, after which a target's connections are closed."""
Target = tuple[str, int]
Listening = Callable[[], Mapping[int, Sequence[Target]]]
"""Port -> the targets behind it."""


def of_aws() -> Mapping[int, Sequence[Target]]:
    elb, ec2 = boto3.client("elbv2"), boto3.client("ec2")
    reported = [instance for group in ec2.describe_instances()["Reservations"] for instance in group["Instances"]]
    addresses = {instance["InstanceId"]: instance.get("PrivateIpAddress", "") for instance in reported}
    targets_by_port = {}
    for balancer in elb.describe_load_balancers()["LoadBalancers"]:
        for listener in elb.describe_listeners(LoadBalancerArn=balancer["LoadBalancerArn"])["Listeners"]:
            health = elb.describe_target_health(TargetGroupArn=listener["DefaultActions"][0]["TargetGroupArn"])
            targets = [description["Target"] for description in health["TargetHealthDescriptions"]]
            targets_by_port[listener["Port"]] = [
                (addresses.get(target["Id"], target["Id"]), target["Port"]) for target in targets
            ]
    return targets_by_port


def of_hetzner(project: Project) -> Listening:
    def listening() -> Mapping[int, Sequence[Target]]:
        with project.lock:
            masters = [server for server in project.of("servers").values() if MASTER_LABEL in server["labels"]]
            targets = [(part["ip"], API_PORT) for master in masters for part in master["private_net"]]
            return {API_PORT: targets} if project.of("load_balancers") else {}

    return listening


@contextlib.contextmanager
def balanced(address: str, listening: Listening = of_aws) -> Iterator[None]:
    """Run the load balancers for the duration of the block, as soon as this machine has the address."""
    over = threading.Event()
    thread = threading.Thread(target=lambda: asyncio.run(_Balancers(address, listening).serve(over)), daemon=True)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join(30)


@contextlib.contextmanager
def forwarded(addresses: Callable[[], Mapping[str, str]]) -> Iterator[None]:
    """Forward SSH and the API from loopback addresses that stand in for public ones. `addresses`: public -> private."""
    over, known = threading.Event(), dict[str, str]()

    def follow() -> None:
        with contextlib.ExitStack() as stack:
            while not over.wait(1.0):
                for public, private in addresses().items():
                    assert ipaddress.ip_address(public).is_loopback
                    if known.get(public) is None:
                        targets = {port: [(private, port)] for port in (22, API_PORT)}
                        known[public] = private
                        stack.enter_context(balanced(public, targets.copy))

    thread = threading.Thread(target=follow, daemon=True)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join(60)


class _Balancers:
    def __init__(self, address: str, listening: Listening) -> None:
        self._address, self._listening = address, listening
        self._behind: Mapping[int, Sequence[Target]] = {}
        self._servers: dict[int, asyncio.Server] = {}
        self._silent: collections.Counter[Target] = collections.Counter()
        self._open: dict[Target, set[asyncio.StreamWriter]] = collections.defaultdict(set)

    async def serve(self, over: threading.Event) -> None:
        while not over.is_set():
            with contextlib.suppress(ClientError):  # a resource was deleted during the query
                self._behind = await asyncio.to_thread(self._listening)
            for port in self._behind.keys() - self._servers.keys():
                with contextlib.suppress(OSError):  # the address does not exist yet
                    self._servers[port] = await asyncio.start_server(self._take, self._address, port)
            for port in self._servers.keys() - self._behind.keys():
                self._servers.pop(port).close()
            await asyncio.gather(*(self._check(target) for targets in self._behind.values() for target in targets))
            await asyncio.sleep(1)
        for server in self._servers.values():
            server.close()

    async def _check(self, target: Target) -> None:
        if existing := await _connect(target):
            existing[1].close()
            self._silent.pop(target, None)
            return
        self._silent[target] += 1
        if self._silent[target] >= UNHEALTHY:
            for writer in self._open.pop(target, ()):
                writer.transport.abort()

    async def _take(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        targets = self._behind.get(writer.get_extra_info("sockname")[1], ())
        for target in sorted(random.sample(targets, len(targets)), key=self._silent.__getitem__):
            if existing := await _connect(target):
                both = {writer, existing[1]}
                self._open[target] |= both
                await asyncio.gather(_pass(reader, existing[1]), _pass(existing[0], writer))
                self._open[target] -= both
                return
        writer.close()


async def _connect(target: Target) -> tuple[asyncio.StreamReader, asyncio.StreamWriter] | None:
    with contextlib.suppress(OSError, TimeoutError):
        async with asyncio.timeout(REACH):
            return await asyncio.open_connection(*target)
    return None


async def _pass(source: asyncio.StreamReader, to: asyncio.StreamWriter) -> None:
    """Copy data until either side closes."""
    with contextlib.suppress(OSError):
        while content := await source.read(65536):
            to.write(content)
            await to.drain()
    to.close()
