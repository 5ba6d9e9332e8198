"""The volumes in a cluster's storage pool: its images, and a disk and a seed for each machine."""

import re
from pathlib import Path

from provisioner.machines.libvirt.definitions import overlay_xml
from provisioner.machines.libvirt.virsh import STDIN, Virsh


class Storage:
    """An active pool. Methods take names without the prefix, and never touch a volume that lacks it."""

    def __init__(self, virsh: Virsh, pool: str, directory: str, prefix: str) -> None:
        self._virsh, self._pool, self._prefix = virsh, f"--pool={pool}", prefix
        self.directory = directory

    def path(self, name: str) -> str:
        return f"{self.directory}/{self._prefix}{name}"

    def names(self) -> set[str]:
        pattern = rf"^ *{self._prefix}(\S+\.(?:qcow2|iso|complete)) +/"
        return set(re.findall(pattern, self._virsh.run("vol-list", self._pool), re.MULTILINE))

    def create_empty(self, name: str) -> None:
        self._virsh.run("vol-create-as", self._pool, self._prefix + name, "0", "--format=raw")

    def upload(self, name: str, content: Path | bytes) -> None:
        """Create or replace a volume."""
        self.delete(name)
        self.create_empty(name)
        file, stdin = (STDIN, content) if isinstance(content, bytes) else (str(content), b"")
        self._virsh.run("vol-upload", self._pool, self._prefix + name, file, stdin=stdin, timeout=None)

    def create_overlay(self, name: str, image: str, gib: int) -> None:
        """Create a disk that stores only its differences from the image, and is at least as large."""
        self._virsh.run("pool-refresh", self._pool)  # detects the format of an uploaded image
        minimum = int(self._virsh.xml("vol-dumpxml", self._pool, self._prefix + image).findtext("capacity", "0"))
        # vol-create-as does not escape the image's path.
        xml = overlay_xml(self._prefix + name, max(gib << 30, minimum), self.path(image))
        self._virsh.run("vol-create", self._pool, STDIN, stdin=xml)

    def overlays_of(self, image: str) -> list[str]:
        """Return the disks that store only their differences from the image."""
        return [
            name
            for name in sorted(self.names())
            if self._virsh.xml("vol-dumpxml", self._pool, self._prefix + name).findtext("backingStore/path")
            == self.path(image)
        ]

    def delete(self, *names: str) -> None:
        """Delete those of the volumes that exist, in this order."""
        existing = self.names()
        for name in names:
            if name in existing:
                self._virsh.run("vol-delete", self._pool, self._prefix + name)
