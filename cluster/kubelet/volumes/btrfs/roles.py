"""
Change the role of this node's directory of a replicated volume. Blocking. Raises InUse, VolumeError or OSError.

    active --close--> closed --demote--> replica --promote--> active
           <--open---

No change deletes files that are not also in a copy, even if the request arrives late.
"""

from cluster.api.storage.local_volumes import Role
from cluster.kubelet.volumes.btrfs.store import HasFiles
from cluster.kubelet.volumes.btrfs.volumes import BtrfsVolumes
from cluster.kubelet.volumes.volume import VolumeError


def close(volumes: BtrfsVolumes, volume: str) -> None:
    """Keep Pods from mounting the volume, also after a reboot. Each call makes the earlier token invalid."""
    with volumes.unused(volume):
        volumes.store.current_files(volume, for_writing=False)
        volumes.store.set_closed(volume, is_closed=True)


def open_again(volumes: BtrfsVolumes, volume: str, token: str) -> None:
    with volumes.unused(volume):
        if volumes.store.role(volume) != (Role.CLOSED, token):
            raise VolumeError(f"the role of volume {volume} has changed")
        volumes.store.set_closed(volume, is_closed=False)


def demote(volumes: BtrfsVolumes, volume: str, copy: str) -> None:
    """Make a closed volume a replica. Raises HasFiles unless its files equal those of the copy."""
    store = volumes.store
    with volumes.unused(volume):
        if (role := store.role(volume)[0]) is Role.REPLICA:
            return
        if role is not Role.CLOSED or not store.unchanged([(volume, copy)]):
            raise HasFiles(f"volume {volume} may have writes that its copy {copy} lacks")
        store.make_replica(volume)


def promote(volumes: BtrfsVolumes, volume: str, copy: str) -> None:
    """Give a replica the files of one of its copies, and let Pods mount them."""
    store = volumes.store
    with volumes.unused(volume):
        if (role := store.role(volume)[0]) is Role.REPLICA:
            store.activate(volume, copy, replace=True)
        elif role is not Role.ACTIVE or not store.unchanged([(volume, copy)]):
            raise HasFiles(f"volume {volume} is not a replica")
