"""
`local` volumes backed by a block device or a disk image file. Blocking.

A Filesystem volume is mounted once per node and bind-mounted into pods. A Block volume is passed as a device.
The directory layout matches upstream:
    plugins/kubernetes.io/local-volume/mounts/NAME
    pods/UID/volumeDevices/kubernetes.io~local-volume/NAME
"""

import contextlib
import os
import stat
from pathlib import Path

from cluster.kubelet.volumes import disks
from cluster.kubelet.volumes.loop_devices import attach, attached, detach
from cluster.kubelet.volumes.mounts import is_mount_point, unmount
from cluster.kubelet.volumes.volume import VolumeError
from cluster.machinery.objects import Object

DEVICES = "volumeDevices/kubernetes.io~local-volume"


class LocalDisks:
    def __init__(self, root_dir: Path) -> None:
        self._pods = root_dir / "pods"
        self._mounts = root_dir / "plugins" / "kubernetes.io" / "local-volume" / "mounts"

    def files_of(self, volume: Object) -> Path:
        """Mount the disk for this node and return the mount point. Idempotent. Raises VolumeError or OSError."""
        spec, disk = volume["spec"], Path(volume["spec"]["local"]["path"])
        location = self._mounts / str(volume["metadata"]["name"])
        location.mkdir(mode=0o750, parents=True, exist_ok=True)
        if is_mount_point(location):
            return location
        kind, options = spec["local"].get("fsType") or "", spec.get("mountOptions") or ()
        if _is_device(disk):
            disks.mount_disk(disk, location, kind, options)
        else:
            with attached(disk) as device:
                disks.mount_disk(device, location, kind, options)
        return location

    def device_of(self, volume: Object, uid: str) -> Path:
        """Return the device for a container and record that the pod uses it. Raises VolumeError or OSError."""
        disk = Path(volume["spec"]["local"]["path"])
        if not is_disk(disk):
            raise VolumeError(f"{disk} is not a block device or disk image, which volumeMode Block requires")
        note = self._pods / uid / DEVICES / str(volume["metadata"]["name"])
        note.parent.mkdir(mode=0o750, parents=True, exist_ok=True)
        with contextlib.suppress(FileExistsError):
            note.symlink_to(disk)
        return disk if _is_device(disk) else attach(disk)

    def release(self, uid: str) -> None:
        """Release a pod's block devices, detaching loop devices that no other pod uses. Raises OSError."""
        for note in (self._pods / uid / DEVICES).glob("*"):
            disk = note.readlink()
            note.unlink()
            if not any(self._pods.glob(f"*/{DEVICES}/{note.name}")) and not _is_device(disk):
                detach(disk)

    def unmount(self, name: str) -> None:
        """Unmount a volume that no pod uses any more. Raises OSError."""
        location = self._mounts / name
        if is_mount_point(location):
            unmount(location)
        with contextlib.suppress(FileNotFoundError):
            location.rmdir()

    def mounted(self) -> list[str]:
        """Names of volumes that this node has mounted."""
        return [location.name for location in self._mounts.glob("*")]


def is_disk(path: Path) -> bool:
    """Return whether the path is a block device or a disk image file. Raises OSError."""
    mode = path.stat().st_mode
    return stat.S_ISBLK(mode) or stat.S_ISREG(mode)


def _is_device(path: Path) -> bool:
    return path.exists() and stat.S_ISBLK(os.stat(path).st_mode)
