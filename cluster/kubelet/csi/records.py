"""
On-disk records of this host's CSI volumes, written before any call to a driver.

A restarted kubelet needs only these files to clean up. The layout matches upstream:
    pods/UID/volumes/kubernetes.io~csi/NAME/{vol_data.json,mount}
    plugins/kubernetes.io/csi/DRIVER/SHA256/{vol_data.json,globalmount}
    plugins/kubernetes.io/csi/volumeDevices/{staging/NAME,publish/NAME/UID}
All blocking.
"""

import contextlib
import hashlib
import logging
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import orjson

from cluster.process.atomic_file import write_atomically

log = logging.getLogger(__name__)

FILE = "vol_data.json"
PODS = "volumes/kubernetes.io~csi"


@dataclass(frozen=True, slots=True)
class Record:
    """One volume of one pod; or, without a pod, as it is staged for all pods of the node."""

    driver: str
    handle: str
    name: str
    """Name of the PersistentVolume, or of the pod's volume if it is inline."""
    uid: str = ""
    is_ephemeral: bool = False
    is_block: bool = False
    driver_called: bool = False
    """Whether the driver may have been called for this volume."""
    is_attached: bool = False
    """Whether the volume must stay attached to the node while this record exists."""
    group: str = ""
    """The fsGroup that has been applied to the volume's files."""

    @property
    def volume(self) -> tuple[str, str]:
        return (self.driver, self.handle)


class Records:
    def __init__(self, root_dir: Path) -> None:
        self._pods, self._plugin = root_dir / "pods", root_dir / "plugins" / "kubernetes.io" / "csi"

    # --- paths ---

    def folder(self, record: Record) -> Path:
        if record.uid:
            return self._pods / record.uid / PODS / record.name
        return self._plugin / record.driver / hashlib.sha256(record.handle.encode()).hexdigest()

    def staging(self, record: Record) -> Path:
        if record.is_block:
            return self._plugin / "volumeDevices" / "staging" / record.name
        return self._plugin / record.driver / hashlib.sha256(record.handle.encode()).hexdigest() / "globalmount"

    def target(self, record: Record) -> Path:
        if record.is_block:
            return self._plugin / "volumeDevices" / "publish" / record.name / record.uid
        return self.folder(record) / "mount"

    def link_device(self, record: Record) -> None:
        """Link the device at pods/UID/volumeDevices/kubernetes.io~csi/NAME, where tools expect it. Raises OSError."""
        link = self._pods / record.uid / "volumeDevices" / "kubernetes.io~csi" / record.name
        link.parent.mkdir(mode=0o750, parents=True, exist_ok=True)
        if not link.is_symlink():
            link.symlink_to(self.target(record))

    # --- reading and writing ---

    def write(self, record: Record) -> None:
        """Write a record atomically and durably. Raises OSError."""
        folder = self.folder(record)
        folder.mkdir(mode=0o750, parents=True, exist_ok=True)
        text = {
            "driverName": record.driver,
            "volumeHandle": record.handle,
            "specVolID": record.name,
            "volumeLifecycleMode": "Ephemeral" if record.is_ephemeral else "Persistent",
            "volumeMode": "Block" if record.is_block else "Filesystem",
            "asked": str(record.driver_called).lower(),
            "attached": str(record.is_attached).lower(),
            "fsGroup": record.group,
        }
        write_atomically(folder / FILE, orjson.dumps(text), mode=0o644)

    def read(self, folder: Path, uid: str = "") -> Record | None:
        """Read a record, or return None if it is missing or corrupt. Raises OSError."""
        try:
            stored = orjson.loads((folder / FILE).read_bytes())
            driver, handle = stored["driverName"], stored["volumeHandle"]
        except FileNotFoundError:
            return None
        except (ValueError, KeyError, TypeError) as error:
            log.warning("cannot parse the volume record in %s: %r", folder, error)
            return None
        return Record(
            driver,
            handle,
            stored.get("specVolID") or folder.name,
            uid,
            stored.get("volumeLifecycleMode") == "Ephemeral",
            stored.get("volumeMode") == "Block",
            stored.get("asked") != "false",
            stored.get("attached") == "true",
            stored.get("fsGroup") or "",
        )

    def of_pod(self, uid: str) -> Iterator[Record]:
        """Yield the records of one pod. Raises OSError."""
        for file in sorted((self._pods / uid / PODS).glob(f"*/{FILE}")):
            if (record := self.read(file.parent, uid)) is not None:
                yield record

    def of_pods(self) -> Iterator[Record]:
        """Yield the records of all pods. Raises OSError."""
        for file in self._pods.glob(f"*/{PODS}/*/{FILE}"):
            if (record := self.read(file.parent, file.parts[-5])) is not None:
                yield record

    def staged(self) -> Iterator[Record]:
        """Yield the records of staged volumes. Raises OSError."""
        for file in self._plugin.glob(f"*/*/{FILE}"):
            if (record := self.read(file.parent)) is not None:
                yield record

    def remove(self, record: Record) -> None:
        """
        Remove a record and the empty directory or file that the driver left.

        Raises OSError if the volume is still mounted: only drivers unmount, and its data must not be deleted.
        """
        location = self.target(record) if record.uid else self.staging(record)
        if location.is_dir() and not location.is_symlink():
            location.rmdir()
        else:
            location.unlink(missing_ok=True)
        if record.is_block and record.uid:
            with contextlib.suppress(FileNotFoundError, OSError):
                location.parent.rmdir()  # fails if other pods use the device
        folder = self.folder(record)
        for file in (*folder.glob(f"*{FILE}.*"), folder / FILE):  # an interrupted write leaves the former
            file.unlink(missing_ok=True)
        with contextlib.suppress(FileNotFoundError):
            folder.rmdir()
