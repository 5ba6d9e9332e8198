"""A bootable qcow2 image like Debian's cloud images, built from the package mirror: GRUB, cloud-init and Netplan."""

import contextlib
import hashlib
import os
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

SUITE = "trixie"
PACKAGES = (
    "apparmor", "cloud-guest-utils", "cloud-init", "dbus", "e2fsprogs", "grub-pc-bin", "linux-image-cloud-amd64",
    "netplan.io", "openssh-server", "sudo", "systemd-resolved", "systemd-sysv", "udev",
)  # fmt: skip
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
_FILES = {
    **EMULATED_FILES,
    "etc/hostname": "localhost\n",
    "etc/hosts": "127.0.0.1 localhost\n",
    "etc/machine-id": "",
    "etc/fstab": "/dev/vda1 / ext4 defaults 0 0\n",
    # Without its seed, cloud-init must not look for a metadata service.
    "etc/cloud/cloud.cfg.d/99-seed-only.cfg": "datasource_list: [NoCloud]\n",
    "boot/early.cfg": f"linux /vmlinuz root=/dev/vda1 {KERNEL_ARGUMENTS}\ninitrd /initrd.img\nboot\n",
}
_SECTOR, _FIRST_SECTOR, _SECTORS = 512, 2048, 4 << 20
_PARTITION_TABLE = 446


def ensure_cloud_image(cache: Path) -> Path:
    """Return the image, and build it if the cache has none."""
    image = cache / f"cloud-{hashlib.sha256(repr((PACKAGES, _FILES, MASKED)).encode()).hexdigest()[:12]}.qcow2"
    if image.exists():
        return image
    with _customized(_ensure_root(cache), _FILES) as tree, tempfile.TemporaryDirectory(dir=cache) as scratch:
        for key in tree.glob("etc/ssh/ssh_host_*"):
            key.unlink()
        raw, converted = Path(scratch, "raw"), Path(scratch, "qcow2")
        with raw.open("wb") as disk:
            disk.write(_boot_sectors(tree))
            disk.truncate((_FIRST_SECTOR + _SECTORS) * _SECTOR)
        offset, size = f"offset={_FIRST_SECTOR * _SECTOR},nodiscard", f"{_SECTORS * _SECTOR >> 10}k"
        subprocess.run(["mke2fs", "-q", "-F", "-t", "ext4", "-E", offset, "-d", tree, raw, size], check=True)
        subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", "qcow2", raw, converted], check=True)
        return converted.rename(image)


def _ensure_root(cache: Path) -> Path:
    """Return the image's root file system as a directory, and build it if the cache has none."""
    root = cache / f"vm-{hashlib.sha256(repr((SUITE, PACKAGES)).encode()).hexdigest()[:12]}"
    if not root.exists():
        partial = root.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        cache.mkdir(parents=True, exist_ok=True)
        mirror = os.environ.get("HANSE_DEBIAN_MIRROR")
        argv = ["mmdebstrap", "--quiet", "--mode=root", "--variant=minbase", f"--include={','.join(PACKAGES)}"]
        subprocess.run([*argv, SUITE, partial, *([mirror] if mirror else [])], check=True)
        partial.rename(root)
    return root


@contextlib.contextmanager
def _customized(root: Path, files: dict[str, str]) -> Iterator[Path]:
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


def _boot_sectors(tree: Path) -> bytes:
    """Return a master boot record with one partition, followed by GRUB."""
    argv = ["chroot", tree, "grub-mkimage", "--format=i386-pc", "--prefix=(hd0,msdos1)/", "--config=/boot/early.cfg"]
    subprocess.run([*argv, "--output=/boot/core.img", "biosdisk", "part_msdos", "ext2", "linux", "boot"], check=True)
    core = (tree / "boot/core.img").read_bytes()
    code = (tree / "usr/lib/grub/i386-pc/boot.img").read_bytes()[:_PARTITION_TABLE]
    return code + struct.pack("<B3xB3xII48xH", 0x80, 0x83, _FIRST_SECTOR, _SECTORS, 0xAA55) + core
