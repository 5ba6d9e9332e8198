"""
Back the instances of a simulated cloud with real hosts. A running instance boots a machine at its private address, a
stopped one is powered off, and a terminated one also loses its disks.

Public addresses are on loopback, and load balancers are there or at the network's first address.
"""

import asyncio
import contextlib
import ipaddress
import pathlib
import shutil
import subprocess
import threading
from collections.abc import Iterable, Iterator, Mapping
from urllib.parse import urlsplit

import yaml

from inventory.model import HostSpec
from provisioner.machines.base import MachineState
from provisioner.machines.base_image import ensure_base_image
from provisioner.machines.nspawn import NspawnMachines
from provisioner.machines.nspawn_process import inits
from provisioner.state import ClusterHome
from tests.clouds import cloud_image
from tests.clouds.model import OPEN, Account, Instance, Listener, Target
from tests.clouds.packet_filter import PacketFilter
from tests.clouds.proxies import Proxies


class Instances:
    """Keeps the machines, firewalls and load balancers of one account in sync with the simulation."""

    def __init__(
        self, folder: pathlib.Path, cache: pathlib.Path, network: str, key: pathlib.Path, account: Account
    ) -> None:
        """
        Args:
            folder: A new directory for the machines.
            cache: The cache with their base image.
            network: The network of their addresses.
            key: The SSH key that they accept, which exists before the first machine.
            account: The simulation.
        """
        folder.mkdir(parents=True)
        (folder / "cache").symlink_to(cache)
        self._home = ClusterHome(folder, "cloud")
        # build them now, so that they do not delay the first instance
        ensure_base_image(self._home.cache, lambda _: None)
        self._packages = cloud_image.ensure_packages(cache)
        self._machines = NspawnMachines(self._home, network, share_releases=False)
        self.network, self.router = network, str(ipaddress.ip_network(network)[1])
        self.proxies, self.packet_filter = Proxies(self.router), PacketFilter(network)
        self._key, self._account = key, account
        self._revision: object = None
        self._instances: Mapping[str, Instance] = {}
        self._known: dict[str, HostSpec] = {}
        self._dark: frozenset[str] = frozenset()
        self._over = threading.Event()
        self.failures: list[BaseException] = []
        self.complaints: list[str] = []
        """What cloud-init reported on the machines that have been removed."""

    def follow(self) -> None:
        """Sync the machines every second until `end` is called."""
        while not self._over.wait(1.0):
            try:
                self._look()
            except Exception as error:  # checked by the test
                self.failures.append(error)

    def end(self) -> None:
        self._over.set()

    def are_off(self) -> bool:
        """Return whether all machines are powered off."""
        return not self._known

    def cut(self, instances: Iterable[str]) -> None:
        """Power off these instances without the cloud noticing."""
        self._dark = frozenset(instances)

    def have_power(self) -> set[str]:
        """Return the names of the running hosts."""
        states = self._machines.observe([*self._known.values()])
        return {host for host, state in states.items() if state is MachineState.RUNNING}

    def connects(self, source: str, destination: str, port: int) -> bool:
        """Return whether the machine with the address `source` can connect to another."""
        [host] = [host for host in self._known.values() if host.address == source]
        [init] = inits(self._home.machines / host.name / "root")
        connect = ["timeout", "5", "bash", "-c", f": < /dev/tcp/{destination}/{port}"]
        return subprocess.run(["nsenter", f"--target={init}", "--net", *connect], check=False).returncode == 0

    def remove_all(self) -> None:
        for host in self._known.values():
            self.complaints += cloud_image.complaints(self._files(host))
        asyncio.run(self._machines.destroy(lambda _: None))

    def _files(self, host: HostSpec) -> pathlib.Path:
        return self._home.machines / host.name / "upper"

    def _look(self) -> None:
        if (revision := self._account.revision()) != self._revision:
            self._instances = self._account.look()
            self._sync_network()
            self._revision = revision
        self._sync_machines(self._instances)

    def _sync_network(self) -> None:
        api = Target("127.0.0.1", urlsplit(self._account.endpoint).port or 0)
        listeners = [*self._account.listeners(), Listener(address=self.router, port=api.port, targets=(api,))]
        firewalls = {instance.address: instance.firewall for instance in self._instances.values()}
        self.packet_filter.enforce(self._instances.values())
        self.proxies.configure(listeners, firewalls | {api.address: OPEN})

    def _sync_machines(self, existing: Mapping[str, Instance]) -> None:
        for name in self._known.keys() - existing.keys():
            self.complaints += cloud_image.complaints(self._files(self._known[name]))
            asyncio.run(self._machines.remove([self._known.pop(name)], lambda _: None))
        powered = {name for name, instance in existing.items() if instance.has_power} - self._dark
        states = self._machines.observe([*self._known.values()])
        for name, host in self._known.items():
            if states[host.name] is MachineState.RUNNING and name not in powered:
                self._machines.kill(host.name)
            # A real instance restarts by itself after a reboot; a local machine must be started.
            if states[host.name] is MachineState.STOPPED and name in powered:
                asyncio.run(self._machines.create([host], lambda _: None))
        if new := {name: existing[name] for name in powered - self._known.keys()}:
            self._boot(new)

    def _boot(self, instances: Mapping[str, Instance]) -> None:
        self._home.ssh_key.parent.mkdir(parents=True, exist_ok=True)
        for ending in ("", ".pub"):
            shutil.copy(f"{self._key}{ending}", f"{self._home.ssh_key}{ending}")
        hosts, user, key = {}, self._account.user, self._key.with_suffix(".pub").read_text().strip()
        for name, instance in instances.items():
            hosts[name] = HostSpec(name=yaml.safe_load(instance.user_data)["hostname"], address=instance.address)
            root = self._files(hosts[name])
            cloud_image.install(root, self._packages, instance=name, user=user, key=key, user_data=instance.user_data)
            cloud_image.route_to_simulation(root, self._account.endpoint, self.router)
        asyncio.run(self._machines.create([*hosts.values()], lambda _: None))
        self._known |= hosts


@contextlib.contextmanager
def booted(instances: Instances) -> Iterator[Instances]:
    """Act on the simulation's state for the duration of the block. Fail if cloud-init objected to any user data."""
    with contextlib.ExitStack() as stack:
        instances.packet_filter.enforce(())
        stack.callback(instances.packet_filter.remove)
        stack.callback(instances.remove_all)
        stack.enter_context(instances.proxies.running())
        thread = threading.Thread(target=instances.follow, daemon=True)
        thread.start()
        stack.callback(thread.join)
        stack.callback(instances.end)
        yield instances
    assert not instances.complaints, instances.complaints
