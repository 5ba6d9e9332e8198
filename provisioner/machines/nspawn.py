"""
Local machines: systemd-nspawn containers that boot like hosts and accept SSH connections within seconds.

A machine is an overlay on the shared base image, plus the files that an installer would write: host name, address and
keys. Machines outlive the run that creates them. Each resource is journaled before it is created, so the leftovers of a
killed run are found by name and reused or removed.
"""

import asyncio
import contextlib
import hashlib
import os
import shutil
import uuid
from collections.abc import Container, Mapping, Sequence
from pathlib import Path

from cluster import settings
from cluster.net.families import IPV4, IPV6
from cluster.process.atomic_file import sync_file_system, write_atomically
from inventory.model import HostSpec
from provisioner.errors import HostUnfitError
from provisioner.file_lock import file_lock
from provisioner.journal import Journal, JournalEntry
from provisioner.machines import local_network, nspawn_process
from provisioner.machines.base import MachineState, Report
from provisioner.machines.base_image import DEFAULT_IMAGE, BaseImage, ensure_base_image
from provisioner.machines.local_network import BRIDGE_PREFIX, LocalNetwork
from provisioner.machines.programs import require_programs, run_program
from provisioner.machines.ssh_keys import ensure_key, ensure_operator_key, read_pins, store_pins
from provisioner.state import ClusterHome
from provisioner.transports.host_keys import with_pins, without_pin

REAL_DIRECTORIES = {"containerd": "/var/lib/containerd", "etcd": "/var/lib/etcd"}
"""
The directories that are bind-mounted into a machine. Overlays cannot be nested, and etcd's fsync must reach a disk.
"""

_CGROUP_UNIT = """\
# On a cgroup v1 host, controllers and /proc/sys are mounted read-only, but Pods need to write to them.
[Unit]
Description=Let containers of this machine write cgroups and sysctls
DefaultDependencies=no
Before=basic.target containerd.service systemd-sysctl.service
After=local-fs.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -ec 'for c in /sys/fs/cgroup/*/; do \
  mountpoint -q "$c" && mount -o remount,bind,rw,nosuid,nodev,noexec "$c"; done; mount -o remount,bind,rw /proc/sys'

[Install]
WantedBy=sysinit.target
"""

_INTERFACE = "[Match]\nName=host0\n[Network]\n"
_WITH_IPV6 = """\
LinkLocalAddressing=ipv6
IPv6AcceptRA=no
[Address]
Address={address}/64
DuplicateAddressDetection=none
"""


class NspawnMachines:
    """The local machines of one cluster."""

    def __init__(
        self,
        home: ClusterHome,
        subnet: str,
        *,
        ipv6_subnet: str = "",
        share_releases: bool = True,
        image: BaseImage = DEFAULT_IMAGE,
        image_of_host: Mapping[str, BaseImage] | None = None,
    ) -> None:
        """
        With `share_releases`, the machines mount one unpacked copy of each release. With `ipv6_subnet`, they get IPv6
        addresses, and IPv4 addresses only if `subnet` is set. `image_of_host` overrides `image` by host name.
        """
        self._home = home
        self._image, self._image_of_host = image, image_of_host or {}
        self._journal = Journal(home.journal)
        # Two $HANSE_HOMEs may each have a cluster "dev" on this machine.
        tag = hashlib.sha256(str(home.path).encode()).hexdigest()[:5]
        self.shared_releases = home.releases if share_releases else None
        """The directory of the releases that all machines mount, which saves time, memory and disk space."""
        self.provider_ids: Mapping[str, str] = {}
        self._prefix = int(subnet.rpartition("/")[2]) if subnet else 24
        self._network = LocalNetwork(
            f"{BRIDGE_PREFIX}{home.name[:4]}{tag}", f"hanse_{home.name}_{tag}".replace("-", "_"), subnet, ipv6_subnet
        )

    def machine_name(self, host: str) -> str:
        """Return the name for systemd-nspawn: unique on this machine, and short enough for an interface name."""
        return "hanse" + hashlib.sha256(str(self._folder(host)).encode()).hexdigest()[:7]

    def observe(self, hosts: Sequence[HostSpec]) -> dict[str, MachineState]:
        supervised = nspawn_process.supervisors() if self._network.exists() else {}
        return {host.name: self._state(host.name, supervised) for host in hosts}

    def _state(self, host: str, supervised: Container[str]) -> MachineState:
        folder = self._folder(host)
        if not (folder / "made").exists():
            return MachineState.ABSENT
        running = self.machine_name(host) in supervised and nspawn_process.inits(folder / "root")
        return MachineState.RUNNING if running else MachineState.STOPPED

    async def create(self, hosts: Sequence[HostSpec], report: Report) -> None:
        require_programs()
        images = {host.name: self._image_of_host.get(host.name, self._image) for host in hosts}
        built = {
            image: await asyncio.to_thread(ensure_base_image, self._home.cache, report, image)
            for image in dict.fromkeys(images.values())
        }
        await asyncio.to_thread(self._prepare)
        states = await asyncio.to_thread(self.observe, hosts)
        todo = [host for host in hosts if states[host.name] is not MachineState.RUNNING]
        for host in todo:
            self._journal.record_creation("machine", host.name)
        making = (asyncio.to_thread(self._make, host, built[images[host.name]]) for host in todo)
        keys = dict(zip((host.address for host in todo), await asyncio.gather(*making), strict=True))
        # Pin the host keys before booting, so that a killed run cannot leave a running machine with an unknown key.
        store_pins(self._home, with_pins(read_pins(self._home), keys))
        await asyncio.gather(*(asyncio.to_thread(self._start, host.name) for host in todo))

    def _prepare(self) -> None:
        self._home.make()
        _require_real_filesystem(self._home.path)
        if self.shared_releases:
            self.shared_releases.mkdir(exist_ok=True)
            self.shared_releases.chmod(0o755)  # the machines' services must be able to enter it
        with _machine_wide_lock():
            self._network.ensure(self._journal)
        ensure_operator_key(self._home.ssh_key)

    def _make(self, host: HostSpec, base: Path) -> str:
        """Create a machine's file system and return its public SSH host key."""
        folder = self._folder(host.name)
        nspawn_process.end_machine(self.machine_name(host.name), folder / "root")
        for part in ("upper", "work", "root", *REAL_DIRECTORIES):
            (folder / part).mkdir(parents=True, exist_ok=True)
        root = folder / "root"
        _mount_overlay(base, folder)
        public = ensure_key(root / "etc/ssh/ssh_host_ed25519_key")
        self._write_files(host, root)
        sync_file_system(folder)
        write_atomically(folder / "made", b"")
        return public

    def _start(self, host: str) -> None:
        folder = self._folder(host)
        binds = {folder / part: inside for part, inside in REAL_DIRECTORIES.items()}
        read_only = {}
        if self.shared_releases and not self._has_own_releases(folder):
            read_only[self.shared_releases] = str(settings.RELEASES)
        name = self.machine_name(host)
        console = folder / "console.log"
        nspawn_process.start_machine(name, host, folder / "root", self._network.bridge, binds, read_only, console)

    def _has_own_releases(self, folder: Path) -> bool:
        """Return whether the machine has its own copies of releases, which the shared mount would hide."""
        own = folder / "upper" / settings.RELEASES.relative_to("/")
        return own.is_dir() and any(own.iterdir())

    def start(self, host: str) -> None:
        """
        Boot a stopped machine with its existing disks.

        Raises HostUnfitError after a reboot of the operator's machine, because only `create` restores mounts and
        bridge.
        """
        if not self._network.exists() or not os.path.ismount(self._folder(host) / "root"):
            raise HostUnfitError(
                f"machine {host} cannot be started alone",
                why="the bridge or the machine's mount is missing, for example after a reboot",
                next_step=f"Run `provision cluster {self._home.name}`, which recreates them.",
            )
        self.kill(host)
        self._start(host)

    def kill(self, host: str) -> None:
        """Power off the machine without a shutdown."""
        nspawn_process.end_machine(self.machine_name(host), self._folder(host) / "root")

    def _write_files(self, host: HostSpec, root: Path) -> None:
        network = self._settings(host)
        names = [f"{address} {host.name}" for address in host.addresses]
        files = {
            "etc/hostname": f"{host.name}\n",
            "etc/hosts": "".join(f"{line}\n" for line in ("127.0.0.1 localhost", *names)),
            "etc/resolv.conf": _nameservers(),
            "etc/systemd/network/10-host0.network": network,
            "root/.ssh/authorized_keys": self._home.ssh_key.with_suffix(".pub").read_text(),
        }
        if not (root / "etc/machine-id").read_text().strip():
            files["etc/machine-id"] = f"{uuid.uuid4().hex}\n"
        if nspawn_process.has_cgroup_v1():
            files["etc/systemd/system/hanse-machine.service"] = _CGROUP_UNIT
            wants = root / "etc/systemd/system/sysinit.target.wants/hanse-machine.service"
            wants.parent.mkdir(parents=True, exist_ok=True)
            wants.unlink(missing_ok=True)
            wants.symlink_to("../hanse-machine.service")
        for name, content in files.items():
            path = root / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(content)
        (root / "root/.ssh").chmod(0o700)

    def _settings(self, host: HostSpec) -> str:
        """Return the systemd-networkd configuration of the machine's interface."""
        ipv4, ipv6 = IPV4.first_of(host.addresses), IPV6.first_of(host.addresses)
        with_ipv4 = f"Address={ipv4}/{self._prefix}\nGateway={self._network.gateway}\n" if ipv4 else ""
        return _INTERFACE + with_ipv4 + (_WITH_IPV6.format(address=ipv6) if ipv6 else "LinkLocalAddressing=no\n")

    async def remove(self, hosts: Sequence[HostSpec], report: Report) -> None:
        for host in hosts:
            report(f"{host.name}: remove the machine")
            await asyncio.to_thread(self._remove_machine, host.name)
            if known := read_pins(self._home):  # another machine may get the address
                store_pins(self._home, without_pin(known, host.address))
            self._journal.record_removal("machine", host.name)

    async def destroy(self, report: Report) -> None:
        await asyncio.to_thread(self._destroy, report)

    def _destroy(self, report: Report) -> None:
        """Remove the resources in reverse order of creation."""
        for entry in reversed(self._resources()):
            if entry.kind == "machine":
                report(f"{entry.name}: remove the machine")
                self._remove_machine(entry.name)
            elif entry.kind == "nft_table":
                local_network.remove_table(entry.name)
            elif entry.kind == "bridge":
                local_network.remove_link(entry.name)
            elif entry.kind == "sysctl":
                continue  # restored last, when it is known whether another cluster needs it
            self._journal.record_removal(entry.kind, entry.name)
        for entry in self._journal.entries():
            local_network.restore_sysctl(entry.name, entry.before)
            self._journal.record_removal(entry.kind, entry.name)

    def _resources(self) -> list[JournalEntry]:
        """Return the journal's entries, and those that a lost journal would have. The names prove who owns them."""
        entries = self._journal.entries()
        folders = sorted(path for path in self._home.machines.glob("*") if path.is_dir())
        machines = [JournalEntry("machine", folder.name) for folder in folders]
        network = self._network.journal_entries() if machines or self._network.exists() else []
        return list(dict.fromkeys([*network, *entries, *machines]))

    def _remove_machine(self, host: str) -> None:
        folder = self._folder(host)
        self.kill(host)
        nspawn_process.remove_cgroups(self.machine_name(host))
        while os.path.ismount(folder / "root"):
            run_program(["umount", "--lazy", str(folder / "root")])
        if folder.exists():
            shutil.rmtree(folder)

    def _folder(self, host: str) -> Path:
        return self._home.machines / host


def _mount_overlay(base: Path, folder: Path) -> None:
    """Mount the machine's root file system if necessary, for example after a reboot of the operator's machine."""
    if not os.path.ismount(folder / "root"):
        # Use relative paths: $HANSE_HOME may contain commas and colons, which separate mount options and layers.
        home = Path(os.path.commonpath([base, folder]))
        lower, own = base.relative_to(home), folder.relative_to(home)
        options = f"lowerdir={lower},upperdir={own / 'upper'},workdir={own / 'work'}"
        run_program(["mount", "-t", "overlay", "overlay", "-o", options, str(folder / "root")], cwd=home)


def _nameservers() -> str:
    """Return this machine's resolv.conf, bypassing the systemd-resolved stub, which the machines cannot reach."""
    for source in ("/run/systemd/resolve/resolv.conf", "/etc/resolv.conf"):
        path = Path(source)
        if path.exists():
            return path.read_text()
    return ""


def _require_real_filesystem(path: Path) -> None:
    kind = run_program(["stat", "--file-system", "--format=%T", str(path)]).stdout.strip()
    if kind in ("overlayfs", "nfs", "fuseblk"):
        raise HostUnfitError(
            "cannot create local machines",
            why=f"{path} is on {kind}, which does not support overlay mounts",
            next_step="Set HANSE_HOME to a folder on ext4, xfs or btrfs, then run again.",
        )


def _machine_wide_lock() -> contextlib.AbstractContextManager[object]:
    """Serialize changes to the network interfaces and nftables tables, which all $HANSE_HOMEs share."""
    return file_lock(Path("/run/hanse-local.lock"), "the network of the local machines")
