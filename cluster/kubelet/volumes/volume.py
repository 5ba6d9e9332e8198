"""A pod's volume as set up on this host, and the errors of volume setup."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from cluster.machinery.objects import Object

Warn = Callable[[Object, str, str], None]
"""Records a Warning Event for a pod, from a reason and a message."""


class VolumeError(Exception):
    """A volume cannot be set up. It is reported as FailedMount and retried."""


class MountError(VolumeError):
    """A VolumeError whose message names the step that failed, and the volume as upstream's Events do."""

    def __init__(self, step: str, volume: str, error: Exception) -> None:
        super().__init__(f'{step} failed for volume "{volume}" : {error}')


class InUse(Exception):
    """The volume cannot be copied or expanded while a pod uses it."""


class NodeFull(VolumeError):
    """The node has reached a driver's volume limit. The pod fails, so that it can be recreated elsewhere."""


@dataclass(frozen=True, slots=True)
class Volume:
    path: Path
    read_only: bool = False
    is_block: bool = False
    """`path` is a device."""
    claim: str = ""
    """Name of the volume's PersistentVolumeClaim."""
    group: int | None = None
    """The supplemental group that the PersistentVolume's annotation gives to the pod's containers."""
    is_own_disk: bool = False
    """Whether the volume's usage equals the usage of its file system."""
    is_measured: bool = True
    """Whether usage statistics are collected for the volume."""
    has_driver: bool = False
    """Whether a CSI driver manages the volume, which may need periodic republishing."""
    is_remote: bool = False
    """Whether the volume is on a remote server, so that accessing it may block indefinitely."""
