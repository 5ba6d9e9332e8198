"""
A Debian virtual machine under QEMU software emulation.

Test hosts made with systemd-nspawn share this machine's kernel. The virtual machine boots Debian's own: cgroup v2 only,
loadable modules and AppArmor. Like a default installation it has swap and systemd-resolved, and ufw is installed but
not enabled.
"""

import contextlib
import dataclasses
import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

SUITE = "trixie"
PACKAGES = (
    "apparmor", "dbus", "linux-image-cloud-amd64", "openssh-server", "systemd-resolved", "systemd-sysv", "udev", "ufw",
)  # fmt: skip
NAME_SERVER = "192.0.2.53"
"""The upstream server that systemd-resolved is configured with. The guest has no route to it."""

_FILES = {
    "etc/hostname": "vm\n",
    "etc/hosts": "127.0.0.1 localhost vm\n",
    "etc/machine-id": "",
    "etc/fstab": "/dev/vda / ext4 defaults 0 0\n/dev/vdb none swap sw 0 0\n",
}
EMULATED_FILES = {
    # Emulation is ten to twenty times slower than hardware, and start timeouts are meant for hardware.
    "etc/systemd/system/service.d/emulated.conf": "[Service]\nTimeoutStartSec=infinity\nWatchdogSec=0\n",
    "etc/systemd/system.conf.d/emulated.conf": "[Manager]\nDefaultDeviceTimeoutSec=infinity\n",
    "etc/ssh/sshd_config.d/emulated.conf": "LoginGraceTime 0\n",
}
KERNEL_ARGUMENTS = "rw console=ttyS0 no_timer_check mitigations=off nowatchdog quiet"
MASKED = (
    "apt-daily.timer",
    "apt-daily-upgrade.timer",
    "systemd-firstboot.service",
    "systemd-networkd-wait-online.service",
)
_NETWORK = """\
[Match]
Name=eth0
[Network]
Address={address}/24
Gateway={gateway}
DNS={name_server}
LLMNR=no
[Route]
Destination={name_server}/32
Type=unreachable
"""


@dataclasses.dataclass(frozen=True)
class VirtualMachine:
    """A running guest that accepts the SSH key `key` for root."""

    address: str
    key: Path
    folder: Path

    def try_shell(self, script: str, timeout: float = 600) -> subprocess.CompletedProcess[str]:
        options = ["-F", "none", "-i", str(self.key), f"-oUserKnownHostsFile={self.folder / 'known_hosts'}"]
        options += ["-oStrictHostKeyChecking=accept-new", "-oBatchMode=yes", "-oConnectTimeout=60"]
        argv = ["ssh", *options, f"root@{self.address}", "sh", "-es"]
        return subprocess.run(argv, input=script, capture_output=True, text=True, timeout=timeout, check=False)

    def shell(self, script: str) -> str:
        """Run a script as root and return its output."""
        done = self.try_shell(script)
        assert done.returncode == 0, f"{script}: {done.stderr}"
        return done.stdout


def ensure_root(cache: Path, packages: tuple[str, ...] = PACKAGES) -> Path:
    """Return the guest's root file system as a directory, and build it if the cache has none."""
    root = cache / f"vm-{hashlib.sha256(repr((SUITE, packages)).encode()).hexdigest()[:12]}"
    if not root.exists():
        partial = root.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        cache.mkdir(parents=True, exist_ok=True)
        mirror = os.environ.get("HANSE_DEBIAN_MIRROR")
        argv = ["mmdebstrap", "--quiet", "--mode=root", "--variant=minbase", f"--include={','.join(packages)}"]
        subprocess.run([*argv, SUITE, partial, *([mirror] if mirror else [])], check=True)
        partial.rename(root)
    return root


@contextlib.contextmanager
def customized(root: Path, files: dict[str, str]) -> Iterator[Path]:
    """Yield a temporary copy of a root file system that has these files and uses systemd-networkd."""
    links = {
        **{f"etc/systemd/system/{unit}": "/dev/null" for unit in MASKED},
        "etc/systemd/system/multi-user.target.wants/systemd-networkd.service": (
            "/usr/lib/systemd/system/systemd-networkd.service"
        ),
        "etc/resolv.conf": "../run/systemd/resolve/stub-resolv.conf",
    }
    with tempfile.TemporaryDirectory(dir=root.parent) as scratch:
        tree = Path(scratch, "root")
        subprocess.run(["cp", "--archive", "--link", root, tree], check=True)
        for name in (*files, *links):
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            (tree / name).unlink(missing_ok=True)  # a hard link into the cache
        for name, content in files.items():
            (tree / name).write_text(content)
        for name, target in links.items():
            (tree / name).symlink_to(target)
        yield tree


def _write_disks(root: Path, folder: Path, address: str, gateway: str, key: Path) -> None:
    files = {
        **_FILES,
        **EMULATED_FILES,
        "etc/systemd/network/10-eth0.network": _NETWORK.format(
            address=address, gateway=gateway, name_server=NAME_SERVER
        ),
        "root/.ssh/authorized_keys": key.with_suffix(".pub").read_text(),
    }
    with customized(root, files) as tree:
        subprocess.run(["mke2fs", "-q", "-F", "-t", "ext4", "-d", tree, folder / "disk", "8G"], check=True)
    with (folder / "swap").open("wb") as swap:
        swap.truncate(256 << 20)
    subprocess.run(["mkswap", "--quiet", folder / "swap"], check=True)


@contextlib.contextmanager
def booted(root: Path, folder: Path, *, bridge: str, address: str, gateway: str, key: Path) -> Iterator[VirtualMachine]:
    """Start a guest with one core on `bridge`. Its console is written to `folder`/console."""
    _write_disks(root, folder, address, gateway, key)
    [kernel], [initrd] = root.glob("boot/vmlinuz-*"), root.glob("boot/initrd.img-*")
    tap = f"hanse-vm{os.getpid() % 100_000}"
    arguments = f"root=/dev/vda net.ifnames=0 {KERNEL_ARGUMENTS}"
    argv = [
        "qemu-system-x86_64", "-accel", "tcg", "-cpu", "Nehalem", "-smp", "1", "-m", "2048", "-nodefaults",
        "-display", "none", "-serial", f"file:{folder / 'console'}", "-device", "virtio-rng-pci",
        "-kernel", str(kernel), "-initrd", str(initrd), "-append", arguments,
        "-drive", f"file={folder / 'disk'},format=raw,if=virtio,cache=unsafe",
        "-drive", f"file={folder / 'swap'},format=raw,if=virtio,cache=unsafe",
        "-netdev", f"tap,id=net,ifname={tap},script=no,downscript=no", "-device", "virtio-net-pci,netdev=net,romfile=",
    ]  # fmt: skip
    with contextlib.ExitStack() as cleanup:
        cleanup.callback((folder / "disk").unlink)
        subprocess.run(["ip", "tuntap", "add", tap, "mode", "tap"], check=True)
        cleanup.callback(subprocess.run, ["ip", "link", "delete", tap], check=True)
        subprocess.run(["ip", "link", "set", tap, "master", bridge, "up"], check=True)
        qemu = cleanup.enter_context(subprocess.Popen(argv, stdin=subprocess.DEVNULL))
        cleanup.callback(qemu.kill)
        yield VirtualMachine(address, key, folder)
