"""A bootable qcow2 image like Debian's cloud images, built from the package mirror: GRUB, cloud-init and Netplan."""

import hashlib
import struct
import subprocess
import tempfile
from pathlib import Path

from tests.soak.virtual_machine import EMULATED_FILES, KERNEL_ARGUMENTS, MASKED, customized, ensure_root

PACKAGES = (
    "apparmor", "cloud-guest-utils", "cloud-init", "dbus", "e2fsprogs", "grub-pc-bin", "linux-image-cloud-amd64",
    "netplan.io", "openssh-server", "sudo", "systemd-resolved", "systemd-sysv", "udev",
)  # fmt: skip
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
    with customized(ensure_root(cache, PACKAGES), _FILES) as tree, tempfile.TemporaryDirectory(dir=cache) as scratch:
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


def _boot_sectors(tree: Path) -> bytes:
    """Return a master boot record with one partition, followed by GRUB."""
    argv = ["chroot", tree, "grub-mkimage", "--format=i386-pc", "--prefix=(hd0,msdos1)/", "--config=/boot/early.cfg"]
    subprocess.run([*argv, "--output=/boot/core.img", "biosdisk", "part_msdos", "ext2", "linux", "boot"], check=True)
    core = (tree / "boot/core.img").read_bytes()
    code = (tree / "usr/lib/grub/i386-pc/boot.img").read_bytes()[:_PARTITION_TABLE]
    return code + struct.pack("<B3xB3xII48xH", 0x80, 0x83, _FIRST_SECTOR, _SECTORS, 0xAA55) + core
