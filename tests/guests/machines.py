"""
Test hosts with their own kernel and disk. They have systemd, udev, cgroup v2 only, AppArmor and swap.

A guest is prepared like a container, and its files are then written to an ext4 disk. Both kinds can share a network.
"""

import shutil
from collections.abc import Container
from pathlib import Path

from inventory.model import HostSpec
from inventory.sources.nspawn import INTERFACE
from provisioner.machines.base import MachineState
from provisioner.machines.base_image import REQUIRED_PACKAGES, BaseImage
from provisioner.machines.nspawn import NspawnMachines
from provisioner.machines.programs import run_program
from tests.guests.kernel import ensure_kernel
from tests.guests.process import cut_power, processes_of, start_guest

_BOOT_PACKAGES = ("apparmor", "e2fsprogs", "kmod", "udev")
_DISK_MIB, _SWAP_MIB = 16384, 256
_FILES = {
    "etc/fstab": "/dev/ubdb none swap sw 0 0\n",
    "etc/systemd/network/10-host0.link": f"[Match]\nOriginalName=vec0\n[Link]\nName={INTERFACE}\n",
}
_MASKED = (
    "apparmor.service", "ldconfig.service", "modprobe@.service", "nfs-client.target", "rpcbind.service",
    "rpcbind.socket", "systemd-journal-catalog-update.service", "getty-static.service", "getty@.service",
)  # fmt: skip
"""Units that only slow each boot down. containerd loads its AppArmor profile itself, and NFS 4 needs no daemon."""
_ONLY_FOR_CONTAINERS = "etc/systemd/system/sysinit.target.wants/hanse-machine.service"


class GuestImage(BaseImage):
    """An image whose hosts are guests instead of containers."""


def guest_of(image: BaseImage, *packages: str) -> GuestImage:
    """Return the image of a guest with the software of `image` and these packages."""
    return GuestImage(image.suite, tuple(sorted({*image.packages, *_BOOT_PACKAGES, *packages})))


GUEST = guest_of(
    BaseImage("trixie", REQUIRED_PACKAGES), "iproute2", "nfs-common", "procps", "systemd-resolved", "ufw", "xfsprogs"
)
"""Debian 13. Its firewall is installed, but not enabled."""


class MachinesAndGuests(NspawnMachines):
    """Local machines, of which those with a GuestImage are guests. For a guest, `kill` is a real power cut."""

    def is_guest(self, host: str) -> bool:
        return self._disk(host).exists()

    def _disk(self, host: str) -> Path:
        return self._folder(host) / "disk"

    def _state(self, host: str, supervised: Container[str]) -> MachineState:
        if not self.is_guest(host):
            return super()._state(host, supervised)
        return MachineState.RUNNING if processes_of(self._disk(host)) else MachineState.STOPPED

    def _make(self, host: HostSpec, base: Path) -> str:
        assert not self.is_guest(host.name), "the files of an existing guest cannot be changed from outside"
        public_key = super()._make(host, base)
        if isinstance(self._image_of_host.get(host.name, self._image), GuestImage):
            self._write_disks(host.name)
        return public_key

    def _write_disks(self, host: str) -> None:
        root, swap = self._folder(host) / "root", self._folder(host) / "swap"
        shutil.copytree(ensure_kernel(self._home.cache) / "lib/modules", root / "usr/lib/modules", symlinks=True)
        for name, content in _FILES.items():
            (root / name).write_text(content)
        for unit in _MASKED:
            (root / "etc/systemd/system" / unit).symlink_to("/dev/null")
        (root / _ONLY_FOR_CONTAINERS).unlink(missing_ok=True)
        options = ("-q", "-t", "ext4", "-E", "lazy_itable_init=0", "-d", str(root))
        run_program(["mke2fs", *options, str(self._disk(host)), f"{_DISK_MIB}M"])
        run_program(["umount", str(root)])
        swap.write_bytes(bytes(1 << 20))
        run_program(["truncate", f"--size={_SWAP_MIB}M", str(swap)])
        run_program(["mkswap", "--quiet", str(swap)])

    def _start(self, host: str) -> None:
        if not self.is_guest(host):
            super()._start(host)
            return
        folder, kernel = self._folder(host), ensure_kernel(self._home.cache) / "linux"
        disks = (self._disk(host), folder / "swap")
        start_guest(self.machine_name(host), kernel, disks, self._network.bridge, folder / "console.log")

    def start(self, host: str) -> None:
        if self.is_guest(host):
            self.kill(host)
            self._start(host)
        else:
            super().start(host)

    def kill(self, host: str) -> None:
        if self.is_guest(host):
            cut_power(self.machine_name(host), self._disk(host))
        else:
            super().kill(host)
