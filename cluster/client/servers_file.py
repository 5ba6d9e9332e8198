"""
Reload the server list of a kubeconfig, so that clients need no restart when masters are added or removed.

The file is checked only when a server does not respond, so this costs nothing in normal operation.
"""

import logging
import os
from pathlib import Path

from cluster.client.kubeconfig import KubeconfigError, load_kubeconfig

log = logging.getLogger(__name__)


class ServersFile:
    """Tracks changes to one kubeconfig. Create it before loading the file."""

    def __init__(self, path: str | os.PathLike[str], context: str = "") -> None:
        self._path = Path(path)
        self._context = context
        self._read = self._state()

    def news(self) -> tuple[str, ...]:
        """Return the servers' base URLs if the file changed since the last read and is valid, otherwise nothing."""
        state = self._state()
        if state is None or state == self._read:
            return ()
        try:
            servers = load_kubeconfig(self._path, self._context).servers
        except KubeconfigError as error:
            log.warning("%s changed but is invalid, keeping the current servers: %s", self._path, error)
            return ()
        self._read = state
        return servers

    def _state(self) -> tuple[int, int, int] | None:
        try:
            stat = self._path.stat()
        except OSError:
            return None
        return stat.st_ino, stat.st_mtime_ns, stat.st_size
