"""
Back the instances of a simulated cloud with real hosts. A running instance boots a machine at its private address, a
stopped one is powered off, and a terminated one also loses its disks.

The simulations' public addresses belong to third parties and are never contacted.
"""

import asyncio
import base64
import contextlib
import ipaddress
import pathlib
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

import boto3
import yaml

from inventory.model import HostSpec
from provisioner.machines.base import MachineState
from provisioner.machines.base_image import ensure_base_image
from provisioner.machines.local_network import BRIDGE_PREFIX
from provisioner.machines.nspawn import NspawnMachines
from provisioner.state import ClusterHome
from tests.hetzner_server import Project
from tests.machines.bastion_hosts import unpack_sudo

USER = "admin"
UNIT = "etc/systemd/system/kube-controller-manager.service.d"
LET_IN = f"""
set -eu
id -u {USER} > /dev/null 2>&1 || useradd --create-home --shell /bin/bash {USER}
install -d -m 0700 -o {USER} /home/{USER}/.ssh
install -m 0600 -o {USER} /root/.ssh/authorized_keys /home/{USER}/.ssh/authorized_keys
tar -C / --keep-directory-symlink --no-overwrite-dir -x
chmod u+s /usr/bin/sudo
printf '{USER} ALL=(ALL) NOPASSWD:ALL\\n' > /etc/sudoers.d/{USER}; chmod 0440 /etc/sudoers.d/{USER}
"""
ASKING = """\
[Service]
Environment=AWS_ENDPOINT_URL={url} AWS_ACCESS_KEY_ID=made-up AWS_SECRET_ACCESS_KEY=made-up
Environment=AWS_EC2_METADATA_DISABLED=true
"""
"""Points the masters at the simulation only. It is installed before they start."""


@dataclass(frozen=True, slots=True)
class Instance:
    """One instance as reported by the simulation."""

    address: str
    user_data: str
    has_power: bool


Look = Callable[[], Mapping[str, Instance]]
"""Returns all instances by ID."""


def at_aws(region: str = "") -> Look:
    ec2, reported = boto3.client("ec2", region_name=region or None), dict[str, str]()

    def check() -> Mapping[str, Instance]:
        instances = {}
        for instance in (entry for group in ec2.describe_instances()["Reservations"] for entry in group["Instances"]):
            state, name = instance["State"]["Name"], instance["InstanceId"]
            if state not in ("shutting-down", "terminated"):
                if name not in reported:
                    response = ec2.describe_instance_attribute(InstanceId=name, Attribute="userData")
                    reported[name] = base64.b64decode(response["UserData"]["Value"]).decode()
                instances[name] = Instance(instance["PrivateIpAddress"], reported[name], state == "running")
        return instances

    return check


def at_hetzner(project: Project) -> Look:
    def check() -> Mapping[str, Instance]:
        with project.lock:
            return {
                str(number): Instance(
                    server["private_net"][0]["ip"], server["user_data"], server["status"] == "running"
                )
                for number, server in project.of("servers").items()
                if server["private_net"]
            }

    return check


class Instances:
    """Keeps the machines of one account in sync with the simulation."""

    def __init__(
        self,
        folder: pathlib.Path,
        cache: pathlib.Path,
        network: str,
        key: pathlib.Path,
        check: Look,
        *,
        asked: str = "",
    ) -> None:
        """
        Args:
            folder: A new directory for the machines.
            cache: The cache with their base image.
            network: The network of their addresses.
            key: The SSH key that they accept, which exists before the first machine.
            look: Queries the simulation.
            asked: The simulation's loopback URL, if the machines should reach it through a tunnel.
        """
        folder.mkdir(parents=True)
        (folder / "cache").symlink_to(cache)
        self._home = ClusterHome(folder, "cloud")
        # build it now, so that it does not delay the first instance
        ensure_base_image(self._home.cache, lambda _: None)
        self._machines = NspawnMachines(self._home, network, share_releases=False)
        self.network = network
        self._key, self._ask, self._asked = key, check, asked
        self._sudo = unpack_sudo(folder)
        self._known: dict[str, HostSpec] = {}
        self._tunnels: dict[str, subprocess.Popen[bytes]] = {}
        self._dark: frozenset[str] = frozenset()
        self._over = threading.Event()
        self.failures: list[BaseException] = []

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

    def remove_all(self) -> None:
        for tunnel in self._tunnels.values():
            tunnel.terminate()
            tunnel.wait()
        asyncio.run(self._machines.destroy(lambda _: None))

    def _look(self) -> None:
        existing = self._ask()
        for name in self._known.keys() - existing.keys():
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
        if self._asked:
            for name in powered:
                self._keep_tunnel(self._known[name])

    def _boot(self, instances: Mapping[str, Instance]) -> None:
        hosts = {}
        for name, instance in instances.items():
            config = yaml.safe_load(instance.user_data)
            hosts[name] = HostSpec(name=config["hostname"], address=instance.address)
            self._give_identity(config["hostname"], config["ssh_keys"]["ed25519_private"])
            if self._asked:
                reported = self._home.machines / config["hostname"] / "upper" / UNIT / "simulation.conf"
                reported.parent.mkdir(parents=True, exist_ok=True)
                reported.write_text(ASKING.format(url=self._asked))
        self._home.ssh_key.parent.mkdir(parents=True, exist_ok=True)
        for ending in ("", ".pub"):
            shutil.copy(f"{self._key}{ending}", f"{self._home.ssh_key}{ending}")
        asyncio.run(self._machines.create([*hosts.values()], lambda _: None))
        for name, host in hosts.items():
            self._let_in(host)
            self._known[name] = host

    def _keep_tunnel(self, host: HostSpec) -> None:
        """Maintain a tunnel from the machine's loopback to this machine's."""
        tunnel = self._tunnels.get(host.name)
        if tunnel is None or tunnel.poll() is not None:
            port = urlsplit(self._asked).port
            way = ["-N", "-R", f"127.0.0.1:{port}:127.0.0.1:{port}", "-o", "ExitOnForwardFailure=yes",
                   "-o", "ServerAliveInterval=2"]  # fmt: skip
            self._tunnels[host.name] = subprocess.Popen(
                self._ssh(host, *way), stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL
            )

    def _give_identity(self, name: str, private: str) -> None:
        """Install the SSH host key, as cloud-init does before sshd starts."""
        folder = self._home.machines / name / "upper" / "etc" / "ssh"
        folder.mkdir(parents=True, exist_ok=True)
        key = folder / "ssh_host_ed25519_key"
        key.write_text(private)
        key.chmod(0o600)
        public = subprocess.run(["ssh-keygen", "-y", "-f", str(key)], capture_output=True, check=True).stdout
        key.with_suffix(".pub").write_bytes(public)

    def _let_in(self, host: HostSpec) -> None:
        packed = subprocess.run(["tar", "-C", str(self._sudo), "-c", "usr", "etc"], capture_output=True, check=True)
        ssh = self._ssh(host, "-o", "ConnectionAttempts=30")
        subprocess.run([*ssh, LET_IN], input=packed.stdout, check=True, timeout=120, capture_output=True)

    def _ssh(self, host: HostSpec, *options: str) -> list[str]:
        unchecked = ["-oUserKnownHostsFile=/dev/null", "-oStrictHostKeyChecking=no"]  # `provision` replaces the key
        return ["ssh", "-i", str(self._home.ssh_key), *unchecked, "-o", "ConnectTimeout=5", *options,
                f"root@{host.address}"]  # fmt: skip


@contextlib.contextmanager
def booted(instances: Instances) -> Iterator[Instances]:
    """
    Sync the machines with the simulation for the duration of the block.

    Their network is unroutable until they exist, so that an early connection cannot reach a third party.
    """
    elsewhere = f'oifname != "lo" oifname != "{BRIDGE_PREFIX}*"'
    closed = f"ip daddr {instances.network} {elsewhere} reject with icmp type host-unreachable"
    # Also block the metadata service of the machine that runs the tests.
    metadata = f'iifname "{BRIDGE_PREFIX}*" ip daddr 169.254.0.0/16 reject'
    table = f"hanse_test_{ipaddress.ip_network(instances.network).network_address}".replace(".", "_")
    rules = (
        f"table inet {table} {{ chain out {{ type filter hook output priority 0; {closed}; }}; "
        f"chain through {{ type filter hook forward priority 0; {metadata}; }}; }}"
    )
    subprocess.run(["nft", "-f", "-"], input=rules.encode(), check=True)
    thread = threading.Thread(target=instances.follow, daemon=True)
    thread.start()
    try:
        yield instances
    finally:
        instances.end()
        thread.join(60)
        instances.remove_all()
        subprocess.run(["nft", "delete", "table", "inet", table], check=True)
