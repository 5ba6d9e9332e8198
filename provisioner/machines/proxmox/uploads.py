"""A cluster's uploaded images and seeds. The API cannot upload user data as a snippet, so a seed is an ISO image."""

import io
from pathlib import Path

from provisioner.machines.proxmox.session import Session


class Uploads:
    """Methods take file names without the prefix, and never touch a file that lacks it."""

    def __init__(self, session: Session, storage: str, prefix: str) -> None:
        self._session, self._storage, self._prefix = session, storage, prefix

    def volume(self, name: str) -> str:
        return f"{self._storage}:{_content_type(name)}/{self._prefix}{name}"

    def names(self, node: str) -> list[str]:
        volumes = [entry["volid"] for entry in self._session.get(f"nodes/{node}/storage/{self._storage}/content")]
        return sorted(name for volume in volumes if self.volume(name := volume.partition(self._prefix)[2]) == volume)

    def upload(self, node: str, name: str, content: Path | bytes) -> None:
        """Create or replace a file."""
        with io.BytesIO(content) if isinstance(content, bytes) else io.FileIO(content) as file:
            file.name = self._prefix + name
            path = f"nodes/{node}/storage/{self._storage}/upload"
            self._session.run_task("post", path, content=_content_type(name), filename=file)

    def delete(self, node: str, name: str) -> None:
        if name in self.names(node):
            self._session.run_task("delete", f"nodes/{node}/storage/{self._storage}/content/{self.volume(name)}")


def _content_type(name: str) -> str:
    return "iso" if name.endswith(".iso") else "import"
